//! The recovery point, problem and notes of a site in one *term*, the period in which one site is
//! the primary. They are stored apart from the role, because they change often.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    documents::{DocumentFormat, JsonDocument},
};
use holdfast_services::site::SiteState;
use holdfast_types::{
    OperationId,
    limits::CLOCK_SKEW_MICROS_MAX,
    seam::Clock,
    view::{ClusterRole, SiteView},
};
use serde::{Deserialize, Serialize};

use super::history::SiteHistory;

pub(crate) const DOCUMENT: DocumentFormat<SiteProgress> = DocumentFormat::json("site-progress");

/// Once this many notes are stored, further notes are only logged, and one last note says so.
const NOTES_MAX: usize = 500;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SiteProgress {
    term: u64,
    pub(super) recovery_point_micros: Option<u64>,
    /// A version that the standby lacks in spite of the recovery point.
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<String>,
    /// At the standby: for each document that has arrived, the ID of its last change at the
    /// primary.
    pub(super) documents: BTreeMap<String, OperationId>,
    /// Why the worker's last round failed.
    pub(super) problem: String,
    pub(super) notes: BTreeSet<String>,
    pub(super) rescue_bucket: String,
}

impl SiteProgress {
    /// Returns a note for the operator if the recovery point has passed versions that did not
    /// arrive.
    pub(super) fn left_out_note(&self) -> Option<String> {
        self.left_out.as_ref().map(|version| {
            format!(
                "the recovery point leaves out unblocked versions that could not be sent, such as \
                 {version}"
            )
        })
    }
}

pub(super) struct ProgressDocument {
    document: JsonDocument<SiteProgress>,
    clock: Arc<dyn Clock>,
}

impl ProgressDocument {
    pub(super) fn new(store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>) -> Self {
        Self { document: JsonDocument::new(DOCUMENT, store, clock.clone()), clock }
    }

    /// The site's status for operators. `destinations` names this site's mirrors and bucket
    /// destinations.
    pub(super) async fn view(
        &self,
        state: &SiteState,
        history: &SiteHistory,
        destinations: &[String],
    ) -> Result<SiteView, StoreError> {
        let mut progress = match state.role {
            ClusterRole::None => SiteProgress::default(),
            _ => self.read(state.term).await?,
        };
        let left_out = progress.left_out_note();
        progress.notes.extend(health_check_note(state).into_iter().chain(left_out));
        let has_gaps = state.needs_resync
            || history.loss.is_some()
            || (state.role.sends() && history.peer.loss.is_some());
        let latest = self.clock.wall_micros() + CLOCK_SKEW_MICROS_MAX;
        let point = progress.recovery_point_micros.filter(|at| !has_gaps && *at <= latest);
        let is_comparing = state.switch_job.is_some();
        let theirs = history.peer.destinations.as_slice();
        let (running, stopped) = if state.role.accepts_changes() && !is_comparing {
            (destinations, theirs)
        } else {
            (theirs, destinations)
        };
        let stopped = stopped.iter().filter(|it| !running.contains(it));
        Ok(SiteView {
            role: state.role,
            term: state.term,
            peer: state.link.endpoints.clone(),
            recovery_point_micros: point,
            lag_seconds: point.map(|at| self.clock.wall_micros().saturating_sub(at) / 1_000_000),
            promoted_from_micros: state.promoted_from_micros,
            problem: progress.problem,
            notes: progress.notes.into_iter().collect(),
            rescue_bucket: progress.rescue_bucket,
            is_comparing,
            stopped_destinations: stopped.cloned().collect(),
        })
    }

    pub(super) async fn read(&self, term: u64) -> Result<SiteProgress, StoreError> {
        let stored = self.document.read().await?;
        Ok(if stored.term == term { SiteProgress::clone(&stored) } else { SiteProgress::default() })
    }

    /// Applies `edit`, unless a later term has begun.
    pub(super) async fn update(
        &self,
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
        Box::pin(self.document.change(&edit_term)).await.map(drop)
    }

    /// Stores a recovery point, and a version that it leaves out.
    pub(super) async fn store_point(
        &self,
        term: u64,
        point: Option<u64>,
        left_out: Option<String>,
    ) -> Result<(), StoreError> {
        let store = |progress: &mut SiteProgress| {
            progress.recovery_point_micros = point;
            progress.left_out.clone_from(&left_out);
        };
        self.update(term, &store).await
    }

    /// Logs notes for the operator, and keeps them for `adminctl site status`.
    pub(super) async fn add_notes(
        &self,
        term: u64,
        mut notes: Vec<String>,
    ) -> Result<(), StoreError> {
        if notes.is_empty() {
            return Ok(());
        }
        let known = self.read(term).await?.notes;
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
        self.update(term, &add).await
    }
}

/// Returns a note for the operator if the health check might send clients to both sites or to
/// neither (INV-SITE-9).
fn health_check_note(state: &SiteState) -> Option<String> {
    let note = if state.left_unpromoted {
        "this cluster was not the primary when it left its pair, so it fails /_health/primary; to \
         send clients here, stop the other site and run `adminctl site promote --force`"
    } else if state.is_unconfirmed {
        "the other site has not confirmed the promotion; if it is running, it may still accept \
         writes and pass /_health/primary, so keep clients away from it"
    } else {
        return state.former.endpoints.first().map(|url| {
            format!(
                "this cluster passes /_health/primary, and is no longer linked with the site at \
                 {url}, which may pass it too; keep only one of them in a load balancer"
            )
        });
    };
    Some(note.to_owned())
}
