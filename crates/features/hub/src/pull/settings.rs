//! The upstream, and the repositories that may be fetched from it.

use glob::Pattern;
use holdfast_hub_format::{RepoKind, Repository};
use holdfast_hub_source::Url;

/// `HOLDFAST_HUB_UPSTREAM` and `HOLDFAST_HUB_ALLOW`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullSettings {
    /// The upstream's URL, which has no secret in it.
    pub upstream: Url,
    /// The patterns as they were given.
    pub allow: String,
    /// The parsed patterns. They are in lower case, because upstream ignores the case of names.
    patterns: Vec<(RepoKind, Pattern)>,
}

impl PullSettings {
    /// Reads the two variables.
    ///
    /// # Errors
    /// What is wrong with one of them.
    pub fn parse(upstream: &str, allow: &str) -> Result<Self, String> {
        let is_plain = |url: &Url| {
            matches!(url.scheme(), "http" | "https") && !url.as_str().contains(['@', '?', '#'])
        };
        let upstream = Url::parse(upstream).ok().filter(is_plain);
        let upstream = upstream
            .ok_or("HOLDFAST_HUB_UPSTREAM is not an HTTP(S) URL without a user or a query")?;
        let mut patterns = Vec::new();
        for text in allow.split(',').map(str::trim).filter(|text| !text.is_empty()) {
            let invalid = || format!("HOLDFAST_HUB_ALLOW has the invalid pattern {text:?}");
            patterns.push(parse_pattern(text).ok_or_else(invalid)?);
        }
        if patterns.is_empty() {
            return Err("HOLDFAST_HUB_ALLOW names no repository".to_owned());
        }
        Ok(Self { upstream, allow: allow.to_owned(), patterns })
    }

    /// Whether a pattern allows the repository. A gated or private repository needs a pattern
    /// without a wildcard.
    pub(crate) fn allows(&self, repository: &Repository, is_restricted: bool) -> bool {
        let name = repository.to_string().to_ascii_lowercase();
        let mut of_kind = self.patterns.iter().filter(|(kind, _)| *kind == repository.kind);
        of_kind.any(|(_, it)| if is_restricted { it.as_str() == name } else { it.matches(&name) })
    }
}

fn parse_pattern(text: &str) -> Option<(RepoKind, Pattern)> {
    let prefixed = text.split_once('/').and_then(|(it, id)| Some((RepoKind::from_plural(it)?, id)));
    let (kind, id) = prefixed.unwrap_or((RepoKind::Model, text));
    Repository::new(kind, &id.replace('*', "x"))?;
    Some((kind, Pattern::new(&id.to_ascii_lowercase()).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_select_by_kind_and_name() {
        for (pattern, name, is_restricted, expected) in [
            ("Qwen/*", "qwen/Qwen3", false, true),
            ("Qwen/*", "Qwen2/m", false, false),
            ("Qwen/*", "Qwen/m", true, false),
            ("a/b, Qwen/M", "Qwen/m", true, true),
            ("*", "a/b", false, true),
            ("*", "datasets/a/b", false, false),
            ("datasets/*", "datasets/a/b", false, true),
        ] {
            let settings = PullSettings::parse("https://hub.test", pattern).unwrap();
            let repository = Repository::parse(name).unwrap();
            assert_eq!(settings.allows(&repository, is_restricted), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn mistakes_are_refused() {
        for allow in ["", ",", "Qwen/", "a/* b/*", "a/b/c"] {
            assert!(PullSettings::parse("https://hub.test", allow).is_err(), "{allow}");
        }
        for url in ["", "hub.test", "ftp://hub.test", "https://user:secret@hub.test"] {
            assert!(PullSettings::parse(url, "*").is_err(), "{url}");
        }
    }
}
