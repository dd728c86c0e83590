//! Which controls to offer, and whether a policy is valid. Nothing here grants anything.

use std::time::Duration;

use futures::future::join_all;
use holdfast_iam::{Dialect, Policy, PolicyKind};
use holdfast_types::view::{DecisionQuery, DecisionView};
use http::Method;
use serde::Deserialize;
use serde_json::json;

use crate::{
    client::{StoreRequest, UserClient},
    message::{ConsoleError, ConsoleResponse, ConsoleResult, json_response},
};

/// The most permission checks in one request. No page needs that many.
const CHECKS_MAX: usize = 32;

/// A page waits this long for the results.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the gateway's authorizer whether the user may do something. A resource that ends with `*`
/// is allowed if any name that matches it is allowed.
pub(crate) async fn is_allowed(client: &UserClient, query: &DecisionQuery) -> ConsoleResult<bool> {
    // No policy limits root's admin actions. This also works while the users cannot be read.
    if client.is_root() && query.action.starts_with("admin:") {
        return Ok(true);
    }
    let path = "/minio/admin/holdfast/v1/decision";
    let request = StoreRequest::new(Method::POST, path, &[("any", "true")]);
    let body = serde_json::to_vec(query).expect("the query serializes to JSON");
    let decision = client.fetch(request, body.into()).await?;
    Ok(serde_json::from_str::<DecisionView>(&decision).is_ok_and(|it| it.is_allowed))
}

/// Responds with a boolean for each permission check. If the cluster cannot decide now, the control
/// is offered: using it then shows the real error.
pub(crate) async fn check_all(client: &UserClient, queries: &[DecisionQuery]) -> ConsoleResult {
    if queries.len() > CHECKS_MAX {
        return Err(ConsoleError::invalid(format!("send at most {CHECKS_MAX} questions")));
    }
    let checks: Vec<_> = queries.iter().map(|query| is_offered(client, query)).collect();
    Ok(json_response(&json!(join_all(checks).await)))
}

async fn is_offered(client: &UserClient, query: &DecisionQuery) -> bool {
    match tokio::time::timeout(TIMEOUT, is_allowed(client, query)).await {
        Ok(Ok(is_allowed)) => is_allowed,
        Ok(Err(error)) => error.status.is_server_error(),
        Err(_) => true,
    }
}

/// The text in a policy editor.
#[derive(Deserialize)]
pub(crate) struct PolicyDraft {
    document: String,
    /// Set for a bucket policy.
    bucket: Option<String>,
    #[serde(default)]
    rules: Dialect,
}

/// Responds with the error from parsing the policy, or `null`.
pub(crate) fn validate(draft: &PolicyDraft) -> ConsoleResponse {
    let kind = draft.bucket.as_deref().map_or(PolicyKind::Identity, PolicyKind::Bucket);
    let error =
        Policy::parse_as(draft.rules, &draft.document, kind).err().map(|error| error.to_string());
    json_response(&json!({ "error": error }))
}
