//! Checks a request, and decides where its files go. Nothing in the request is trusted.

use std::collections::BTreeSet;

use holdfast_cache_api::{
    DIRECTORY_FILES_MAX, DirectoryFailure, DirectoryRequest, FailureKind, RequestedFile,
};
use http::{HeaderMap, HeaderValue, Method, header, uri::PathAndQuery};

use super::failure;
use crate::request::{CacheableGet, ForwardedRequest};

/// The limit of Linux's file systems on one name.
const NAME_BYTES_MAX: usize = 255;

/// The longest key of S3. It leaves space for the cache's own directories in a path of Linux.
const PATH_BYTES_MAX: usize = 1024;

/// The longest name in DNS, with a port. Each file's GET has copies of the host.
const HOST_BYTES_MAX: usize = 260;

const DEPTH_MAX: usize = 64;
const REFS_MAX: usize = 16;

pub(super) struct DirectoryLayout {
    pub(super) model: String,
    pub(super) reader_uid: Option<u32>,
    /// The directory of the files in a Hugging Face cache.
    pub(super) snapshot: Option<String>,
    /// The path and the text of each file in `refs`.
    pub(super) refs: Vec<(String, String)>,
    /// Sorted by path.
    pub(super) files: Vec<RequestedFile>,
    /// The headers of all GETs.
    headers: HeaderMap,
}

impl DirectoryLayout {
    /// `headers` name the host and the client.
    pub(super) fn parse(json: &[u8], mut headers: HeaderMap) -> Result<Self, DirectoryFailure> {
        let request: DirectoryRequest = serde_json::from_slice(json).map_err(|error| {
            invalid(format!(
                "the request is malformed: {error}; use adminctl of the cache's release"
            ))
        })?;
        let DirectoryRequest { model, hub, authorization, reader_uid, mut files } = request;
        if model.len() > 2 * PATH_BYTES_MAX || reader_uid == Some(u32::MAX) {
            return Err(invalid(
                "the model's name is too long, or the reader's user ID is invalid",
            ));
        }
        if headers.get(header::HOST).is_some_and(|host| host.len() > HOST_BYTES_MAX) {
            return Err(invalid("the header Host is too long"));
        }
        if !(1..=DIRECTORY_FILES_MAX).contains(&files.len()) {
            return Err(invalid(format!(
                "a directory has 1 to {DIRECTORY_FILES_MAX} files, not {}; change the selection",
                files.len()
            )));
        }
        if let Some(text) = authorization {
            let value =
                HeaderValue::try_from(text).map_err(|_| invalid("the token is malformed"))?;
            headers.insert(header::AUTHORIZATION, value);
        }
        files.sort_by(|a, b| a.path.cmp(&b.path));
        check_paths(files.iter().map(|file| file.path.as_str()))?;
        let mut layout =
            Self { model, reader_uid, snapshot: None, refs: Vec::new(), files, headers };
        if let Some(hub) = hub {
            let refs: BTreeSet<_> = hub.refs.iter().map(String::as_str).collect();
            let is_name = |name: &str| !name.contains('/') && path_problem(name).is_none();
            if !is_name(&hub.folder) || !is_name(&hub.commit) || refs.len() > REFS_MAX {
                return Err(invalid(
                    "the repository or the commit is not a name, or has too many refs",
                ));
            }
            check_paths(refs.iter().copied())?;
            let path = |name| format!("{}/refs/{name}", hub.folder);
            layout.refs = refs.into_iter().map(|name| (path(name), hub.commit.clone())).collect();
            layout.snapshot = Some(format!("{}/snapshots/{}", hub.folder, hub.commit));
        }
        layout.files.iter().try_for_each(|file| layout.get(file).map(drop))?;
        Ok(layout)
    }

    /// The file's GET. It names no server, so it can only go to the cache's upstream.
    pub(super) fn get(&self, file: &RequestedFile) -> Result<CacheableGet, DirectoryFailure> {
        let target = PathAndQuery::try_from(file.target.as_str()).ok();
        let target = target.filter(|it| it.as_str().starts_with('/') && it.as_str() == file.target);
        let request = |target| ForwardedRequest {
            method: Method::GET,
            target,
            headers: self.headers.clone(),
        };
        let get = target.map(request).and_then(|request| request.cacheable());
        get.filter(|get| get.range.is_none()).ok_or_else(|| {
            invalid(format!("the target of {:?} is not the path of a plain GET", file.path))
        })
    }

    /// The file's path in the directory `model`.
    pub(super) fn place(&self, file: &RequestedFile) -> String {
        self.snapshot.as_ref().map_or(file.path.clone(), |it| format!("{it}/{}", file.path))
    }

    pub(super) fn total_bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.size))
    }
}

/// Whether the cache would accept this body of a request, for the fuzzer.
///
/// # Panics
/// If an accepted request has a path that leaves its directory.
#[must_use]
pub fn is_valid_directory_request(json: &[u8]) -> bool {
    let headers = HeaderMap::from_iter([(header::HOST, HeaderValue::from_static("localhost"))]);
    let Ok(layout) = DirectoryLayout::parse(json, headers) else { return false };
    let files = layout.files.iter().map(|file| layout.place(file));
    for path in files.chain(layout.refs.iter().map(|(path, _)| path.clone())) {
        let parts = std::path::Path::new(&path).components();
        let names = parts.filter(|part| matches!(part, std::path::Component::Normal(_)));
        assert_eq!(names.count(), path.split('/').count(), "{path:?}");
    }
    true
}

fn check_paths<'a>(paths: impl Iterator<Item = &'a str>) -> Result<(), DirectoryFailure> {
    let unusable = |path: &str, why: &str| {
        let shown: String = path.chars().take(PATH_BYTES_MAX).collect();
        invalid(format!("{shown:?} cannot be a file, because {why}; exclude or rename it"))
    };
    let mut all = BTreeSet::new();
    for path in paths {
        if let Some(why) = path_problem(path).or((!all.insert(path)).then_some("it occurs twice")) {
            return Err(unusable(path, why));
        }
    }
    // Each directory is flushed, while other hand-outs wait.
    let mut directories = BTreeSet::new();
    for path in &all {
        for parent in path.match_indices('/').map(|(at, _)| &path[..at]) {
            if all.contains(parent) {
                return Err(unusable(parent, &format!("it is also the directory of {path:?}")));
            }
            directories.insert(parent);
        }
        if directories.len() > DIRECTORY_FILES_MAX {
            return Err(invalid(format!(
                "it has more than {DIRECTORY_FILES_MAX} subdirectories; change the selection"
            )));
        }
    }
    Ok(())
}

fn path_problem(path: &str) -> Option<&'static str> {
    if path.len() > PATH_BYTES_MAX || path.split('/').count() > DEPTH_MAX {
        return Some("its path has more than 1,024 bytes or 64 names");
    }
    path.split('/').find_map(|name| match name {
        "" => Some("a name in its path is empty"),
        "." | ".." => Some("a name in its path is `.` or `..`"),
        _ if name.len() > NAME_BYTES_MAX => Some("a name in its path has more than 255 bytes"),
        _ if name.contains('\0') => Some("its path has a null character"),
        _ => None,
    })
}

fn invalid(message: impl Into<String>) -> DirectoryFailure {
    failure(FailureKind::Invalid, message)
}
