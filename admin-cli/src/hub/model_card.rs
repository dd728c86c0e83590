//! The YAML header of a commit's README.md.

use bytes::Bytes;
use granit_parser::{Event, Parser};
use holdfast_hub_format::{CommitList, ModelMetadata, RepoStore};
use holdfast_remote::s3::CallError;
use http::Method;
use serde_json::{Map, Value};

const PATH: &str = "README.md";

/// The range of README.md that is read to find its YAML header. A header with benchmark results can
/// be several hundred kilobytes long.
const HEADER_RANGE: &str = "bytes=0-2097151";

pub(super) async fn read_metadata(
    repo: RepoStore<'_>,
    commit: &str,
    list: &CommitList,
) -> Result<ModelMetadata, CallError> {
    let Some(file) = list.files.get(PATH).filter(|file| file.is_stored() && file.size > 0) else {
        return Ok(ModelMetadata::default());
    };
    let key = repo.repository.file_key(commit, PATH, file);
    let range = [("range", HEADER_RANGE)];
    let (_, card) = repo.store.request(Method::GET, &key, &range, Bytes::new()).await?;
    Ok(ModelMetadata::from_info(&top_level_strings(&String::from_utf8_lossy(&card)).into()))
}

/// The top-level fields of the header that have a scalar value. Empty and null values are left out,
/// and parsing stops at the first syntax error.
fn top_level_strings(card: &str) -> Map<String, Value> {
    let header = card.trim_start_matches('\u{feff}').trim_start().strip_prefix("---");
    let header = header.and_then(|rest| rest.split_once("\n---")).unwrap_or_default().0;
    let mut depth = 0;
    let mut nodes = Vec::new();
    for (event, _) in Parser::new_from_str(header).map_while(Result::ok) {
        if depth == 1 && event.is_node() {
            nodes.push(match &event {
                Event::Scalar { value, .. } => String::from(&**value),
                _ => String::new(),
            });
        }
        match event {
            Event::MappingStart { .. } | Event::SequenceStart { .. } => depth += 1,
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => depth -= 1,
            _ => {}
        }
    }
    let pairs = nodes.chunks_exact(2).filter(|pair| !matches!(&*pair[1], "" | "~" | "null"));
    pairs.map(|pair| (pair[0].clone(), pair[1].clone().into())).collect()
}
