//! Reads an environment file (one `NAME=value` on each line) in the way that MinIO or systemd does.
//! Neither expands variables, so `PASSWORD=a$b` has the value `a$b`.
//!
//! | Value | MinIO | systemd |
//! |---|---|---|
//! | `a$b # c` | Unchanged | Unchanged |
//! | `'a$b'`, `"a$b"` | `a$b` | `a$b` |
//! | `a\b` | Unchanged | `ab` |
//! | `/d1 \` at the end of a line | Unchanged | Continues on the next line |

/// One variable of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assignment {
    /// The line on which it begins, counted from 1.
    pub line: usize,
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
    /// Whether the name is preceded by `export`. systemd ignores such lines.
    pub is_exported: bool,
}

/// Characters that a backslash escapes within double quotes.
const ESCAPABLE: [char; 4] = ['"', '\\', '`', '$'];

/// The variables of a text as MinIO reads them.
#[must_use]
pub fn of_minio(text: &str) -> Vec<Assignment> {
    parse(text, as_minio)
}

/// The variables of a text as systemd reads them for a service.
#[must_use]
pub fn of_systemd(text: &str) -> Vec<Assignment> {
    parse(text, as_systemd)
}

/// Parses the assignments in order. `read` gets the text after a `=`, and returns the value and the
/// text after the value's last line. `export`, Windows line endings and a byte order mark are
/// stripped. Lines that assign nothing are ignored.
fn parse(text: &str, read: fn(&str) -> (String, &str)) -> Vec<Assignment> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let (mut found, mut rest, mut line) = (Vec::new(), text.trim_end_matches('\r'), 1);
    while !rest.is_empty() {
        let (first, mut next) = first_line(rest);
        if let Some((is_exported, name, at)) = name_and_value(first) {
            let (value, behind) = read(&rest[at..]);
            next = behind;
            if is_name(name) {
                found.push(Assignment { line, name: name.to_owned(), value, is_exported });
            }
        }
        line += rest[..rest.len() - next.len()].matches('\n').count();
        rest = next;
    }
    found
}

