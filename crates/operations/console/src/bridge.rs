//! `api/request?path=&query=&node=`: a page's S3 or admin request, passed on with the user's key.
//!
//! The path travels in the query, because browsers remove `..` from paths and proxies merge `//`.
//! Headers that describe an object travel as `x-stored-content-type` and so on, in both directions,
//! so that neither the browser nor a proxy acts on them.

use holdfast_s3_gateway::BodyInProgress;
use holdfast_types::view::DecisionQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use hyper::body::Incoming;

use crate::{
    client::{StoreRequest, UserClient},
    message::{ConsoleBody, ConsoleError, ConsoleResult, FormValues, full_response},
    permissions,
};

const STORED_PREFIX: &str = "x-stored-";

/// Headers that S3 stores with an object.
const STORED: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

/// Request headers that are passed on unchanged, in addition to `x-amz-*`.
const PASSED: [&str; 7] = [
    "content-length",
    "content-md5",
    "if-match",
    "if-none-match",
    "range",
    "x-holdfast-if-setting-version",
    "x-holdfast-policy-rules",
];

/// The admin requests that can be forwarded to another node, each as a path prefix and its policy
/// action. The other node sees this node's address instead of the browser's. A policy may depend on
/// the client's address, so the action is authorized here first.
const NODE_ROUTES: [(&str, Option<&str>); 5] = [
    ("/_admin/v1/ticket", None),
    ("/_admin/v1/heal", Some("admin:Heal")),
    ("/_admin/v1/quarantine", Some("admin:Heal")),
    ("/_admin/v1/drive/", Some("admin:Decommission")),
    ("/_admin/v1/sizes", Some("admin:ServerInfo")),
];

/// Passes a request to this node's gateway, and streams both bodies. A request for another node is
/// sent there without its body, and the response is buffered.
pub(crate) async fn forward(
    client: &UserClient,
    mut browser: Parts,
    body: Incoming,
) -> ConsoleResult {
    let parameters = FormValues::parse(browser.uri.query().unwrap_or_default());
    let path = parameters.require("path")?;
    if !path.starts_with('/') || browser.method == Method::OPTIONS {
        return Err(ConsoleError::invalid("this is not an S3 or admin request"));
    }
    let request = StoreRequest {
        method: browser.method.clone(),
        path: path.to_owned(),
        query: FormValues::parse(parameters.get("query").unwrap_or_default()).0,
        headers: request_headers(&browser.headers),
    };
    if let Some(node) = parameters.get("node").filter(|node| client.config.peers.is_peer(node)) {
        return forward_to_peer(client, node, request).await;
    }
    let mut request = request.with_body(body)?;
    if let Some(in_progress) = browser.extensions.remove::<BodyInProgress>() {
        request.extensions_mut().insert(in_progress);
    }
    let response = client.config.gateway.call_as(&client.caller, request).await;
    let mut response = response.map(ConsoleBody::new);
    rename_stored_headers(response.headers_mut());
    Ok(response)
}

async fn forward_to_peer(client: &UserClient, node: &str, request: StoreRequest) -> ConsoleResult {
    let route = NODE_ROUTES.iter().find(|(start, _)| request.path.starts_with(start));
    let (_, action) =
        route.ok_or_else(|| ConsoleError::invalid("this request cannot go to another node"))?;
    if let Some(action) = *action {
        let query = DecisionQuery { action: action.to_owned(), ..Default::default() };
        if !permissions::is_allowed(client, &query).await? {
            let message = format!("your policies do not allow {action}");
            return Err(ConsoleError::new(StatusCode::FORBIDDEN, "AccessDenied", message));
        }
    }
    let request = client.sign_for(node, &request)?;
    let (status, body) = client.config.peers.send(request).await.map_err(|why| {
        ConsoleError::unavailable(format!("no response from {node}: {why}; check that it runs"))
    })?;
    let mut response = full_response("application/octet-stream", body);
    *response.status_mut() = status;
    Ok(response)
}

fn request_headers(browser: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in browser {
        let text = name.as_str();
        let stored = STORED.iter().find(|known| text.strip_prefix(STORED_PREFIX) == Some(**known));
        if let Some(stored) = stored {
            headers.insert(*stored, value.clone());
        } else if PASSED.contains(&text) || text.starts_with("x-amz-") {
            headers.insert(name, value.clone());
        }
    }
    headers
}

/// Renames the response headers that an object's author controls.
fn rename_stored_headers(headers: &mut HeaderMap) {
    for name in STORED {
        if let Some(value) = headers.remove(name) {
            let renamed = HeaderName::try_from(format!("{STORED_PREFIX}{name}"));
            headers.insert(renamed.expect("two joined header names form a valid name"), value);
        }
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
}
