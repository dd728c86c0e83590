//! The cluster's layout with the bytes that drives keep and nodes send.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_placement::{Layout, PlacementError};

/// A layout and the bytes it came in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutDocument {
    /// As kept and sent.
    pub bytes: Bytes,
    /// As read.
    pub layout: Arc<Layout>,
}

impl LayoutDocument {
    /// Reads a document.
    ///
    /// # Errors
    /// When it is none, or contradicts itself.
    pub fn read(bytes: Bytes) -> Result<Self, PlacementError> {
        let layout = Arc::new(Layout::from_bytes(&bytes)?);
        Ok(Self { bytes, layout })
    }

    /// Combines what both documents know: the newer membership of each set.
    #[must_use]
    pub fn merged(self, other: &Self) -> Self {
        if self.layout == other.layout {
            return self;
        }
        Self::of(Layout::clone(&self.layout).merged(&other.layout))
    }

    /// The document of a layout.
    #[must_use]
    pub fn of(layout: Layout) -> Self {
        Self { bytes: layout.to_bytes().into(), layout: Arc::new(layout) }
    }
}
