//! Settings as `mc admin config` and the environment write them.

use std::collections::{BTreeMap, HashMap};

use crate::{
    settings::{KeyRole, TargetKind, TargetName, TargetSettings},
    spellings::normalize,
};

/// The ID of a target that was given none.
const UNNAMED: &str = "_";

/// Reads `notify_KIND` or `notify_KIND:ID`.
///
/// # Errors
/// What is wrong with it.
pub fn parse_subsystem(text: &str) -> Result<TargetName, String> {
    let text = text.strip_prefix("notify_").ok_or("expected notify_KIND or notify_KIND:ID")?;
    let (kind, id) = text.split_once(':').unwrap_or((text, UNNAMED));
    TargetName::parse(&format!("{id}:{kind}"))
}

/// Reads `notify_KIND:ID key=value ...`. `mc` does not quote values that contain spaces, so a word
/// that does not start with `key=` continues the value before it.
///
/// # Errors
/// What is wrong with it. The message contains no value.
pub fn parse_config_line(line: &str) -> Result<(TargetName, TargetSettings), String> {
    let mut words = line.trim().split(' ');
    let name = parse_subsystem(words.next().unwrap_or_default())?;
    let quotes = ['"', '\''];
    let has_open_quote = |value: &str| {
        let open = value.chars().next().filter(|first| quotes.contains(first));
        open.is_some_and(|quote| !value[1..].trim_end().ends_with(quote))
    };
    let mut pairs: Vec<(String, String)> = Vec::new();
    for word in words {
        // Checking at every word would take quadratic time for a long run of spaces.
        let is_quoted =
            word.contains('=') && pairs.last().is_some_and(|(_, it)| has_open_quote(it));
        // Only free text may contain an unknown `word=`. Elsewhere it is taken as a mistyped key,
        // which validation reports later.
        let is_free_text = pairs.last().is_some_and(|(key, value)| {
            // Reading backwards stops at the last space, so each word is read once.
            let is_scheme =
                !value.is_empty() && value.bytes().rev().all(|it| it.is_ascii_alphabetic());
            key == "comment" || (key == "auth_token" && is_scheme)
        });
        let is_key = |key: &str| {
            let is_word = key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
            name.kind.role(key).is_some() || (is_word && !key.is_empty() && !is_free_text)
        };
        match (word.split_once('='), pairs.last_mut()) {
            (Some((key, value)), _) if is_key(key) && !is_quoted => {
                pairs.push((key.to_owned(), value.to_owned()));
            }
            (_, Some((_, value))) => value.extend([" ", word]),
            (_, None) if word.is_empty() => {}
            (_, None) => return Err("settings must have the form key=value".to_owned()),
        }
    }
    let unquoted = |value: &str| {
        let within = quotes.iter().find_map(|&it| value.strip_prefix(it)?.strip_suffix(it));
        within.unwrap_or(value).to_owned()
    };
    let pairs = pairs.into_iter().map(|(key, value)| (key, unquoted(value.trim())));
    Ok((name, TargetSettings(pairs.collect())))
}

/// The line that `mc admin config get` shows, without secrets and paths.
#[must_use]
pub fn config_line(name: &TargetName, settings: &TargetSettings) -> String {
    let mut line = format!("notify_{}", name.kind.name());
    if name.id != UNNAMED {
        line.extend([":", &name.id]);
    }
    for (key, value) in &settings.0 {
        if !matches!(name.kind.role(key), Some(KeyRole::Secret | KeyRole::File)) {
            let quote = if value.contains(' ') { "\"" } else { "" };
            line.extend([" ", key, "=", quote, value, quote]);
        }
    }
    line + "\n"
}

/// The targets that `MINIO_NOTIFY_<KIND>_<KEY>[_<ID>]` variables define.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnvironmentTargets {
    /// Those whose `ENABLE` variable is on. Their settings have not been checked.
    pub targets: BTreeMap<TargetName, TargetSettings>,
    /// The variables that have an effect.
    pub used: Vec<String>,
}

