//! Splits a list of volumes as users type it in a settings file, a shell or a container definition.
//!
//! Unambiguous variations are accepted: commas and semicolons between volumes, quotes that a
//! container runtime has kept, spaces in or before braces, and an ellipsis character for three
//! dots. Anything else that looks like a typo gets a specific error, because using it as a
//! directory name would create a store that the user did not want.
//!
//! An argument that names an existing directory is taken literally, because that directory may
//! already hold a store. The same applies to a pattern that expands to an existing directory.

use crate::{error::PlacementError, notation::expand};

/// The characters that may separate volumes, besides whitespace.
const MARKS: [char; 2] = [',', ';'];

/// Pairs of opening and closing quotes, both plain and typographic.
const QUOTES: [(char, char); 4] =
    [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}'), ('\u{2018}', '\u{2019}')];

/// Splits the value of a setting into volumes. `is_directory` returns whether a name is an existing
/// directory.
///
/// # Errors
/// [`PlacementError`] that describes the likely typo.
pub fn split_setting(
    text: &str,
    is_directory: &dyn Fn(&str) -> bool,
) -> Result<Vec<String>, PlacementError> {
    let as_typed = text.split_whitespace();
    let mut odd = as_typed.clone().filter(|word| word.contains(is_separator_or_quote));
    if odd.any(|word| names_directory(word, is_directory)) {
        return Ok(as_typed.map(str::to_owned).collect());
    }
    let words = words(unquoted(text), char::is_whitespace);
    if let Some(comment) = words.iter().find(|word| word.starts_with('#')) {
        return Err(PlacementError::Comment { argument: comment.clone() });
    }
    let volumes: Result<Vec<_>, _> =
        words.iter().map(|word| split_argument(word, is_directory)).collect();
    let volumes = volumes?.concat();
    let absolute = volumes.iter().find(|volume| begins_volume(volume));
    let relative = volumes.iter().find(|volume| !begins_volume(volume));
    match (absolute, relative) {
        (Some(_), Some(odd)) if !is_directory(odd) => {
            Err(PlacementError::Space { argument: odd.clone() })
        }
        _ => Ok(volumes),
    }
}

/// Splits one argument into volumes, usually just one. `is_directory` is as for [`split_setting`].
///
/// # Errors
/// [`PlacementError`] that describes the likely typo.
pub fn split_argument(
    argument: &str,
    is_directory: &dyn Fn(&str) -> bool,
) -> Result<Vec<String>, PlacementError> {
    if names_directory(argument, is_directory) {
        return Ok(vec![argument.to_owned()]);
    }
    let plain = unquoted(argument).trim_end_matches(MARKS);
    let parts = words(plain, |c| MARKS.contains(&c) || c.is_whitespace());
    let is_clear = parts.len() == 1 || parts.iter().all(|part| begins_volume(part));
    let volumes = if is_clear && !parts.is_empty() { parts } else { vec![plain.to_owned()] };
    for volume in &volumes {
        check(volume, is_directory)?;
    }
    Ok(volumes)
}

/// Whether the unchanged text names an existing directory, or is a pattern that expands to one.
fn names_directory(text: &str, is_directory: &dyn Fn(&str) -> bool) -> bool {
    let path = |name: &str| match name.split_once("://") {
        Some((_, rest)) => rest.find('/').is_some_and(|at| is_directory(&rest[at..])),
        None => is_directory(name),
    };
    expand(text).is_ok_and(|names| names.iter().any(|name| path(name)))
}

/// Whether a character is a separator or a quote.
fn is_separator_or_quote(c: char) -> bool {
    MARKS.contains(&c) || QUOTES.iter().any(|(open, close)| [*open, *close].contains(&c))
}

/// Whether a text is clearly the start of a volume: an absolute path, a `./` path or a URL.
fn begins_volume(text: &str) -> bool {
    text.starts_with('/') || text.starts_with("./") || text.contains("://")
}

