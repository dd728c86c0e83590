//! The cluster's layout together with its encoding, which drives store and nodes send.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_placement::{Layout, PlacementError};

/// A layout and its encoded bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutDocument {
    /// The encoded layout.
    pub bytes: Bytes,
    /// The decoded layout.
    pub layout: Arc<Layout>,
}

impl LayoutDocument {
    /// Decodes a layout.
    ///
    /// # Errors
    /// When the bytes are not a layout, or the layout is inconsistent.
    pub fn read(bytes: Bytes) -> Result<Self, PlacementError> {
        let layout = Arc::new(Layout::from_bytes(&bytes)?);
        Ok(Self { bytes, layout })
    }

    /// Merges two layouts with [`Layout::merged`], which keeps the newer membership of each set.
    #[must_use]
    pub fn merged(self, other: &Self) -> Self {
        if self.layout == other.layout {
            return self;
        }
        Self::of(Layout::clone(&self.layout).merged(&other.layout))
    }

    /// Encodes a layout.
    #[must_use]
    pub fn of(layout: Layout) -> Self {
        Self { bytes: layout.to_bytes().into(), layout: Arc::new(layout) }
    }
}
