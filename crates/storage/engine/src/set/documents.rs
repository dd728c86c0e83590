//! Two documents of the registry: the layout, which decides the cluster's pools and maps, and the
//! cluster level, which is stored as a single byte.
//!
//! Because the level only rises, a cached value that is high enough does not have to be read again.

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_placement::Layout;
use holdfast_register::Candidate;
use holdfast_types::{ClusterLevel, EntryKind, RegisterKey, limits};

use super::{
    draft::{Draft, DraftDecision},
    sets::Sets,
};

const LEVEL_DOCUMENT: &str = "level";

const LAYOUT_DOCUMENT: &str = "layout";

/// Computes the next layout from the newest one. It may be called several times.
pub type LayoutChange<'a> = dyn Fn(&Layout) -> Result<Layout, StoreError> + Sync + 'a;

impl Sets {
    /// The highest level that this engine has seen. It may lag behind the stored one.
    pub(crate) fn level(&self) -> ClusterLevel {
        self.seams.level.get()
    }

    /// Fails unless the cluster has reached `level`. Reads only if the cached level is too low.
    pub(crate) async fn require_level(
        &self,
        level: ClusterLevel,
        feature: &'static str,
    ) -> Result<(), StoreError> {
        if self.level() < level {
            self.read_level().await?;
        }
        match self.level() {
            current if current >= level => Ok(()),
            current => Err(StoreError::LevelTooLow { feature, needed: level, current }),
        }
    }

    /// Reads the stored level from a quorum.
    pub(crate) async fn read_level(&self) -> Result<ClusterLevel, StoreError> {
        let key = RegisterKey::document(LEVEL_DOCUMENT);
        let found = self.read_registry(&key).await?;
        let stored = level_of(found.as_ref());
        self.seams.level.raise(stored);
        Ok(stored)
    }

    /// Stores `level`, unless the stored one is at least as high.
    pub(crate) async fn store_level(&self, level: ClusterLevel) -> Result<(), StoreError> {
        let draft = Draft::record(self.draw_operation(), Bytes::from(vec![level.0]));
        let decide = |current: Option<&Candidate>| match level_of(current) >= level {
            true => Ok(DraftDecision::Keep(())),
            false => Ok(DraftDecision::Write(draft.clone(), ())),
        };
        let key = RegisterKey::document(LEVEL_DOCUMENT);
        self.update_registry(&key, decide).await?;
        self.seams.level.raise(level);
        Ok(())
    }

    /// The newest known layout, with every set's newest membership.
    pub(crate) fn current_layout(&self) -> Layout {
        let mut layout = self.layout().clone();
        for set in self.every() {
            layout.absorb(&set.drives.members.now().set);
        }
        layout
    }

    /// Reads the stored layout from a quorum, and adopts it.
    pub(crate) async fn read_layout(&self) -> Result<&Layout, StoreError> {
        let found = self.read_registry(&RegisterKey::document(LAYOUT_DOCUMENT)).await?;
        if let Some(stored) = layout_of(found.as_ref())? {
            self.adopt(&stored);
        }
        Ok(self.layout())
    }

    /// Applies `change` to the newest layout, and stores and adopts the result.
    pub(crate) async fn change_layout(
        &self,
        change: &LayoutChange<'_>,
    ) -> Result<Layout, StoreError> {
        let decide = |current: Option<&Candidate>| {
            let stored = layout_of(current)?;
            let known = self.current_layout();
            let newest = match &stored {
                Some(stored) => stored.clone().merged(&known),
                None => known,
            };
            let next = change(&newest)?;
            assert!(next.generation >= newest.generation, "a layout's generation never decreases");
            if stored.as_ref() == Some(&next) {
                return Ok(DraftDecision::Keep(next));
            }
            let bytes = next.to_bytes();
            if bytes.len() > limits::PLAIN_METADATA_BYTES_MAX {
                return Err(too_large(bytes.len()));
            }
            Ok(DraftDecision::Write(Draft::record(self.draw_operation(), bytes.into()), next))
        };
        let next = self.update_registry(&RegisterKey::document(LAYOUT_DOCUMENT), decide).await?;
        self.adopt(&next);
        Ok(next)
    }
}

fn level_of(register: Option<&Candidate>) -> ClusterLevel {
    let byte = register.and_then(|found| found.entry.metadata.first());
    byte.copied().map(ClusterLevel).unwrap_or_default()
}

fn layout_of(register: Option<&Candidate>) -> Result<Option<Layout>, StoreError> {
    let live = register.filter(|found| found.entry.kind == EntryKind::Put);
    live.map(|found| Layout::from_bytes(&found.entry.metadata)).transpose().map_err(|error| {
        StoreError::Internal { message: format!("cannot read the stored layout: {error}") }
    })
}

fn too_large(bytes: usize) -> StoreError {
    let message = format!(
        "the layout would take {bytes} bytes, but the limit is {}; use fewer drives or shorter \
         paths",
        limits::PLAIN_METADATA_BYTES_MAX
    );
    StoreError::InvalidArgument { message }
}
