//! The fix for a problem: a [`Remedy`] for programs, and the advice for people that is built from
//! it.
//!
//! The simulator tests the remedies by following them as an operator would. An object's key is
//! always a single argument of a command.

use serde::{Deserialize, Serialize};

/// The kind of action that fixes a problem.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RemedyKind {
    /// An `adminctl` command.
    Command,
    /// Nobody has to act.
    Automatic,
    /// Someone has to repair or add a disk, a node or a link, or free up space.
    Hardware,
    /// Someone has to act on a setting, a certificate, an S3 client or another server.
    #[serde(other)]
    External,
}

impl RemedyKind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Automatic => "automatic",
            Self::Hardware => "hardware",
            Self::External => "external",
        }
    }
}

/// How a problem ends.
#[derive(Serialize, Deserialize, PartialEq, Eq, Debug)]
pub(crate) struct Remedy {
    pub(crate) kind: RemedyKind,
    /// The program and its arguments. For kinds other than `Command`, this command is the last
    /// resort, to be run only if the cause cannot be repaired.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) command: Vec<String>,
    /// Another command that ends the problem, if the operator has to choose between two outcomes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    alternative: Vec<String>,
    /// Whether the command gives up data, so that a person should decide.
    loses_data: bool,
}

/// A remedy, with the explanation that goes before its command.
pub(crate) struct Fix {
    remedy: Remedy,
    explanation: String,
}

impl Fix {
    fn new(kind: RemedyKind, explanation: impl Into<String>) -> Self {
        let remedy =
            Remedy { kind, command: Vec::new(), alternative: Vec::new(), loses_data: false };
        Self { remedy, explanation: explanation.into() }
    }

    /// `adminctl` with these arguments, which are separated by spaces.
    pub(crate) fn command(arguments: &str) -> Self {
        Self::new(RemedyKind::Command, "").or_run(arguments)
    }

    pub(crate) fn automatic(explanation: impl Into<String>) -> Self {
        Self::new(RemedyKind::Automatic, explanation)
    }

    pub(crate) fn hardware(explanation: impl Into<String>) -> Self {
        Self::new(RemedyKind::Hardware, explanation)
    }

    pub(crate) fn external(explanation: impl Into<String>) -> Self {
        Self::new(RemedyKind::External, explanation)
    }

    /// Sets the command. Unless the kind is `Command`, it is the last resort if the cause cannot be
    /// repaired.
    pub(crate) fn or_run(mut self, arguments: &str) -> Self {
        self.remedy.command = command_line(arguments);
        self
    }

    /// Adds the command for the other outcome, which the problem's text must explain.
    pub(crate) fn or_choose(mut self, arguments: &str) -> Self {
        self.remedy.alternative = command_line(arguments);
        self
    }

    /// Appends arguments that users have chosen, such as keys. If one of them looks like an option,
    /// `--` is inserted before them.
    pub(crate) fn with_operands(mut self, operands: &[&str]) -> Self {
        let command = &mut self.remedy.command;
        if operands.iter().any(|operand| operand.starts_with('-')) {
            command.push("--".to_owned());
        }
        command.extend(operands.iter().map(|operand| (*operand).to_owned()));
        self
    }

    pub(crate) const fn losing_data(mut self) -> Self {
        self.remedy.loses_data = true;
        self
    }

    pub(crate) fn explained(self, explanation: impl Into<String>) -> Self {
        Self { explanation: explanation.into(), ..self }
    }

    /// The advice for the problem `what`, and its remedy. The advice names the command, unless
    /// `what` or the explanation already contains it.
    pub(crate) fn into_advice(self, what: &str) -> (String, Remedy) {
        let Self { remedy, explanation } = self;
        let command = Vec::from_iter(remedy.command.iter().map(|word| shell_word(word))).join(" ");
        let is_named = what.contains(&command) || explanation.contains(&command);
        let ending = match remedy.kind {
            RemedyKind::Automatic => "this ends by itself".to_owned(),
            _ if is_named => String::new(),
            RemedyKind::Command => format!("run `{command}`"),
            _ => format!("if that is not possible, run `{command}`"),
        };
        let loss = if remedy.loses_data && !is_named { ", which gives up data" } else { "" };
        let separator = if explanation.is_empty() || ending.is_empty() { "" } else { "; " };
        (format!("{explanation}{separator}{ending}{loss}"), remedy)
    }
}

fn command_line(arguments: &str) -> Vec<String> {
    ["adminctl"].into_iter().chain(arguments.split_whitespace()).map(str::to_owned).collect()
}

/// Quotes a word for Bash. Control characters are escaped for the terminal. Backticks are escaped
/// because they enclose the command in the advice.
pub(crate) fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    let needs_escape = |c: char| c.is_control() || "'`\\".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    if !word.contains(needs_escape) {
        return format!("'{word}'");
    }
    let escape = |c: char| match needs_escape(c) {
        true => format!("\\u{:04x}", u32::from(c)),
        false => c.to_string(),
    };
    format!("$'{}'", word.chars().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_one_argument_in_a_shell() {
        let advice = |key| Fix::command("show").with_operands(&[key]).into_advice("").0;
        assert_eq!(advice("a/b.txt"), "run `adminctl show a/b.txt`");
        assert_eq!(advice("--yes; $(reboot)"), "run `adminctl show -- '--yes; $(reboot)'`");
        assert_eq!(advice("it's\n"), r"run `adminctl show $'it\u0027s\u000a'`");
    }

    #[test]
    fn the_advice_names_the_command_once() {
        let advice = |fix: Fix| fix.into_advice("run `adminctl kms rewrap`").0;
        assert_eq!(advice(Fix::command("heal resume")), "run `adminctl heal resume`");
        assert_eq!(advice(Fix::command("kms rewrap")), "");
        assert_eq!(advice(Fix::automatic("")), "this ends by itself");
        assert_eq!(advice(Fix::hardware("replace it")), "replace it");
        let last_resort = || Fix::hardware("bring it back").or_run("drive accept").losing_data();
        assert_eq!(
            advice(last_resort()),
            "bring it back; if that is not possible, run `adminctl drive accept`, which gives up \
             data"
        );
        assert_eq!(
            serde_json::to_string(&last_resort().into_advice("").1).unwrap(),
            r#"{"kind":"hardware","command":["adminctl","drive","accept"],"loses_data":true}"#
        );
    }
}
