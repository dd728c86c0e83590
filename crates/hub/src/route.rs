//! The paths of the hub's API.

use holdfast_hub_format::{RepoKind, Repository};
use holdfast_sigv4::text::decode_path;
use http::Method;

/// No bucket can have this name.
pub(crate) const ROOT: &str = "/_hub/";

/// Whether a path-style request is for the hub.
#[must_use]
pub fn is_hub_path(path: &str) -> bool {
    path.starts_with(ROOT)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepoOperation {
    Info,
    Tree,
    PathsInfo,
    Refs,
    AuthCheck,
    File,
}

/// A request about one repository. The revision and the path are decoded, but not validated.
pub(crate) struct RepoRoute {
    pub(crate) operation: RepoOperation,
    pub(crate) repository: Repository,
    pub(crate) revision: String,
    pub(crate) path: String,
}

impl RepoRoute {
    /// Parses what follows [`ROOT`].
    pub(crate) fn parse(method: &Method, path: &str) -> Option<Self> {
        let decode = |part| String::from_utf8(decode_path(part).into_owned()).ok();
        let parts: Vec<String> = path.split('/').map(decode).collect::<Option<_>>()?;
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        let (is_api, kind, rest) = match parts.as_slice() {
            ["api", kind, rest @ ..] => (true, RepoKind::from_plural(kind)?, rest),
            ["datasets", rest @ ..] => (false, RepoKind::Dataset, rest),
            rest => (false, RepoKind::Model, rest),
        };
        // A repository's name has two parts, or one if it has no organization.
        let lengths = if matches!(rest, [_, "refs" | "auth-check"]) { [1, 2] } else { [2, 1] };
        lengths.into_iter().find_map(|length| {
            let (name, rest) = rest.split_at_checked(length)?;
            let operation = match (is_api, rest) {
                (true, [] | ["revision", _]) => RepoOperation::Info,
                (true, ["tree", _, ..]) => RepoOperation::Tree,
                (true, ["paths-info", _]) => RepoOperation::PathsInfo,
                (true, ["refs"]) => RepoOperation::Refs,
                (true, ["auth-check"]) => RepoOperation::AuthCheck,
                (false, ["resolve", _, _, ..]) => RepoOperation::File,
                // The JavaScript client checks this way whether a file exists.
                (false, ["raw", _, _, ..]) if *method == Method::HEAD => RepoOperation::File,
                _ => return None,
            };
            Some(Self {
                operation,
                repository: Repository::new(kind, &name.join("/"))?,
                // The JavaScript client calls the default branch HEAD.
                revision: rest.get(1).copied().filter(|it| *it != "HEAD").unwrap_or("main").into(),
                path: rest.get(2..).unwrap_or_default().join("/"),
            })
        })
    }
}
