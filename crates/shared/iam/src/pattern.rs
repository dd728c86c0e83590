//! Patterns in policies: `*` matches any text, `?` matches one character, and a variable such as
//! `${aws:username}` is replaced by a value from the request.
//!
//! A pattern is stored as a list of *runs*, which are the pieces between its stars. Matching
//! searches for each run once, starting where the previous run ended. The leftmost occurrence
//! leaves the most text for the remaining runs, so no backtracking is needed.
//!
//! The value of a variable is compared literally, so a user named `*` gets only their own prefix.

use std::{borrow::Cow, slice};

use crate::{budget::StepMeter, context::PolicyContext};

/// The cost of processing one part of a pattern, in steps of the [`StepMeter`].
const PART_STEPS: usize = 6;

/// Bytes that one step compares at a known position. A search takes a step for each byte.
const BYTES_PER_STEP: usize = 16;

/// The length of `arn:aws:s3:::`, the longest bucket name and the longest key, rounded up.
const ARN_BYTES_MAX: usize = 1_200;

/// Which characters have a special meaning in a pattern.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PatternSyntax {
    /// Whether `*` and `?` are wildcards.
    pub wild: bool,
    /// Whether `${...}` is a variable. Version 2012-10-17 of the policy language has variables.
    pub variables: bool,
}

/// A parsed pattern.
#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    /// There is at least one run. Only the first and the last may be empty.
    runs: Vec<PatternRun>,
    has_variables: bool,
}

/// The piece between two stars. Its `Text` parts are never empty and never adjacent.
type PatternRun = Vec<PatternPart>;

#[derive(Debug, Clone, PartialEq)]
enum PatternPart {
    Text(String),
    One,
    Variable { key: String, default: Option<String> },
}

