//! Prints the transitions of a state machine as a table.

use std::{collections::BTreeSet, fmt::Debug, ops::ControlFlow};

/// The name of a value's variant.
pub fn variant(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    text.split([' ', '(', '{']).next().unwrap_or(&text).to_owned()
}

/// Gives every reply to every state that is reachable from `first`. States are identified by
/// `name`.
///
/// Each line has a state, the replies that lead to the same next state, and that state. `=` marks
/// an outcome. Replies that change nothing are omitted.
pub fn table<M: Clone + PartialEq, R: Clone, O: Debug>(
    first: M,
    replies: &[(&str, R)],
    name: impl Fn(&M) -> String,
    on_reply: impl Fn(M, R) -> ControlFlow<O, M>,
) -> Vec<String> {
    let (mut seen, mut open) = (BTreeSet::from([name(&first)]), vec![first]);
    let mut lines = Vec::new();
    while let Some(machine) = open.pop() {
        let mut ways: Vec<(String, Vec<&str>)> = Vec::new();
        for (reply, value) in replies {
            let to = match on_reply(machine.clone(), value.clone()) {
                ControlFlow::Continue(next) if next == machine => continue,
                ControlFlow::Continue(next) => {
                    let to = name(&next);
                    if seen.insert(to.clone()) {
                        open.push(next);
                    }
                    to
                }
                ControlFlow::Break(outcome) => format!("= {}", variant(&outcome)),
            };
            match ways.iter_mut().find(|(known, _)| *known == to) {
                Some((_, replies)) => replies.push(reply),
                None => ways.push((to, vec![reply])),
            }
        }
        let line = |(to, replies): (String, Vec<&str>)| {
            format!("{:17} {} -> {to}", name(&machine), replies.join(", "))
        };
        lines.extend(ways.into_iter().map(line));
    }
    lines
}

/// Joins tables under their headings, and omits lines that an earlier table already has.
pub fn tables(parts: impl IntoIterator<Item = (&'static str, Vec<String>)>) -> String {
    let mut shown = BTreeSet::new();
    let part = |(heading, mut lines): (&str, Vec<String>)| {
        lines.retain(|line| shown.insert(line.clone()));
        format!("# {heading}\n{}\n", lines.join("\n"))
    };
    parts.into_iter().map(part).collect::<Vec<_>>().join("\n")
}
