//! The paths of the registry.

use holdfast_hub_format::{RepoKind, Repository, is_hex};
use http::{Method, StatusCode};

use crate::{
    response::{HubError, HubResult},
    route::{REGISTRY_ROOT, decode_parts},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RegistryOperation {
    Ping,
    SignIn,
    TagList,
    Manifest,
    Blob,
}

pub(super) struct RegistryRoute {
    pub(super) operation: RegistryOperation,
    name: String,
    /// A tag or a digest, which is not validated.
    pub(super) reference: String,
}

pub(super) fn no_route(message: &str) -> HubError {
    HubError::new(StatusCode::NOT_FOUND, "UNSUPPORTED", message)
}

impl RegistryRoute {
    pub(super) fn parse(method: &Method, path: &str) -> HubResult<Self> {
        let parts = path.strip_prefix(REGISTRY_ROOT).and_then(decode_parts).unwrap_or_default();
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        let (operation, name, reference): (_, &[&str], _) = match parts.as_slice() {
            // After a 404 for its POST, containerd signs in with a GET.
            ["token"] if !is_read => return Err(no_route("sign in with GET")),
            _ if !is_read => {
                let message =
                    "this registry is read-only; push with `hf upload` or `adminctl hub push`";
                return Err(HubError::new(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", message));
            }
            [""] => (RegistryOperation::Ping, &[], ""),
            ["token"] => (RegistryOperation::SignIn, &[], ""),
            [name @ .., "tags", "list"] => (RegistryOperation::TagList, name, ""),
            [name @ .., "manifests", reference] => (RegistryOperation::Manifest, name, *reference),
            [name @ .., "blobs", digest] => (RegistryOperation::Blob, name, *digest),
            _ => return Err(no_route("Holdfast does not serve this part of the registry API")),
        };
        Ok(Self { operation, name: name.join("/"), reference: reference.to_owned() })
    }

    pub(super) fn repository(&self) -> HubResult<Repository> {
        let invalid =
            || HubError::new(StatusCode::BAD_REQUEST, "NAME_INVALID", "expected ORG/NAME");
        Repository::new(RepoKind::Model, &self.name).ok_or_else(invalid)
    }

    pub(super) fn digest(&self) -> HubResult<&str> {
        if self.reference.strip_prefix("sha256:").is_some_and(|hash| is_hex(hash, 64)) {
            return Ok(&self.reference);
        }
        let message = "expected sha256: and 64 hexadecimal digits";
        Err(HubError::new(StatusCode::BAD_REQUEST, "DIGEST_INVALID", message))
    }
}