impl Pattern {
    pub fn new(text: &str, signs: PatternSyntax) -> Self {
        let mut pattern = Self { runs: vec![PatternRun::new()], has_variables: false };
        let mut rest = text;
        while let Some(sign) = rest.chars().next() {
            if signs.variables
                && let Some(inside) = rest.strip_prefix("${")
            {
                // Without a closing brace, the whole rest becomes the name of an unknown variable.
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
        // Patterns stay in memory as long as their policies.
        pattern.runs.iter_mut().for_each(Vec::shrink_to_fit);
        pattern.runs.shrink_to_fit();
        pattern
    }

    /// Whether the pattern matches `text`. A variable without a value matches nothing. If the meter
    /// runs out of steps, this returns `true` to end the search, and the request is denied.
    pub fn covers(&self, text: &str, context: PolicyContext<'_>) -> bool {
        let meter = context.meter;
        if !self.has_variables {
            return self.matches(text, meter);
        }
        // Most patterns already fail to match before their first variable. Checking that part first
        // is cheaper than looking up the variable's value.
        if let Some(start @ PatternPart::Text(_)) = self.runs[0].first()
            && after(slice::from_ref(start), text, meter).is_none()
        {
            return meter.is_exhausted();
        }
        let filled = self.filled(context, text.len());
        filled.is_some_and(|filled| filled.matches(text, meter)) || meter.is_exhausted()
    }

    /// Like [`Self::covers`], for a pattern without variables and a short, trusted text.
    pub(crate) fn covers_plain(&self, text: &str) -> bool {
        self.matches(text, &StepMeter::unlimited())
    }

    fn matches(&self, text: &str, meter: &StepMeter) -> bool {
        let search = || {
            let (first, others) = self.runs.split_first().expect("there is at least one run");
            let mut rest = after(first, text, meter)?;
            let Some((last, middle)) = others.split_last() else { return Some(rest.is_empty()) };
            for run in middle {
                rest = after_leftmost(run, rest, meter)?;
            }
            Some(is_end(last, rest, meter))
        };
        meter.exceeds(PART_STEPS) || search() == Some(true) || meter.is_exhausted()
    }

    /// Whether the pattern may match some texts that start with `prefix`, but not all of them.
    pub(crate) fn divides(&self, prefix: &str, context: PolicyContext<'_>) -> bool {
        let Some(filled) = self.filled(context, ARN_BYTES_MAX) else { return false };
        let start = match filled.runs[0].first() {
            Some(PatternPart::Text(text)) => text.as_str(),
            _ => "",
        };
        let may_match =
            start.starts_with(prefix) || (filled.fixed().is_none() && prefix.starts_with(start));
        let ends_with_star = filled.has_star() && filled.runs.last().is_some_and(Vec::is_empty);
        may_match && !(ends_with_star && filled.matches(prefix, context.meter))
    }

    /// Whether each variable has a value in this request.
    pub(crate) fn has_variable_values(&self, context: PolicyContext<'_>) -> bool {
        !context.meter.exceeds(PART_STEPS) && self.filled(context, usize::MAX).is_some()
    }

    /// Whether a pattern without wildcards equals a lower-case text, ignoring case.
    pub(crate) fn equals_ignoring_case(&self, lower: &str, context: PolicyContext<'_>) -> bool {
        let filled = self.filled(context, usize::MAX);
        let text = filled.as_deref().and_then(Self::fixed);
        context.meter.exceeds(8 * PART_STEPS + 2 * text.map_or(0, str::len))
            || text.is_some_and(|text| text.to_lowercase() == lower)
    }

    /// Whether the pattern has a `*`.
    pub(crate) fn has_star(&self) -> bool {
        self.runs.len() > 1
    }

    /// The literal text, if the pattern has no wildcards and no variables.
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

    /// The pattern with its wildcards as `*` and `?`, and with the values of its variables. `None`
    /// if a variable has no value, or if the text is longer than any ARN of an object.
    pub(crate) fn to_text(&self, context: PolicyContext<'_>) -> Option<String> {
        let spell = |run: &PatternRun| -> String {
            let parts = run.iter().map(|part| match part {
                PatternPart::Text(text) => text.as_str(),
                PatternPart::One | PatternPart::Variable { .. } => "?",
            });
            parts.collect()
        };
        let filled = self.filled(context, ARN_BYTES_MAX)?;
        let text = filled.runs.iter().map(spell).collect::<Vec<_>>().join("*");
        (text.len() <= ARN_BYTES_MAX).then_some(text)
    }

    /// The condition keys that the variables refer to.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.runs.iter().flatten().filter_map(|part| match part {
            PatternPart::Variable { key, .. } => Some(key.as_str()),
            _ => None,
        })
    }

    /// The pattern with values in place of its variables. `None` if a variable has no value, or if
    /// the values alone have more than `bytes_max` bytes, so that no text of that length can match.
    /// It is also `None` if the meter runs out of steps.
    fn filled(&self, context: PolicyContext<'_>, bytes_max: usize) -> Option<Cow<'_, Self>> {
        if !self.has_variables {
            return Some(Cow::Borrowed(self));
        }
        let mut bytes_left = bytes_max;
        let fill = |run: &PatternRun| {
            let mut filled = PatternRun::new();
            for part in run {
                let bytes = match part {
                    PatternPart::Text(text) => {
                        push_text(&mut filled, text);
                        text.len()
                    }
                    PatternPart::One => {
                        filled.push(PatternPart::One);
                        0
                    }
                    PatternPart::Variable { key, default } => {
                        let value = context.variable(key).or_else(|| default.clone())?;
                        bytes_left = bytes_left.checked_sub(value.len())?;
                        push_text(&mut filled, &value);
                        value.len()
                    }
                };
                if context.meter.exceeds(8 * PART_STEPS + bytes / BYTES_PER_STEP) {
                    return None;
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

    /// Starts a new run. Adjacent stars count as one.
    fn push_star(&mut self) {
        if self.runs.len() == 1 || !self.run().is_empty() {
            self.runs.push(PatternRun::new());
        }
    }

    /// Adds the contents of a `${...}`. `${*}`, `${?}` and `${$}` stand for the literal characters.
    /// Anything else is a condition key with an optional default: `aws:username, 'nobody'`.
    fn push_variable(&mut self, name: &str) {
        if let "*" | "?" | "$" = name {
            return push_text(self.run(), name);
        }
        let (key, default) = name.split_once(',').map_or((name, None), |(key, default)| {
            let default =
                default.trim().strip_prefix('\'').and_then(|text| text.strip_suffix('\''));
            // A default needs quotes. Without them, the whole text is treated as an unknown key.
            if default.is_some() { (key, default) } else { (name, None) }
        });
        let (key, default) = (key.trim().to_ascii_lowercase(), default.map(str::to_owned));
        self.run().push(PatternPart::Variable { key, default });
        self.has_variables = true;
    }
}

/// Appends `text` to a run, merging it with the last part if that is text too.
fn push_text(run: &mut PatternRun, text: &str) {
    match run.last_mut() {
        Some(PatternPart::Text(before)) => before.push_str(text),
        _ if text.is_empty() => {}
        _ => run.push(PatternPart::Text(text.to_owned())),
    }
}

/// The rest of `text` after `run`, if `text` starts with `run`.
fn after<'t>(run: &[PatternPart], text: &'t str, meter: &StepMeter) -> Option<&'t str> {
    let mut rest = text;
    for part in run {
        let bytes = if let PatternPart::Text(own) = part { own.len().min(rest.len()) } else { 0 };
        if meter.exceeds(PART_STEPS + bytes / BYTES_PER_STEP) {
            return None;
        }
        rest = match part {
            PatternPart::Text(own) => rest.strip_prefix(own.as_str())?,
            PatternPart::One => {
                let mut characters = rest.chars();
                characters.next()?;
                characters.as_str()
            }
            PatternPart::Variable { .. } => return None,
        };
    }
    Some(rest)
}

/// The rest of a text after the first occurrence of `run`.
fn after_leftmost<'t>(run: &[PatternPart], text: &'t str, meter: &StepMeter) -> Option<&'t str> {
    if let [PatternPart::Text(own)] = run {
        let end = text.find(own.as_str()).map(|at| at + own.len());
        let steps = 4 * PART_STEPS + own.len() + end.unwrap_or(text.len());
        return if meter.exceeds(steps) { None } else { Some(&text[end?..]) };
    }
    let starts = text.char_indices().take_while(|_| !meter.exceeds(1));
    starts.map(|(at, _)| &text[at..]).find_map(|rest| after(run, rest, meter))
}

