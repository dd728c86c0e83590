//! Texts of policies that stand for others: `*` for any text, `?` for one character, `${aws:username}` for a fact of the
//! request.
//!
//! A pattern is kept as the runs between its stars. Each run is looked for once, from where the one before ended: the
//! leftmost place leaves most room for the rest, so nothing is ever tried again. What a variable stands for is compared
//! as it is: a user who calls himself `*` gets no further than his own folder.

use std::borrow::Cow;

use crate::ask::Ask;

/// What signs mean in a text.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Signs {
    /// Whether `*` and `?` stand for others.
    pub wild: bool,
    /// Whether `${...}` is a variable. It is in version 2012-10-17 of the language.
    pub variables: bool,
}

/// A text of a policy, ready to be compared.
#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    /// At least one. Only the first and the last may be empty.
    runs: Vec<PatternRun>,
    has_variables: bool,
}

/// What stands between two stars: texts never side by side, none of them empty.
type PatternRun = Vec<PatternPart>;

#[derive(Debug, Clone, PartialEq)]
enum PatternPart {
    Text(String),
    One,
    Variable { key: String, default: Option<String> },
}

impl Pattern {
    pub fn new(text: &str, signs: Signs) -> Self {
        let mut pattern = Self { runs: vec![PatternRun::new()], has_variables: false };
        let mut rest = text;
        while let Some(sign) = rest.chars().next() {
            if signs.variables
                && let Some(inside) = rest.strip_prefix("${")
            {
                // Without its end it is no name that anybody knows.
                let (name, after) = inside.split_once('}').unwrap_or((rest, ""));
                pattern.push_variable(name);
                rest = after;
                continue;
            }
            let (text, after) = rest.split_at(sign.len_utf8());
            match sign {
                '*' if signs.wild => pattern.push_star(),
                '?' if signs.wild => pattern.run().push(PatternPart::One),
                _ => push_text(pattern.run(), text),
            }
            rest = after;
        }
        pattern
    }

    /// Whether the pattern stands for `text`. One with a variable that has no value stands for nothing.
    pub fn covers(&self, text: &str, ask: &Ask<'_>) -> bool {
        // Most differ before their first variable, whose value costs more than this look.
        if let Some(PatternPart::Text(start)) = self.runs[0].first()
            && !text.starts_with(start.as_str())
        {
            return false;
        }
        self.filled(ask).is_some_and(|filled| filled.covers_plain(text))
    }

    /// The same for a pattern without variables.
    pub(crate) fn covers_plain(&self, text: &str) -> bool {
        let (first, others) = self.runs.split_first().expect("there is at least one run");
        let Some(mut rest) = after(first, text) else { return false };
        let Some((last, middle)) = others.split_last() else { return rest.is_empty() };
        for run in middle {
            let Some(found) = after_leftmost(run, rest) else { return false };
            rest = found;
        }
        is_end(last, rest)
    }

    /// Whether each variable has a value in this request.
    pub fn is_clear(&self, ask: &Ask<'_>) -> bool {
        self.filled(ask).is_some()
    }

    /// The text itself, of a pattern without wildcards.
    pub fn text(&self, ask: &Ask<'_>) -> Option<String> {
        match self.filled(ask)?.runs[0].first() {
            Some(PatternPart::Text(text)) => Some(text.clone()),
            _ => Some(String::new()),
        }
    }

    /// The text of a pattern that stands for one alone, whatever is asked.
    pub fn fixed(&self) -> Option<&str> {
        match &self.runs[..] {
            [run] => match &run[..] {
                [] => Some(""),
                [PatternPart::Text(text)] => Some(text),
                _ => None,
            },
            _ => None,
        }
    }

    /// Keys of the variables.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.runs.iter().flatten().filter_map(|part| match part {
            PatternPart::Variable { key, .. } => Some(key.as_str()),
            _ => None,
        })
    }

    /// With values in the place of variables.
    fn filled(&self, ask: &Ask<'_>) -> Option<Cow<'_, Self>> {
        if !self.has_variables {
            return Some(Cow::Borrowed(self));
        }
        let fill = |run: &PatternRun| {
            let mut filled = PatternRun::new();
            for part in run {
                match part {
                    PatternPart::Text(text) => push_text(&mut filled, text),
                    PatternPart::One => filled.push(PatternPart::One),
                    PatternPart::Variable { key, default } => {
                        push_text(&mut filled, &ask.value(key).or_else(|| default.clone())?);
                    }
                }
            }
            Some(filled)
        };
        let runs = self.runs.iter().map(fill).collect::<Option<Vec<PatternRun>>>()?;
        Some(Cow::Owned(Self { runs, has_variables: false }))
    }

    fn run(&mut self) -> &mut PatternRun {
        self.runs.last_mut().expect("there is at least one run")
    }

    /// Two stars side by side are one.
    fn push_star(&mut self) {
        if self.runs.len() == 1 || !self.run().is_empty() {
            self.runs.push(PatternRun::new());
        }
    }

    /// `*`, `?` and `$` stand for themselves; others for a key, which may have a default: `aws:username, 'nobody'`.
    fn push_variable(&mut self, name: &str) {
        if let "*" | "?" | "$" = name {
            return push_text(self.run(), name);
        }
        let (key, default) = name.split_once(',').map_or((name, None), |(key, default)| {
            let default =
                default.trim().strip_prefix('\'').and_then(|text| text.strip_suffix('\''));
            // Without its quotes it is no default, and the whole is no name that anybody knows.
            if default.is_some() { (key, default) } else { (name, None) }
        });
        let (key, default) = (key.trim().to_ascii_lowercase(), default.map(str::to_owned));
        self.run().push(PatternPart::Variable { key, default });
        self.has_variables = true;
    }
}

