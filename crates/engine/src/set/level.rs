//! The cluster level: one register of the registry, which holds the level as a single byte.
//!
//! A cluster without that register is at the first level. Because the level only rises, a cached
//! value that is high enough needs no check.

use bytes::Bytes;
use holdfast_register::Candidate;
use holdfast_types::{ClusterLevel, RegisterKey};

use crate::error::StoreError;

use super::{
    draft::{Draft, DraftDecision},
    sets::Sets,
};

const DOCUMENT: &str = "level";

impl Sets {
    /// The highest level that this engine has seen. It may lag behind the stored one.
    pub(crate) fn level(&self) -> ClusterLevel {
        self.seams.level.get()
    }

    /// Fails unless the cluster has reached `level`. Only a failure costs a read.
    pub(crate) async fn require_level(
        &self,
        level: ClusterLevel,
        feature: &'static str,
    ) -> Result<(), StoreError> {
        if self.level() >= level {
            return Ok(());
        }
        match self.read_level().await? {
            current if current >= level => Ok(()),
            current => Err(StoreError::LevelTooLow { feature, needed: level, current }),
        }
    }

    /// Reads the stored level from a quorum.
    pub(crate) async fn read_level(&self) -> Result<ClusterLevel, StoreError> {
        let key = RegisterKey::document(DOCUMENT);
        let found = self.read_registry(&key).await?;
        self.seams.level.raise(level_of(found.as_ref()));
        Ok(self.level())
    }

    /// Stores `level`, unless the stored one is at least as high.
    pub(crate) async fn store_level(&self, level: ClusterLevel) -> Result<(), StoreError> {
        let draft = Draft::record(self.draw_operation(), Bytes::from(vec![level.0]));
        let decide = |current: Option<&Candidate>| match level_of(current) >= level {
            true => Ok(DraftDecision::Keep(())),
            false => Ok(DraftDecision::Write(draft.clone(), ())),
        };
        let key = RegisterKey::document(DOCUMENT);
        self.update_registry(&key, decide).await?;
        self.seams.level.raise(level);
        Ok(())
    }
}

fn level_of(register: Option<&Candidate>) -> ClusterLevel {
    let byte = register.and_then(|found| found.entry.metadata.first());
    byte.map_or(ClusterLevel::FIRST, |byte| ClusterLevel(*byte))
}