/// Whether a text ends with `run`.
fn is_end(run: &[PatternPart], text: &str, meter: &StepMeter) -> bool {
    let mut rest = text;
    for part in run.iter().rev() {
        let bytes = if let PatternPart::Text(own) = part { own.len().min(rest.len()) } else { 0 };
        let before = match part {
            PatternPart::Text(own) => rest.strip_suffix(own.as_str()),
            PatternPart::One => rest.char_indices().next_back().map(|(at, _)| &rest[..at]),
            PatternPart::Variable { .. } => None,
        };
        let is_exhausted = meter.exceeds(PART_STEPS + bytes / BYTES_PER_STEP);
        match before {
            Some(before) if !is_exhausted => rest = before,
            _ => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

    use super::*;

    fn wild(text: &str) -> Pattern {
        Pattern::new(text, PatternSyntax { wild: true, variables: false })
    }

    /// A reference matcher, which uses dynamic programming over all prefixes of the pattern and the
    /// text.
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

    /// The matcher agrees with `covers` on 30,000 short patterns and texts. The alphabet is small,
    /// so that most of them almost match.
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

    /// These patterns make a backtracking matcher exponential. Here, their number of steps is at
    /// most the pattern's length multiplied by the text's length.
    #[test]
    fn nothing_is_tried_again() {
        let text = "a".repeat(1_000);
        for part in ["*a", "*?a", "*a?", "*aa?a"] {
            let pattern = format!("{}b", part.repeat(100));
            let meter = StepMeter::unlimited();
            let fits = wild(&pattern).matches(&text, &meter);
            let work = meter.used();
            assert!(!fits && work <= pattern.len() * text.len(), "{part}: {work}");
        }
    }
}
