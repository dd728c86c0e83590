//! Reads a few fields from the start of a GGUF file, whose numbers are little-endian.
//!
//! ```text
//! file:   "GGUF" | version: u32 | tensors: u64 | fields: u64 | field ...
//! field:  key: string | type: u32 | value
//! string: length: u64 | bytes          array: type: u32 | count: u64 | value ...
//! ```

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use futures::TryStreamExt as _;

use super::layers::{LayerPiece, OpenedCommit};
use crate::response::{HubChunks, HubError, HubResult};

/// The largest vocabularies take about 16 MiB.
const HEADER_BYTES_MAX: u64 = 64 << 20;

/// The limits on what is kept of a name, and of a template.
const NAME_BYTES_MAX: usize = 64;
const TEMPLATE_BYTES_MAX: usize = 256 << 10;

const STRING: u64 = 8;
const ARRAY: u64 = 9;

/// A field that the file lacks is empty.
#[derive(Default)]
pub(super) struct GgufHeader {
    pub(super) architecture: String,
    pub(super) size_label: String,
    pub(super) chat_template: String,
}

struct GgufReader<'a> {
    path: &'a str,
    chunks: HubChunks,
    pending: Bytes,
}

pub(super) async fn read_header(files: &Arc<OpenedCommit>, path: &str) -> HubResult<GgufHeader> {
    let file = LayerPiece::File(path.to_owned(), files.snapshot.list.files[path].clone());
    let chunks = files.stream(vec![file], 0..HEADER_BYTES_MAX);
    let mut reader = GgufReader { path, chunks, pending: Bytes::new() };
    let mut start = [0; 16];
    reader.read(16, &mut start).await?;
    if !matches!(start, [b'G', b'G', b'U', b'F', 2 | 3, 0, 0, 0, ..]) {
        return Err(reader.invalid());
    }
    let mut header = GgufHeader::default();
    for _ in 0..reader.number(8).await? {
        let key = reader.string(NAME_BYTES_MAX).await?;
        match (key.as_str(), reader.number(4).await?) {
            ("general.architecture", STRING) => {
                header.architecture = reader.string(NAME_BYTES_MAX).await?;
            }
            ("general.size_label", STRING) => {
                header.size_label = reader.string(NAME_BYTES_MAX).await?;
            }
            ("tokenizer.chat_template", STRING) if header.chat_template.is_empty() => {
                header.chat_template = reader.string(TEMPLATE_BYTES_MAX).await?;
            }
            (_, ARRAY) => {
                let kind = reader.number(4).await?;
                let count = reader.number(8).await?;
                reader.skip_values(kind, count).await?;
            }
            (_, kind) => reader.skip_values(kind, 1).await?,
        }
    }
    Ok(header)
}

impl GgufReader<'_> {
    async fn skip_values(&mut self, kind: u64, count: u64) -> HubResult<()> {
        let value_bytes = match kind {
            0 | 1 | 7 => 1,
            2 | 3 => 2,
            4..=6 => 4,
            10..=12 => 8,
            STRING => {
                for _ in 0..count {
                    self.string(0).await?;
                }
                return Ok(());
            }
            _ => return Err(self.invalid()),
        };
        self.read(count.saturating_mul(value_bytes), &mut []).await
    }

    async fn string(&mut self, kept_bytes_max: usize) -> HubResult<String> {
        let length = self.number(8).await?;
        let mut kept = vec![0; length.min(kept_bytes_max as u64) as usize];
        self.read(length, &mut kept).await?;
        Ok(String::from_utf8_lossy(&kept).into_owned())
    }

    async fn number(&mut self, length: u64) -> HubResult<u64> {
        let mut bytes = [0; 8];
        self.read(length, &mut bytes).await?;
        Ok(u64::from_le_bytes(bytes))
    }

    /// Consumes `length` bytes, and copies as many of the first ones as fit into `kept`.
    async fn read(&mut self, mut length: u64, mut kept: &mut [u8]) -> HubResult<()> {
        while length > 0 {
            if self.pending.is_empty() {
                let chunk = self.chunks.try_next().await?;
                self.pending = chunk.ok_or_else(|| self.invalid())?;
            }
            let taken = length.min(self.pending.len() as u64) as usize;
            let copied = taken.min(kept.len());
            kept[..copied].copy_from_slice(&self.pending[..copied]);
            kept = &mut kept[copied..];
            self.pending.advance(taken);
            length -= taken as u64;
        }
        Ok(())
    }

    fn invalid(&self) -> HubError {
        HubError::no_revision(format!("{} is not a valid GGUF file", self.path))
    }
}