impl EnvironmentTargets {
    /// Reads the variables.
    #[must_use]
    pub fn read(env: &HashMap<String, String>) -> Self {
        let mut found = Self::default();
        for kind in TargetKind::ALL {
            let prefix = format!("MINIO_NOTIFY_{}_", kind.name().to_ascii_uppercase());
            let enable = format!("{prefix}ENABLE");
            for suffix in env.keys().filter_map(|name| name.strip_prefix(&enable)) {
                let id = if suffix.is_empty() { Some(UNNAMED) } else { suffix.strip_prefix('_') };
                let name = TargetName::parse(&format!("{}:{}", id.unwrap_or(""), kind.name()));
                let mut settings = TargetSettings::default();
                let mut used = Vec::new();
                for &(key, ..) in kind.keys().filter(|row| row.1 != KeyRole::Ignored) {
                    let variable = format!("{prefix}{}{suffix}", key.to_ascii_uppercase());
                    if let Some(value) = env.get(&variable).filter(|value| !value.is_empty()) {
                        settings.0.insert(key.to_owned(), value.trim().to_owned());
                        used.push(variable);
                    }
                }
                if let (Ok(name), true) = (name, settings.is_on("enable")) {
                    found.targets.insert(name, TargetSettings(normalize(settings.0)));
                    found.used.append(&mut used);
                }
            }
        }
        found.used.sort_unstable();
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_lines_keep_spaces_and_hide_secrets() {
        let line =
            "notify_webhook:a endpoint=http://h/?b=c auth_token=Basic dXM= comment=\"x y=z\"";
        let (name, settings) = parse_config_line(line).expect("valid");
        assert_eq!(settings.text("auth_token"), "Basic dXM=");
        let shown = "notify_webhook:a comment=\"x y=z\" endpoint=http://h/?b=c\n";
        assert_eq!(config_line(&name, &settings), shown);
        let line = "notify_webhook auth_token=Token token=a endpont=b";
        let (_, settings) = parse_config_line(line).expect("valid");
        assert_eq!([settings.text("auth_token"), settings.text("endpont")], ["Token token=a", "b"]);
    }

    /// Goal: no text makes the parser panic. Method: every sequence of six awkward pieces.
    #[test]
    fn any_config_line_is_parsed_or_refused() {
        let pieces = [" ", "a=", "\"", "'", "é", ":"];
        for number in 0..6_usize.pow(6) {
            let rest: String = (0..6).map(|at| pieces[number / 6_usize.pow(at) % 6]).collect();
            if let Ok((name, _)) = parse_config_line(&format!("notify_nats{rest}")) {
                assert_eq!(name.to_string(), "_:nats");
            }
        }
    }

    /// A parser that reads the whole value again for each word needs minutes for these lines.
    #[test]
    fn long_config_lines_take_linear_time() {
        let count = 200_000;
        let started = std::time::Instant::now();
        for value in [format!("'{}a", " ".repeat(count)), "a".repeat(count) + &" =".repeat(count)] {
            let line = format!("notify_webhook auth_token={value}");
            let (_, settings) = parse_config_line(&line).expect("valid");
            assert_eq!(settings.text("auth_token").len(), value.len());
        }
        assert!(started.elapsed().as_secs() < 20);
    }

    #[test]
    fn only_enabled_targets_come_from_the_environment() {
        let env = ["ENABLE_a_1=on", "SASL_a_1=on", "SASL_USERNAME_a_1=u", "ENABLE=off", "TOPIC=t"];
        let env = env.iter().filter_map(|pair| pair.split_once('='));
        let env = env.map(|(key, value)| (format!("MINIO_NOTIFY_KAFKA_{key}"), value.to_owned()));
        let found = EnvironmentTargets::read(&env.collect());
        let names: Vec<String> = found.targets.keys().map(ToString::to_string).collect();
        assert_eq!((names, found.used.len()), (vec!["a_1:kafka".to_owned()], 3));
    }
}
