//! How two sites notice that one of them has lost data (INV-SITE-6). This module does no I/O.
//!
//! A *switch* is a planned exchange of the two sites' roles. A *resync* compares all objects with
//! the destination, and sends those that it lacks.
//!
//! Each site stores a counter, its *position*, and the highest position that the other site has
//! reported. If a site's position is lower than a position that it reported earlier, the site has
//! gone back in time. The position rises when the other site has seen it, and when a loss is
//! recorded or cleared. It never rises with time, so a restored site cannot catch up just by
//! running.

use holdfast_engine_api::documents::DocumentFormat;
use holdfast_types::sabotage::{Bug, planted};
use serde::{Deserialize, Serialize};

pub(crate) const DOCUMENT: DocumentFormat<SiteHistory> = DocumentFormat::json("site-history");

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum LossCause {
    Restore,
    Drives,
    /// The standby has this bucket, which the primary neither has nor deleted.
    Bucket(String),
}

impl LossCause {
    /// The words that follow the name of the site.
    pub(super) fn description(&self) -> String {
        match self {
            Self::Restore => "went back in time, as after a restore from a snapshot".to_owned(),
            Self::Drives => "has lost objects with its drives".to_owned(),
            Self::Bucket(name) => format!("lacks bucket {name} and has no record of its deletion"),
        }
    }
}

/// A site lacks data that the other one may have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SiteLoss {
    /// The site's position when it noticed the loss.
    pub(super) position: u64,
    pub(super) cause: LossCause,
}

/// What a site tells the other one about itself.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SiteReport {
    pub(super) position: u64,
    /// The receiver's highest position that the sender knows.
    pub(super) seen: u64,
    /// See [`SiteHistory::resynced`].
    pub(super) resynced: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) loss: Option<SiteLoss>,
    /// The sender's mirrors and bucket destinations, in words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) destinations: Vec<String>,
    /// The bucket, key and ID of the sender's unreadable versions. The list is sent only before a
    /// switch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) quarantined: Vec<(String, String, String)>,
    /// What only the sender has, in words. The list is sent only before a switch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) differences: Vec<String>,
    /// Always set. Without it, release 0.5 reports that its primary is outdated.
    pub(super) adopts_revocations: bool,
    /// Whether all the sender's nodes protect the hub's private repositories.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) protects_private: bool,
    /// A version that the standby lacks in spite of the recovery point. It is sent only together
    /// with a recovery point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) left_out: Option<String>,
}

/// What this site stores in order to notice losses. It is kept when the primary changes and after
/// `site remove`, because a site can be restored from a snapshot that is older than either event.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SiteHistory {
    position: u64,
    peer_cluster: String,
    /// The number of data losses that operators had accepted in this cluster at the last
    /// [`Self::refresh`].
    drive_losses: usize,
    pub(super) loss: Option<SiteLoss>,
    /// The other site's newest report.
    pub(super) peer: SiteReport,
    /// The position of the other site's last loss for which this site has started a resync.
    pub(super) resynced: u64,
}

impl SiteHistory {
    /// Records a new peer, or new losses of this cluster's drives. Losses from before a pairing do
    /// not concern the peer.
    pub(super) fn refresh(&mut self, peer_cluster: &str, drive_losses: usize) {
        if self.peer_cluster != peer_cluster {
            let peer_cluster = peer_cluster.to_owned();
            *self = Self { position: self.position, peer_cluster, drive_losses, ..Self::default() };
        } else if drive_losses > self.drive_losses && !planted(Bug::LostSetUnreported) {
            self.drive_losses = drive_losses;
            self.add_loss(if self.went_back() { LossCause::Restore } else { LossCause::Drives });
        }
    }

    /// Makes the next peer count as a new one.
    pub(super) fn forget_peer(&mut self) {
        self.peer_cluster.clear();
    }

    /// Applies a report of the other site, which may be late or repeated.
    pub(super) fn observe(&mut self, report: &SiteReport) {
        if report.seen > self.position {
            self.position = report.seen;
            if !planted(Bug::RestoreUnnoticed) {
                self.add_loss(LossCause::Restore);
            }
        } else if report.seen == self.position {
            self.advance();
        }
        if report.position >= self.peer.position {
            self.peer = SiteReport { seen: 0, ..report.clone() };
        }
    }

    pub(super) fn report(&self, destinations: Vec<String>) -> SiteReport {
        let Self { position, resynced, .. } = *self;
        let loss = self.loss.clone();
        SiteReport {
            position,
            seen: self.peer.position,
            resynced,
            loss,
            destinations,
            adopts_revocations: true,
            ..SiteReport::default()
        }
    }

    pub(super) fn add_loss(&mut self, cause: LossCause) {
        self.advance();
        self.loss = Some(SiteLoss { position: self.position, cause });
    }

    /// Ends a loss, unless it was noticed after `position`.
    pub(super) fn clear_loss(&mut self, position: u64) {
        if self.loss.take_if(|loss| loss.position <= position).is_some() {
            self.advance();
        }
    }

    pub(super) fn went_back(&self) -> bool {
        self.loss.as_ref().is_some_and(|loss| loss.cause == LossCause::Restore)
    }

    const fn advance(&mut self) {
        self.position = self.position.saturating_add(1);
    }
}