/// Adds a text to a run, to the text before it if there is one.
fn push_text(run: &mut PatternRun, text: &str) {
    match run.last_mut() {
        Some(PatternPart::Text(before)) => before.push_str(text),
        _ if text.is_empty() => {}
        _ => run.push(PatternPart::Text(text.to_owned())),
    }
}

/// What follows on `run` in a text that begins with it.
fn after<'t>(run: &[PatternPart], text: &'t str) -> Option<&'t str> {
    let mut rest = text;
    for part in run {
        rest = match part {
            PatternPart::Text(own) => {
                work(own.len().min(rest.len()));
                rest.strip_prefix(own.as_str())?
            }
            PatternPart::One => {
                work(1);
                let mut signs = rest.chars();
                signs.next()?;
                signs.as_str()
            }
            PatternPart::Variable { .. } => return None,
        };
    }
    Some(rest)
}

/// What follows on the first place where `run` stands.
fn after_leftmost<'t>(run: &[PatternPart], text: &'t str) -> Option<&'t str> {
    if let [PatternPart::Text(own)] = run {
        work(text.len());
        return text.find(own.as_str()).map(|at| &text[at + own.len()..]);
    }
    text.char_indices().find_map(|(at, _)| after(run, &text[at..]))
}

/// Whether a text ends with `run`.
fn is_end(run: &[PatternPart], text: &str) -> bool {
    let size = |part: &PatternPart| {
        if let PatternPart::Text(own) = part { own.chars().count() } else { 1 }
    };
    match run {
        [] => true,
        [PatternPart::Text(own)] => text.ends_with(own.as_str()),
        _ => {
            let signs: usize = run.iter().map(size).sum();
            let start = text.char_indices().rev().nth(signs - 1);
            start.is_some_and(|(at, _)| after(run, &text[at..]) == Some(""))
        }
    }
}

/// Counts bytes that were compared, for tests that bound them.
#[cfg(not(test))]
const fn work(_: usize) {}

#[cfg(test)]
use tests::work;

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

    use super::*;

    thread_local! {
        static WORK: Cell<usize> = const { Cell::new(0) };
    }

    pub fn work(bytes: usize) {
        WORK.with(|work| work.set(work.get() + bytes));
    }

    /// Bytes that `run` compares.
    pub(crate) fn work_of<T>(run: impl FnOnce() -> T) -> (T, usize) {
        WORK.with(|work| work.set(0));
        (run(), WORK.with(Cell::get))
    }

    fn wild(text: &str) -> Pattern {
        Pattern::new(text, Signs { wild: true, variables: false })
    }

    /// What wildcards mean, and no more: a table of all beginnings of the pattern by all beginnings of the text.
    fn covers(pattern: &str, text: &str) -> bool {
        let text: Vec<char> = text.chars().collect();
        let mut row = vec![false; text.len() + 1];
        row[0] = true;
        for sign in pattern.chars() {
            let mut next = vec![false; text.len() + 1];
            next[0] = row[0] && sign == '*';
            for at in 1..=text.len() {
                next[at] = match sign {
                    '*' => row[at] || next[at - 1],
                    '?' => row[at - 1],
                    _ => row[at - 1] && sign == text[at - 1],
                };
            }
            row = next;
        }
        row[text.len()]
    }

    /// Goal: wildcards mean what they should. Method: 30,000 small patterns and texts of few signs, so that most nearly
    /// fit, judged by another way of thinking too.
    #[test]
    fn wildcards_stand_for_what_a_table_says() {
        let mut random = StdRng::seed_from_u64(7);
        let mut text = |signs: &[char], most: usize| -> String {
            let size = random.random_range(0..=most);
            (0..size).map(|_| *signs.choose(&mut random).expect("some")).collect()
        };
        let mut fitting = 0;
        for _ in 0..30_000 {
            let (pattern, text) =
                (text(&['a', 'b', 'é', '*', '*', '?'], 7), text(&['a', 'b', 'é'], 9));
            let expected = covers(&pattern, &text);
            assert_eq!(wild(&pattern).covers_plain(&text), expected, "{pattern} {text}");
            fitting += usize::from(expected);
        }
        assert!((3_000..27_000).contains(&fitting), "{fitting} fit: the texts test nothing");
    }

    /// Goal: no pattern takes more work than its length times the text's. Method: patterns that are tried again and
    /// again when one goes back to earlier stars.
    #[test]
    fn nothing_is_tried_again() {
        let text = "a".repeat(1_000);
        for part in ["*a", "*?a", "*a?", "*aa?a"] {
            let pattern = format!("{}b", part.repeat(100));
            let (fits, work) = work_of(|| wild(&pattern).covers_plain(&text));
            assert!(!fits && work <= pattern.len() * text.len(), "{part}: {work}");
        }
    }
}