/// Rejects a volume that is a legal directory name, but is probably a mistake.
fn check(volume: &str, is_directory: &dyn Fn(&str) -> bool) -> Result<(), PlacementError> {
    let argument = || volume.to_owned();
    if volume.contains("://") || is_directory(volume) {
        return Ok(());
    }
    let first = volume.split('/').next().unwrap_or_default();
    if first.contains(':') {
        return Err(PlacementError::NoScheme { argument: argument() });
    }
    let is_variable =
        |rest: &str| rest.starts_with(|c: char| c.is_ascii_alphabetic() || c == '{' || c == '_');
    if first == "~" || volume.split('$').skip(1).any(is_variable) {
        return Err(PlacementError::Unexpanded { argument: argument() });
    }
    if volume.starts_with("/dev/") && !volume.starts_with("/dev/shm/") {
        return Err(PlacementError::Device { argument: argument() });
    }
    if volume.contains("|/") || volume.contains("| /") {
        return Err(PlacementError::Separator { argument: argument() });
    }
    let is_range = volume.contains("...") && !volume.contains('{');
    let is_class = volume.split_once('[').is_some_and(|(_, rest)| rest.contains(']'));
    if volume.contains(['*', '?']) || is_class || is_range {
        return Err(PlacementError::Wildcard { argument: argument() });
    }
    let outside = words(volume, |c| MARKS.contains(&c));
    let lists = outside.iter().skip(1).any(|part| begins_volume(part)) || volume.contains(":/");
    // The second case is a list of bare names, such as `d1,d2,d3`.
    if lists || (outside.len() > 1 && !begins_volume(volume)) {
        return Err(PlacementError::Separator { argument: argument() });
    }
    Ok(())
}

/// Removes a pair of quotes that encloses the whole text.
fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let within = |(open, close): &(char, char)| text.strip_prefix(*open)?.strip_suffix(*close);
    let found = QUOTES.iter().find_map(|pair| Some((within(pair)?, pair.1)));
    found.filter(|(inner, close)| !inner.contains(*close)).map_or(text, |(inner, _)| inner.trim())
}

