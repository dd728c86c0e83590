//! [`DecodedValues`]: long values of cached blocks in decoded form, so that a read of a multipart
//! object does not decode its part list again.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::{codec::CodecError, fifo_cache::FifoCache};
use parking_lot::RwLock;

use crate::value::Value;

/// The shortest value that is cached. A register of this length has some 50 parts. Shorter ones
/// decode in about a microsecond.
const VALUE_BYTES_MIN: usize = 4 << 10;

/// Decoded values, by the address and length of their stored bytes. The cache keeps those immutable
/// bytes alive, so no other value can get their address, and no entry ever has to be invalidated.
#[derive(Debug)]
pub struct DecodedValues {
    cached: RwLock<FifoCache<(usize, usize), (Bytes, Arc<Value>)>>,
    /// The size of a block. It is charged for each value, because a value keeps its whole block in
    /// memory.
    block_bytes: usize,
}

impl DecodedValues {
    pub(super) fn new(capacity_bytes: usize, block_bytes: usize) -> Self {
        Self { cached: RwLock::new(FifoCache::new(capacity_bytes)), block_bytes }
    }

    /// The value that a run stores for `key`.
    pub(crate) fn decode(&self, key: &[u8], stored: &Bytes) -> Result<Arc<Value>, CodecError> {
        if stored.len() < VALUE_BYTES_MIN {
            return Value::decode(key, stored).map(Arc::new);
        }
        let place = (stored.as_ptr().addr(), stored.len());
        if let Some((_, value)) = self.cached.read().get(&place) {
            return Ok(value.clone());
        }
        let value = Arc::new(Value::decode(key, stored)?);
        let bytes = self.block_bytes + stored.len() + value.weight() as usize;
        self.cached.write().insert(place, (stored.clone(), value.clone()), bytes);
        Ok(value)
    }
}
