//! Receives files by Git LFS, as `huggingface_hub` 0.x and clients without Xet send them. They send
//! no token with the parts, so each part has a signed URL.

use std::collections::BTreeMap;

use holdfast_hub_format::is_hex;
use holdfast_macros::dyn_async;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    body::read_json,
    changes::{check_count, check_size},
    limits::{BATCH_PARTS_MAX, PIECE_BYTES_MAX},
    memory::MemoryLease,
    pieces::{self, NewPiece, PieceFormat},
    request::{PushResult, RepoPush},
    space::{CountedPushes, check_space},
    staging::{self, RangeSource, SourceRange, StagedUploads},
};
use crate::{
    response::{HubError, HubResult, json_response, set_header},
    route::api_path,
};

#[derive(Deserialize)]
struct LfsBatch {
    operation: String,
    objects: Vec<LfsObject>,
    #[serde(rename = "ref", default)]
    branch: Value,
}

#[derive(Deserialize)]
struct LfsObject {
    oid: String,
    size: u64,
}

/// Names the URLs of each file that the branch does not have.
#[dyn_async]
pub(super) async fn begin(push: &RepoPush, body: &mut Incoming) -> PushResult {
    let batch: LfsBatch = read_json(body).await?;
    check_batch(&batch)?;
    // Rust's hf-hub cannot send parts, and would put each file inside its commit.
    if push.client.user_agent().starts_with("hf-hub/") {
        return Ok(json_response(r#"{"transfer":"xet","objects":[]}"#.to_owned()));
    }
    let head = push.head(batch.branch["name"].as_str().unwrap_or("main")).await?;
    let present = staging::stored_files(push, &head);
    let new = batch.objects.iter().filter(|it| !present.contains_key(&it.oid));
    let sizes: BTreeMap<&str, u64> = new.map(|it| (&*it.oid, it.size)).collect();
    check_space(push, sizes.into_values().sum(), CountedPushes::All).await?;
    let mut objects = Vec::new();
    for LfsObject { oid, size } in batch.objects {
        let mut object = json!({ "oid": oid, "size": size });
        if !present.contains_key(&oid) {
            let path =
                api_path(&push.repository, &format!("lfs/{}/{oid}", staging::new_session()?));
            let mut header = json!({ "chunk_size": PIECE_BYTES_MAX.to_string() });
            for number in 1..=size.div_ceil(PIECE_BYTES_MAX) {
                let url = push.client.signed_url(&format!("{path}/part/{number}"))?;
                header[number.to_string()] = url.into();
            }
            let href = push.client.signed_url(&format!("{path}/size/{size}"))?;
            object["actions"] = json!({ "upload": { "href": href, "header": header } });
        }
        objects.push(object);
    }
    Ok(json_response(json!({ "transfer": "multipart", "objects": objects }).to_string()))
}

fn check_batch(batch: &LfsBatch) -> HubResult<()> {
    check_count(batch.objects.len())?;
    if batch.operation != "upload" || !batch.objects.iter().all(|it| is_hex(&it.oid, 64)) {
        return Err(HubError::bad_request("Git LFS can only upload here, files named by SHA-256"));
    }
    batch.objects.iter().try_for_each(|object| check_size(&object.oid, object.size))?;
    let parts: u64 = batch.objects.iter().map(|it| it.size.div_ceil(PIECE_BYTES_MAX)).sum();
    if parts > BATCH_PARTS_MAX {
        return Err(HubError::too_large("the files exceed 3 TB; push fewer at once".to_owned()));
    }
    Ok(())
}

#[dyn_async]
pub(super) async fn stage_part(
    push: &RepoPush,
    session: &str,
    (sha256, number): (&str, u32),
    body: &mut Incoming,
    memory: MemoryLease,
) -> PushResult {
    let name = format!("{sha256}.{number}");
    let piece = NewPiece { session: session.to_owned(), name, format: PieceFormat::Plain };
    pieces::receive(push, piece, body, memory).await?;
    let mut response = json_response("{}".to_owned());
    // Clients need one, but the file's SHA-256 is what checks the parts.
    set_header(&mut response, "etag", &format!("\"{number}\""));
    Ok(response)
}

#[dyn_async]
pub(super) async fn stage_file(
    push: &RepoPush,
    session: &str,
    sha256: &str,
    size: u64,
) -> PushResult {
    check_size(sha256, size)?;
    let staged = StagedUploads::list(push, session).await?;
    let mut ranges = Vec::new();
    for number in 1..=size.div_ceil(PIECE_BYTES_MAX) {
        let length = PIECE_BYTES_MAX.min(size - (number - 1) * PIECE_BYTES_MAX);
        let found = staged.find_piece(session, &format!("{sha256}.{number}")).await?;
        let (piece, _) = found.filter(|(_, ends)| *ends == [length as u32]).ok_or_else(|| {
            HubError::bad_request(format!("part {number} is missing or has the wrong size"))
        })?;
        ranges.push(SourceRange(RangeSource::Piece(piece.id.to_string()), 0..length));
    }
    staging::write_recipe(push, session, sha256, (&ranges, &[])).await?;
    Ok(json_response("{}".to_owned()))
}