/// Splits a text at the characters for which `separates` holds, except inside quotes and braces.
/// Whitespace inside braces is dropped. Whitespace before an opening brace never splits a word: if
/// whitespace is a separator, `d {1...2}` becomes `d{1...2}`.
fn words(text: &str, separates: impl Fn(char) -> bool) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    let (mut word, mut depth, mut quote, mut spaced) = (String::new(), 0_u32, None, false);
    for c in text.chars() {
        if let Some(close) = quote {
            if c == close {
                quote = None;
            } else {
                word.push(c);
            }
            continue;
        }
        let opening = QUOTES.iter().find(|(open, _)| *open == c && word.is_empty());
        if let Some((_, close)) = opening {
            quote = Some(*close);
        } else if depth == 0 && separates(c) {
            spaced = c.is_whitespace() && (spaced || !word.is_empty());
            if !word.is_empty() {
                words.push(std::mem::take(&mut word));
            }
        } else {
            match c {
                '{' => {
                    if word.is_empty() && spaced {
                        word = words.pop().unwrap_or_default();
                    }
                    depth += 1;
                    word.push(c);
                }
                '}' => {
                    depth = depth.saturating_sub(1);
                    word.push(c);
                }
                '\u{2026}' if depth > 0 => word.push_str("..."),
                _ if depth > 0 && c.is_whitespace() => {}
                _ => word.push(c),
            }
        }
    }
    words.extend((!word.is_empty()).then_some(word));
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> Result<Vec<String>, PlacementError> {
        split_setting(text, &|_| false)
    }

    /// Different separators, quotes and spaces give the same list of volumes.
    #[test]
    fn what_is_meant_in_one_way_is_understood() {
        let directories = [
            "/data/d1 /data/d2",
            "/data/d1,/data/d2",
            "/data/d1, /data/d2,",
            "/data/d1;/data/d2",
            "\"/data/d1 /data/d2\"",
            "'/data/d1' '/data/d2'",
            "\u{201c}/data/d1\u{201d} /data/d2",
            " /data/d1\t/data/d2\r",
        ];
        for text in directories {
            assert_eq!(
                split(text),
                Ok(vec!["/data/d1".to_owned(), "/data/d2".to_owned()]),
                "{text}"
            );
        }
        let pattern = "http://n{1...4}:9000/d{1...2}";
        for text in [
            pattern,
            "'http://n{1...4}:9000/d{1...2}'",
            "http://n{1...4}:9000/d {1...2}",
            "http://n{1 ... 4}:9000/d{1 ...2}",
            "http://n{1\u{2026}4}:9000/d{1...2}",
        ] {
            assert_eq!(split(text), Ok(vec![pattern.to_owned()]), "{text}");
        }
        let own = ["/a,b", "data1", "/it's", "/d{1,2}"];
        for text in own {
            assert_eq!(split(text), Ok(vec![text.to_owned()]));
        }
        assert_eq!(
            split("'/my disk/d1' /d2").map(|all| all[0].clone()),
            Ok("/my disk/d1".to_owned())
        );
        let one = split_argument("/my disk/d1", &|_| false);
        assert_eq!(one, Ok(vec!["/my disk/d1".to_owned()]), "a shell's argument may hold a space");
        assert_eq!(split_argument("/d1 /d2", &|_| false).map(|all| all.len()), Ok(2));
    }

    /// Each kind of typo has its own error, unless a directory with that name exists.
    #[test]
    fn slips_are_named() {
        let slips = [
            ("/data/d*", "Wildcard"),
            ("/data/d?", "Wildcard"),
            ("/data/d[1-4]", "Wildcard"),
            ("/data/d1...4", "Wildcard"),
            ("/data/d1|/data/d2", "Separator"),
            ("/dev/sdb", "Device"),
            ("/dev/sd{b...e}", "Device"),
            ("~/d1", "Unexpanded"),
            ("$HOME/d1", "Unexpanded"),
            ("/data/${DISK}", "Unexpanded"),
            ("n1:9000/d1", "NoScheme"),
            ("http:/n1/d1", "NoScheme"),
            ("/data/d1:/data/d2", "Separator"),
            ("d1,d2,d3", "Separator"),
            ("/a/d1,d2,/a/d3", "Separator"),
            ("/d1 /d2 # two drives", "Comment"),
            ("/my disk/d1", "Space"),
        ];
        for (text, variant) in slips {
            let error = split(text).expect_err(text);
            assert!(format!("{error:?}").starts_with(variant), "{text}: {error:?}");
            assert!(!error.cure().is_empty());
        }
        for text in ["/data/d*", "/data/d1,/data/d2", "n1:9000/d1"] {
            assert_eq!(split_setting(text, &|_| true), Ok(vec![text.to_owned()]), "it is there");
        }
    }

    /// An existing directory whose name looks like a typo is used as it is, so that no empty store
    /// is created beside it. One existing directory of a pattern is enough.
    #[test]
    fn directories_that_are_there_are_taken_at_their_word() {
        let there =
            |name: &str| ["/mnt/Disk 2", "/a/d3,/b/d1", "/a/d1,", "\"/q/d1"].contains(&name);
        let one = |text: &str| split_argument(text, &there).expect("folders");
        assert_eq!(one("/mnt/Disk {1...4}"), ["/mnt/Disk {1...4}"]);
        assert_eq!(one("/a/d{1...4},/b/d{1...4}"), ["/a/d{1...4},/b/d{1...4}"]);
        assert_eq!(one("http://n1:9000/a/d{1...2},"), ["http://n1:9000/a/d{1...2},"]);
        assert_eq!(one("/other/d{1...4},"), ["/other/d{1...4}"]);
        let all = |text: &str| split_setting(text, &there).expect("folders");
        assert_eq!(all("/a/d1, /a/d2"), ["/a/d1,", "/a/d2"]);
        assert_eq!(all("\"/q/d1 /q/d2\""), ["\"/q/d1", "/q/d2\""]);
        assert_eq!(all("/a/d2, /a/d1"), ["/a/d2", "/a/d1"]);
    }
}
