//! The paths of the hub's API.

use holdfast_hub_format::{RepoKind, Repository};
use holdfast_sigv4::text::{decode_path, decode_query};
use http::{HeaderValue, Method, Request};

/// The start of every path of the hub. No bucket can have the name `_hub`.
pub(crate) const ROOT: &str = "/_hub/";

/// The start of every path of the registry. It is too short for a bucket's name.
pub(crate) const REGISTRY_ROOT: &str = "/v2/";

/// Whether a path-style request is for the hub, which includes its registry.
#[must_use]
pub fn is_hub_path(path: &str) -> bool {
    path.starts_with(ROOT) || path.starts_with(REGISTRY_ROOT)
}

/// The scheme that the client has used with the first process of Holdfast, which may be a cache.
/// A cache would pass the request on uncached if the name started with `x-holdfast-`.
pub(crate) const SCHEME_HEADER: &str = "holdfast-scheme";

/// Records how a request for the hub has arrived, because some responses need absolute URLs.
pub fn note_scheme<B>(request: &mut Request<B>, is_tls: bool) {
    if is_hub_path(request.uri().path()) {
        let scheme = HeaderValue::from_static(if is_tls { "https" } else { "http" });
        request.headers_mut().entry(SCHEME_HEADER).or_insert(scheme);
    }
}

/// The path of `route` in a repository's API.
pub(crate) fn api_path(repository: &Repository, route: &str) -> String {
    format!("{ROOT}api/{}/{repository}/{route}", repository.kind.plural())
}

/// The decoded elements of a path; `None` unless they are UTF-8.
pub(crate) fn decode_parts(path: &str) -> Option<Vec<String>> {
    path.split('/').map(|part| String::from_utf8(decode_path(part).into_owned()).ok()).collect()
}

pub(crate) fn is_set(query: &str, name: &str) -> bool {
    form_values(query, name).iter().any(|value| matches!(value.as_str(), "true" | "True" | "1"))
}

pub(crate) fn form_values(form: &str, name: &str) -> Vec<String> {
    let values = form.split('&').filter_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    values.map(|value| String::from_utf8_lossy(&decode_query(value)).into_owned()).collect()
}

/// Whether a revision can be a commit ID or its short form.
pub(crate) fn is_commit_prefix(revision: &str) -> bool {
    (5..=40).contains(&revision.len()) && revision.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepoOperation {
    Info,
    Tree,
    PathsInfo,
    Refs,
    Commits,
    AuthCheck,
    File,
    XetToken,
    Xet,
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
        let parts = decode_parts(path)?;
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        let (is_api, kind, rest) = match parts.as_slice() {
            ["api", kind, rest @ ..] => (true, RepoKind::from_plural(kind)?, rest),
            ["datasets", rest @ ..] => (false, RepoKind::Dataset, rest),
            ["kernels", rest @ ..] => (false, RepoKind::Kernel, rest),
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
                (true, ["commits", _]) => RepoOperation::Commits,
                (true, ["refs"]) => RepoOperation::Refs,
                // There is no `discussions`. With both it and `commits`, `transformers` would send
                // a model's name and the token to a public service that converts weights.
                (true, ["auth-check"]) => RepoOperation::AuthCheck,
                (true, ["xet-read-token", _]) => RepoOperation::XetToken,
                (true, ["xet-read", _, _, ..]) => RepoOperation::Xet,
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

#[cfg(test)]
mod tests {
    use holdfast_sigv4::sign::escape_path;
    use holdfast_types::seam::{Random as _, SeededRandom};

    use super::*;

    const WORDS: &str = "api models datasets kernels resolve resolve raw tree revision refs HEAD \
                         paths-info main o m . .. %2e%2e ..%2F a%2Fb % %0 %00 %ff %5C ü .refs _ ";

    /// Goal: no path panics, names keys outside one repository, or changes on a redirect.
    /// Method: seeded paths of the API's words and of bad escapes.
    #[test]
    fn random_paths_stay_inside_their_repository() {
        let words: Vec<&str> = WORDS.split(' ').collect();
        let starts = ["", "api/models/", "api/kernels/o/", "datasets/o/", "kernels/o/m/resolve/"];
        let mut files = 0;
        for seed in 0..30_000 {
            let random = SeededRandom::new(seed);
            let below = |limit: usize| random.next_u64() as usize % limit;
            let parts: Vec<&str> = (0..below(7)).map(|_| words[below(words.len())]).collect();
            let path = starts[below(starts.len())].to_owned() + &parts.join("/");
            let Some(route) = RepoRoute::parse(&Method::HEAD, &path) else { continue };
            let prefix = route.repository.prefix();
            assert_eq!(prefix.matches('/').count(), 3, "seed {seed}: {path}");
            assert!(["/.", "//", "%", "\\"].iter().all(|bad| !prefix.contains(bad)), "{path}");
            if path.starts_with("kernels/o/m/") && route.operation == RepoOperation::File {
                let pinned = format!("{}/resolve/c/{}", route.repository.url_path(), route.path);
                let again = RepoRoute::parse(&Method::GET, &escape_path(&pinned)).expect(&path);
                assert_eq!((again.repository, again.path), (route.repository, route.path));
                files += 1;
            }
        }
        assert!(files > 1000, "only {files} paths named a file");
    }
}
