//! What a cluster has achieved in one term. It is apart from the role because it changes often.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine::StoreError;
use holdfast_types::OperationId;
use serde::{Deserialize, Serialize};

use crate::operations::Admin;

pub(crate) const DOCUMENT: &str = "site-progress";

/// Further notes are only logged.
const NOTES_MAX: usize = 500;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SiteProgress {
    term: u64,
    pub(super) recovery_point_micros: Option<u64>,
    /// At the standby: the primary's revision of each document that has arrived.
    pub(super) documents: BTreeMap<String, OperationId>,
    /// Why the worker's last round failed.
    pub(super) problem: String,
    pub(super) notes: BTreeSet<String>,
    pub(super) rescue_bucket: String,
}

pub(super) async fn read(admin: &Admin, term: u64) -> Result<SiteProgress, StoreError> {
    let stored = admin.site_progress.read().await?;
    Ok(if stored.term == term { SiteProgress::clone(&stored) } else { SiteProgress::default() })
}

/// Applies `edit`, unless a later term has begun.
pub(super) async fn update(
    admin: &Admin,
    term: u64,
    edit: &(dyn Fn(&mut SiteProgress) + Send + Sync),
) -> Result<(), StoreError> {
    let edit_term = |progress: &mut SiteProgress| {
        if progress.term < term {
            *progress = SiteProgress { term, ..SiteProgress::default() };
        }
        if progress.term == term {
            edit(progress);
        }
    };
    Box::pin(admin.site_progress.change(&edit_term)).await.map(drop)
}

/// Logs notes for the operator, and keeps them for `adminctl site status`.
pub(super) async fn add_notes(
    admin: &Admin,
    term: u64,
    mut notes: Vec<String>,
) -> Result<(), StoreError> {
    if notes.is_empty() {
        return Ok(());
    }
    let known = read(admin, term).await?.notes;
    notes.retain(|note| !known.contains(note));
    for note in &notes {
        tracing::warn!("site: {note}");
    }
    let add = |progress: &mut SiteProgress| {
        for note in &notes {
            let is_full = progress.notes.len() >= NOTES_MAX;
            let note = if is_full { "more notes are in the nodes' logs" } else { note };
            progress.notes.insert(note.to_owned());
        }
    };
    update(admin, term, &add).await
}
