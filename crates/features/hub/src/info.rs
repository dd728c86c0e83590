//! The fields that describe a repository at a commit.

use holdfast_hub_format::ModelMetadata;
use http::Method;
use serde_json::{Value, json};

use crate::{
    bucket::read_document,
    history::format_time,
    response::HubResult,
    revisions::{RepoAccess, RepoSnapshot},
};

pub(crate) const CARD: &str = "README.md";
const CARD_RANGE: &str = "bytes=0-262143";

/// Returns the JSON that describes a repository at a commit. `huggingface_hub` 0.20 fails without
/// `private`, `downloads` and `likes`.
pub(crate) async fn fields(access: &RepoAccess<'_>, snapshot: &RepoSnapshot) -> HubResult<Value> {
    let metadata = metadata(access, snapshot).await?;
    let created = snapshot.list.created.map(format_time);
    let marker = access.client.bucket.describe(&access.repository.private_key()).await?;
    let id = access.repository.to_string();
    Ok(json!({
        "id": id,
        "modelId": id,
        "sha": snapshot.commit,
        "private": marker.is_some(),
        "gated": false,
        "disabled": false,
        "downloads": 0,
        "likes": 0,
        "tags": [],
        "pipeline_tag": metadata.pipeline_tag,
        "library_name": metadata.library_name,
        "lastModified": metadata.last_modified.or(created),
    }))
}

/// Plain directories and the commits of earlier releases have no stored metadata, so it is read
/// from their model card (README.md).
async fn metadata(access: &RepoAccess<'_>, snapshot: &RepoSnapshot) -> HubResult<ModelMetadata> {
    let list = &snapshot.list;
    if let Some(card) = list.files.get(CARD).filter(|_| list.created.is_none()) {
        let key = snapshot.named_key(CARD);
        let headers = [("if-match", &*card.etag), ("range", CARD_RANGE)];
        match access.client.send(Method::GET, &key, &[], &headers).await {
            Ok(response) => {
                let text = read_document(response).await?;
                return Ok(parse_card(&String::from_utf8_lossy(&text)));
            }
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(_) => {}
        }
    }
    Ok(list.metadata.clone())
}

/// Reads the plain `name: value` lines of the front matter, which is all that these fields need.
pub(crate) fn parse_card(text: &str) -> ModelMetadata {
    let rest = text.trim_start_matches('\u{feff}').strip_prefix("---").unwrap_or_default();
    let lines = rest.lines().take_while(|line| line.trim_end() != "---");
    let fields = lines.filter_map(|line| {
        let (name, value) = line.split_once(':')?;
        Some((name, value.split_whitespace().next()?.trim_matches(['"', '\''])))
    });
    ModelMetadata::from_info(&fields.collect())
}