/// A text's first line, and what follows it.
fn first_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns three things: whether the line starts with `export`, the variable's name, and the offset
/// of its value. An invalid name is returned too, because its value may span several lines that
/// must be skipped.
fn name_and_value(line: &str) -> Option<(bool, &str, usize)> {
    let (before, _) = line.split_once('=')?;
    let name = before.trim();
    let exported = name.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
    let is_assignment = !name.is_empty() && !name.starts_with(['#', ';']);
    let name = exported.map_or(name, str::trim_start);
    is_assignment.then_some((exported.is_some(), name, before.len() + 1))
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Reads a value as MinIO does: the rest of the line, without surrounding quotes. A quoted value
/// may span several lines. Within double quotes, a backslash escapes the same characters as in
/// systemd and a shell, so that one file works for all three.
fn as_minio(text: &str) -> (String, &str) {
    let mut chars = text.trim_start_matches([' ', '\t']).char_indices();
    if let Some((_, quote @ ('\'' | '"'))) = chars.next() {
        let mut value = String::new();
        let is_closed = quoted(quote, &mut chars, &mut value);
        let (behind, next) = first_line(chars.as_str());
        if is_closed && behind.trim().is_empty() {
            return (value, next);
        }
    }
    let (line, next) = first_line(text);
    (line.trim().to_owned(), next)
}

/// Reads a value as systemd does (systemd.exec(5), `EnvironmentFile=`), and returns it with the
/// text after its line. A quote within a word is an ordinary character, nothing is expanded, and
/// only the spaces around the value are dropped.
fn as_systemd(text: &str) -> (String, &str) {
    let (mut value, mut kept) = (String::new(), 0);
    let mut chars = text.char_indices();
    let mut is_in_word = false;
    while let Some((at, c)) = chars.next() {
        match c {
            '\n' => {
                value.truncate(kept);
                return (value, &text[at + 1..]);
            }
            '\\' => {
                is_in_word = true;
                value.extend(chars.next().map(|(_, c)| c).filter(|c| *c != '\n'));
                kept = value.len();
            }
            '\'' | '"' if !is_in_word => {
                quoted(c, &mut chars, &mut value);
                kept = value.len();
            }
            c if c.is_ascii_whitespace() && !is_in_word => {}
            c => {
                is_in_word = true;
                value.push(c);
                kept = if c.is_ascii_whitespace() { kept } else { value.len() };
            }
        }
    }
    value.truncate(kept);
    (value, "")
}

/// Appends quoted text to `value`, up to the closing `quote`. Returns whether that quote was found.
fn quoted(quote: char, chars: &mut std::str::CharIndices<'_>, value: &mut String) -> bool {
    while let Some((_, c)) = chars.next() {
        match c {
            c if c == quote => return true,
            '\\' if quote == '"' => match chars.next() {
                None | Some((_, '\n')) => {}
                Some((_, c)) if ESCAPABLE.contains(&c) => value.push(c),
                Some((_, c)) => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use holdfast_types::{
        mutant::{CountingAllocator, fuzz_parser},
        seam::{Random, SeededRandom},
    };

    use super::*;

    #[global_allocator]
    static ALLOCATOR: CountingAllocator = CountingAllocator;

    const DEFAULTS: &str = include_str!("../../../../packaging/systemd/holdfast.default");

    /// Escapes `text` for use within double quotes.
    fn escaped(text: &str) -> String {
        text.chars().fold(String::new(), |mut all, c| {
            all.extend(ESCAPABLE.contains(&c).then_some('\\'));
            all.push(c);
            all
        })
    }

    /// Both parsers read a file that was saved on Windows and has each kind of line.
    #[test]
    fn a_file_as_people_write_it() {
        let text = "\u{feff}# root\r\nMINIO_ROOT_USER=admin\r\nexport MINIO_ROOT_PASSWORD='p#a $s\"s'\r\n\r\n\
                    \tMINIO_VOLUMES=\"/d1 \\\r\n/d2\"\r\n; none\r\nset -a\r\n1A=x\r\nLAST = \"\\$5\"\r";
        let rows = [
            (2, "MINIO_ROOT_USER", "admin"),
            (3, "MINIO_ROOT_PASSWORD", "p#a $s\"s"),
            (5, "MINIO_VOLUMES", "/d1 /d2"),
            (10, "LAST", "$5"),
        ];
        let expected = rows.map(|(line, name, value)| Assignment {
            line,
            name: name.to_owned(),
            value: value.to_owned(),
            is_exported: name == "MINIO_ROOT_PASSWORD",
        });
        assert_eq!(of_minio(text), expected);
        assert_eq!(of_systemd(text), expected);
    }

    /// Shell metacharacters in a value are read as MinIO and systemd read them, and do not affect
    /// the next line.
    #[test]
    fn signs_are_no_orders() {
        let rows = [
            ("pa$word", "pa$word", "pa$word"),
            ("pa$$word$", "pa$$word$", "pa$$word$"),
            ("$HOME/${x}`id`$(id)", "$HOME/${x}`id`$(id)", "$HOME/${x}`id`$(id)"),
            ("\"pa$word\"", "pa$word", "pa$word"),
            ("\"pa\\$word\\n\"", "pa$word\\n", "pa$word\\n"),
            ("'pa$word'  ", "pa$word", "pa$word"),
            (" /d1 /d2 ", "/d1 /d2", "/d1 /d2"),
            ("x # comment", "x # comment", "x # comment"),
            ("~a;b&c|d<e>(f)", "~a;b&c|d<e>(f)", "~a;b&c|d<e>(f)"),
            ("it's", "it's", "it's"),
            ("", "", ""),
            // systemd removes this backslash, and MinIO does not.
            ("a\\b", "a\\b", "ab"),
        ];
        for (written, minio, systemd) in rows {
            let text = format!("A={written}\nB=next");
            for (found, value) in [(of_minio(&text), minio), (of_systemd(&text), systemd)] {
                let values: Vec<&str> = found.iter().map(|one| one.value.as_str()).collect();
                assert_eq!(values, [value, "next"], "{written}");
            }
        }
        for open in ["'open", "\"open", "'it'\\''s'", "'a' b"] {
            let found = of_minio(&format!("A={open}\nB=next"));
            assert_eq!((found[0].value.as_str(), found.len()), (open, 2), "no pair of quotes");
        }
    }

    /// Random values with special characters survive both parsers, in single quotes or escaped in
    /// double quotes.
    #[test]
    fn quotes_protect_everything() {
        const ODD: &[u8] = b"ab1 \t#$\\\"'`{}()~:;=&|<>*?!-%\xc3\xa9\n";
        let random = SeededRandom::new(7);
        let signs: Vec<char> = std::str::from_utf8(ODD).expect("text").chars().collect();
        let pick = |_| signs[random.next_u64() as usize % signs.len()];
        for _ in 0..1_000 {
            let text: String = (0..random.next_u64() % 12).map(pick).collect();
            let (plain, escaped) = (text.replace('\'', ""), escaped(&text));
            for (line, meant) in
                [(format!("V='{plain}'"), plain), (format!("V=\"{escaped}\""), text)]
            {
                for read in [of_minio, of_systemd] {
                    assert_eq!(read(&line)[0].value, meant, "{line}");
                }
            }
        }
    }

    /// As in systemd, an invalid name still has a value, so the lines that continue this value
    /// assign nothing. A comment has no value.
    #[test]
    fn values_of_what_is_no_name_are_passed_over() {
        for (text, line) in [
            ("odd-name=\"\nA=of the value\"\nA=1", 3),
            ("a b=c \\\nA=of the value\nA=1", 3),
            ("# b=\"\nA=1", 2),
            (" ; b=\\\nA=1", 2),
            ("=\"\nA=1", 2),
        ] {
            let (name, value) = ("A".to_owned(), "1".to_owned());
            let expected = Assignment { line, name, value, is_exported: false };
            assert_eq!(of_systemd(text), [expected], "{text}");
        }
    }

    /// In randomly mutated files, each variable is on its reported line, and its value can be
    /// quoted so that it is parsed back unchanged. Set `HOLDFAST_FUZZ_ROUNDS=1000000` for a long
    /// run.
    #[test]
    fn whatever_is_read_can_be_written() {
        let odd = "export A='p#a $s'\r\nB=\"/d1 \\\n/d2\\$\" ; c\n\tC = d\\ e ' f\n";
        let samples = [DEFAULTS, odd].map(|text| text.as_bytes().to_vec());
        fuzz_parser("settings", 4_000, &samples, |bytes| {
            let Ok(text) = std::str::from_utf8(bytes) else { return false };
            for read in [of_minio, of_systemd] {
                for Assignment { line, name, value, .. } in read(text) {
                    let stands_there = text.split('\n').nth(line - 1);
                    assert!(stands_there.is_some_and(|line| line.contains(&name)), "line {line}");
                    let again = format!("{name}=\"{}\"", escaped(&value));
                    // A `\r` may be parsed as part of a Windows line ending.
                    assert!(value.contains('\r') || read(&again)[0].value == value, "{again}");
                }
            }
            true
        });
    }

    /// Parsing takes linear time, so a quarter of a million lines finish within seconds.
    #[test]
    fn long_files_are_read_soon() {
        let (text, begin) = ("A=1\n\n".repeat(1 << 17), Instant::now());
        assert_eq!(of_systemd(&text).last().map(|last| last.line), Some((1 << 18) - 1));
        assert!(begin.elapsed() < Duration::from_secs(10), "{:?}", begin.elapsed());
    }
}
