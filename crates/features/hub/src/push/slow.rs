//! Keeps the connection of a slow request open, by sending spaces ahead of its JSON.

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use holdfast_remote::StreamFailure;
use http::Response;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::time::timeout;

use super::request::RepoPush;
use crate::response::{HubBody, HubError, HubResult, json_response, set_header};

/// A space every 5 seconds, because `huggingface_hub` 1.0 to 1.4 give up after 10.
const SPACES_PER_DAY: u32 = 17_280;

/// Proxies end a silent response after 60 seconds.
const PATIENT_PAUSES: u32 = 6;

/// Whether a client is a version of `huggingface_hub` that waits for a silent response.
fn is_patient(agent: &str) -> bool {
    let hasty = ["1.0.", "1.1.", "1.2.", "1.3.", "1.4."];
    agent.split_once("hf_hub/").is_some_and(|it| !hasty.iter().any(|old| it.1.starts_with(old)))
}

/// Responds with the JSON that `work` returns. A patient client hears nothing for 30 seconds, in
/// which an error still gets its status and words. The work continues if the client leaves, so that
/// it releases what it holds. `name` identifies it in the log.
pub(super) async fn respond(
    push: &RepoPush,
    name: String,
    work: BoxFuture<'static, HubResult<String>>,
) -> HubResult {
    let silent_pauses = if is_patient(push.client.user_agent()) { PATIENT_PAUSES } else { 1 };
    let pause = push.node.day() / SPACES_PER_DAY;
    let mut outcome = tokio::spawn(work).map(|joined| joined.map_err(HubError::unavailable)?);
    if let Ok(json) = timeout(pause * silent_pauses, &mut outcome).await {
        return Ok(json_response(json?));
    }
    let space = || Ok::<_, StreamFailure>(Frame::data(Bytes::from_static(b" ")));
    // Once the status is sent, only a broken response can tell the client of a failure.
    let frames = stream::unfold(Some((outcome, name)), move |state| async move {
        let (mut outcome, name) = state?;
        Some(match timeout(pause, &mut outcome).await {
            Err(_) => (space(), Some((outcome, name))),
            Ok(Ok(json)) => (Ok(Frame::data(Bytes::from(json))), None),
            Ok(Err(error)) => {
                tracing::warn!(%error, revision = name, "a push to the hub has failed");
                (Err(StreamFailure::from(error)), None)
            }
        })
    });
    let frames = stream::iter([space()]).chain(frames);
    let mut response = Response::new(HubBody::new(StreamBody::new(frames)));
    set_header(&mut response, "content-type", "application/json");
    Ok(response)
}
