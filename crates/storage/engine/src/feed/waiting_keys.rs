//! Names the keys whose events or changes wait in the feed, before an operator drops them.

use bytes::Bytes;
use holdfast_engine_api::{StoreError, error::damaged};
use holdfast_types::{
    VersionId,
    codec::CodecError,
    view::{LossKind, LossPage, LossView},
};

use super::records::{RECORDS_AT_ONCE, RecordRange};
use crate::set::Set;

/// One page of the keys in `ranges`. A marker is the number of a range and a position in it.
pub(super) async fn page(
    ranges: Vec<(&Set, RecordRange)>,
    marker: &str,
    decode: fn(Bytes) -> Result<Vec<LossView>, CodecError>,
) -> Result<LossPage, StoreError> {
    let (at, start) = marker.split_once(':').unwrap_or(("0", ""));
    let Some((at, start)) = at.parse::<usize>().ok().zip(hex::decode(start).ok()) else {
        let message = "the marker is not the `next` of an earlier page".to_owned();
        return Err(StoreError::InvalidArgument { message });
    };
    let mut page = LossPage::default();
    let Some((set, range)) = ranges.into_iter().nth(at) else { return Ok(page) };
    let (records, rest) = range.split_at(start.into()).1.peek(set, RECORDS_AT_ONCE).await?;
    for record in records {
        page.keys.extend(decode(record.metadata).map_err(|it| damaged(&record.name.key(), &it))?);
    }
    page.next = Some(match rest {
        Some(rest) => format!("{at}:{}", hex::encode(rest.start)),
        None => format!("{}:", at + 1),
    });
    Ok(page)
}

pub(super) fn not_sent(bucket: String, key: &[u8], version: Option<VersionId>) -> LossView {
    LossView {
        bucket,
        key: String::from_utf8_lossy(key).into_owned(),
        version: version.filter(|id| !id.is_null()).map(|id| id.to_string()).unwrap_or_default(),
        outcome: LossKind::NotSent,
    }
}
