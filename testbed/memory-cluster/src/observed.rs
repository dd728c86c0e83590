//! [`MemoryDrive`]: a real drive in memory, whose requests and replies tests can count and alter.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

use holdfast_drive::{Identity, drive::sim::SimDrive};
use holdfast_drive_api::{
    DriveFacts, DriveReply, DriveRequest, DriveResult, MemberReply, Scan, Standing,
};
use holdfast_types::{ClusterId, DriveId, Parity, seam::Clock};

/// A [`SimDrive`] as a node presents it.
pub struct MemoryDrive {
    drive: SimDrive,
    pub(super) path: String,
    pub(super) parity: Parity,
    /// Whether it ignores the optional fields of requests, and has not counted its objects yet.
    pub ignores_hints: bool,
    /// Whether it ignores only the delimiter of scans.
    pub ignores_delimiter: bool,
    /// Whether it drops Settles, as if their senders had died.
    pub loses_settles: bool,
    /// The space for shards that it reports, if that is limited.
    pub size_bytes: Option<u64>,
    /// Requests of all kinds.
    pub requests: u64,
    /// Accepts that succeeded.
    pub accepts: u64,
    /// Keys and repair records that it has listed, in full or as a digest.
    pub listed: u64,
    /// Pages of its index that it has sent for comparisons with other drives.
    pub index_pages: u64,
    /// Keys that its pages have carried in full.
    pub keys_sent: u64,
    /// Parts that its replies to reads have listed.
    pub parts_sent: usize,
}

impl MemoryDrive {
    pub(super) fn new(
        id: DriveId,
        path: String,
        parity: Parity,
        standing: Standing,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let formatted_at = clock.wall_micros();
        let identity =
            Identity { drive: id, cluster: ClusterId(1), set: None, parity, formatted_at };
        Self {
            drive: SimDrive::new(&identity, standing, clock),
            path,
            parity,
            ignores_hints: false,
            ignores_delimiter: false,
            loses_settles: false,
            size_bytes: None,
            requests: 0,
            accepts: 0,
            listed: 0,
            index_pages: 0,
            keys_sent: 0,
            parts_sent: 0,
        }
    }

    pub(super) fn handle(&mut self, mut request: DriveRequest) -> DriveResult {
        if self.ignores_hints {
            drop_optional_fields(&mut request);
        }
        if let DriveRequest::Scan(scan) = &mut request {
            scan.rollup.take_if(|_| self.ignores_delimiter || self.ignores_hints);
        }
        self.requests += 1;
        let is_settle = matches!(request, DriveRequest::Settle(_) | DriveRequest::SettleBatch(_));
        if self.loses_settles && is_settle {
            return Ok(DriveReply::Done);
        }
        let mut reply = self.drive.call(request.clone())?;
        match (request, &mut reply) {
            (DriveRequest::Accept(_), _) => self.accepts += 1,
            (DriveRequest::Read(_), DriveReply::View { view, .. }) => {
                let entries = view.registers.values().flat_map(|register| &register.entries);
                self.parts_sent += entries.map(|held| held.entry.parts.len()).sum::<usize>();
            }
            (DriveRequest::Scan(scan), _) if scan.digest => {
                // A digest does not say how many keys it covers.
                let in_full = DriveRequest::Scan(Scan { digest: false, ..scan });
                if let DriveReply::Page(page) = self.drive.call(in_full)? {
                    self.listed += page.keys.len() as u64;
                }
            }
            (_, DriveReply::Page(page)) => {
                self.listed += page.keys.len() as u64;
                self.keys_sent += page.keys.len() as u64;
            }
            (_, DriveReply::Pending(items)) => self.listed += items.len() as u64,
            (_, DriveReply::Member(MemberReply::Index(_))) => self.index_pages += 1,
            (_, DriveReply::Facts(facts)) => self.adjust(facts),
            _ => {}
        }
        Ok(reply)
    }

    fn adjust(&self, facts: &mut DriveFacts) {
        facts.path.clone_from(&self.path);
        if let Some(size) = self.size_bytes {
            facts.capacity_bytes = size;
            facts.free_bytes = facts.free_bytes.min(size.saturating_sub(facts.used_bytes));
            facts.device.shared_free_bytes = 0;
            facts.device.volume_free_bytes = None;
            facts.device.log_spare_bytes = None;
        }
        if self.ignores_hints {
            facts.device.footprint = None;
        }
    }
}

fn drop_optional_fields(request: &mut DriveRequest) {
    match request {
        DriveRequest::Scan(scan) => {
            scan.digest = false;
            scan.skip_deleted = false;
            scan.skip_markers = false;
            scan.versions_from = None;
        }
        DriveRequest::Read(read) => read.known = None,
        DriveRequest::Install(install) => install.recheck = None,
        DriveRequest::Usage(_) => *request = DriveRequest::Facts,
        _ => {}
    }
}

impl Deref for MemoryDrive {
    type Target = SimDrive;

    fn deref(&self) -> &SimDrive {
        &self.drive
    }
}

impl DerefMut for MemoryDrive {
    fn deref_mut(&mut self) -> &mut SimDrive {
        &mut self.drive
    }
}
