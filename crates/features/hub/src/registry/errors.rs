//! The hub's errors in the form of the OCI distribution specification.

use http::{Response, StatusCode, header, request::Parts};
use serde_json::json;

use super::route::RegistryOperation;
use crate::{
    client::absolute_url,
    response::{HubBody, HubError, json_response, set_header},
    route::REGISTRY_ROOT,
};

const HIDDEN: &str = "the model is not in this Holdfast cluster, or you may not read it";
const SIGN_IN: &str = "sign in with a token from `adminctl hub token` as the password";
const OLLAMA_IS_ANONYMOUS: &str =
    "Ollama sends no token, so the bucket's policy must allow anonymous requests";

/// What decides how a client is refused.
pub(super) struct RegistryCaller {
    pub(super) is_ollama: bool,
    has_signed_in: bool,
    token_url: String,
}

impl RegistryCaller {
    pub(super) fn of(request: &Parts) -> Self {
        let agent = request.headers.get(header::USER_AGENT);
        Self {
            is_ollama: agent.is_some_and(|agent| agent.as_bytes().starts_with(b"ollama")),
            has_signed_in: request.headers.contains_key(header::AUTHORIZATION),
            token_url: absolute_url(request, &format!("{REGISTRY_ROOT}token")).unwrap_or_default(),
        }
    }

    pub(super) fn refuse(
        &self,
        error: &HubError,
        operation: Option<RegistryOperation>,
    ) -> Response<HubBody> {
        let mut status = error.status();
        let mut message = error.to_string();
        let mut code = match (error.code.as_str(), status.as_u16()) {
            (own @ ("UNSUPPORTED" | "NAME_INVALID" | "DIGEST_INVALID"), _) => own,
            ("RepoNotFound", _) => "NAME_UNKNOWN",
            (_, 404) if operation == Some(RegistryOperation::Blob) => "BLOB_UNKNOWN",
            (_, 404) => "MANIFEST_UNKNOWN",
            (_, 401) => "UNAUTHORIZED",
            (_, 403) => "DENIED",
            (_, 429) => "TOOMANYREQUESTS",
            (_, 503) => "UNAVAILABLE",
            _ => "UNKNOWN",
        };
        if error.is_no_repository() {
            let fix = if self.is_ollama { OLLAMA_IS_ANONYMOUS } else { SIGN_IN };
            message = format!("{HIDDEN}; {fix}");
        } else if error.code == "InvalidToken" {
            message = format!("{}; {SIGN_IN}", message.split(';').next().unwrap_or_default());
        }
        let may_need_token = error.is_miss() || status == StatusCode::FORBIDDEN;
        if self.is_ollama {
            // Ollama shows no message for these, and cannot sign in.
            let is_mute = matches!(status.as_u16(), 401 | 404);
            if is_mute && operation == Some(RegistryOperation::Manifest) {
                status = StatusCode::BAD_REQUEST;
            }
        } else if may_need_token && !self.has_signed_in {
            // Clients send their credentials only after a 401.
            (status, code) = (StatusCode::UNAUTHORIZED, "UNAUTHORIZED");
        }
        let json = json!({ "errors": [{ "code": code, "message": message }] });
        let mut response = json_response(json.to_string());
        *response.status_mut() = status;
        if status == StatusCode::UNAUTHORIZED {
            let challenge = format!("Bearer realm=\"{}\",service=\"holdfast\"", self.token_url);
            set_header(&mut response, "www-authenticate", &challenge);
        }
        if let Some(seconds) = error.wait_seconds {
            set_header(&mut response, "retry-after", &seconds.to_string());
        }
        response
    }
}
