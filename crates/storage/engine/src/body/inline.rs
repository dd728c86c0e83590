//! Reads an *inline* body, whose shards are stored in the drives' logs and are included in their
//! replies to a read.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::{DriveReply, InlineShard};
use holdfast_engine_api::StoreError;
use holdfast_erasure::{decode_stripe, open_block};
use holdfast_register::{Candidate, Held, HolderMask};

use crate::drives::{
    SetDrives,
    corruption_reports::UnreadableShard,
    describe,
    health::{ReplyKind, Wait},
    messages::{Calls, ShardResults},
    preference,
    read_query::{ReadQuery, check_scope},
};

use super::{is_inline_geometry, stripes::trim};

/// Responses up to this size are copied into one buffer. That is cheap, and frees the network
/// frames of their shards, which a slow client would otherwise keep in memory.
const JOINED_BYTES_MAX: u64 = 128 << 10;

/// The read of an inline body, which has one stripe.
pub(crate) struct InlineBody<'a> {
    drives: &'a Arc<SetDrives>,
    query: &'a ReadQuery,
    candidate: &'a Candidate,
    payloads: Vec<Option<Bytes>>,
    /// The shards that were received, whether or not they passed verification.
    heard: HolderMask,
    failures: Vec<(usize, String)>,
}

impl<'a> InlineBody<'a> {
    /// The body of the `candidate` that `query` found.
    pub(crate) fn new(
        drives: &'a Arc<SetDrives>,
        query: &'a ReadQuery,
        candidate: &'a Candidate,
    ) -> Self {
        assert!(
            is_inline_geometry(&candidate.entry.geometry),
            "only an inline body is decoded here"
        );
        Self {
            drives,
            query,
            candidate,
            payloads: vec![None; usize::from(drives.n())],
            heard: HolderMask::default(),
            failures: Vec::new(),
        }
    }

    /// Returns `range` of the body. `came` has the shards from the replies to the query. If they
    /// are too few, other drives are queried. If those are late, further drives are queried in
    /// their place.
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] when fewer than k shards can be read. Also fails if a drive
    /// refuses the query's bucket stamp or set epoch, or if decoding fails.
    pub(crate) async fn read(
        mut self,
        came: Vec<InlineShard>,
        range: Range<u64>,
    ) -> Result<Vec<Bytes>, StoreError> {
        let k = usize::from(self.candidate.entry.geometry.data_shards);
        let some_came = !came.is_empty();
        self.take(came);
        // If the replies included shards, a holder that sent none probably cannot read its shard.
        let silent = self.candidate.shards.iter().filter(|shard| !self.heard.has(*shard));
        silent.filter(|_| some_came).for_each(|shard| self.suspect(shard));
        if self.payloads.iter().flatten().count() < k {
            Box::pin(self.fetch_missing(k)).await?;
        }
        let failed = |e| StoreError::Internal { message: format!("decode body failed: {e}") };
        let pieces = decode_stripe(&self.candidate.entry.geometry, 0, &self.payloads);
        let pieces = trim(pieces.map_err(failed)?, 0, &range);
        if pieces.len() > 1 && range.end - range.start <= JOINED_BYTES_MAX {
            return Ok(vec![pieces.concat().into()]);
        }
        Ok(pieces)
    }

    /// Queries further drives until `k` shards have arrived. The drives are chosen from as few
    /// nodes as possible, even if they have parity shards, because decoding a small body costs less
    /// than another message.
    async fn fetch_missing(&mut self, k: usize) -> Result<(), StoreError> {
        let mut others = preference::for_key(self.drives, &self.query.route);
        let all = HolderMask::full(self.drives.n());
        others.extend(others.iter().copied().fold(all, HolderMask::without).iter());
        others.retain(|shard| !self.heard.has(*shard));
        let mut others = others.into_iter();
        let mut calls = Calls::default();
        // The number of drives that were queried and are not late yet.
        let mut awaited = 0;
        loop {
            let have = self.payloads.iter().flatten().count();
            if have >= k {
                return Ok(());
            }
            let next = others.by_ref().take((k - have).saturating_sub(awaited));
            awaited += self.ask(next, &mut calls);
            let heard = match others.len() {
                0 => calls.next().await,
                _ => calls.next_within(self.drives.deadline(Wait::Spare(ReplyKind::Look))).await,
            };
            match heard {
                Some((_, results)) => {
                    awaited = awaited.saturating_sub(results.len());
                    self.hear(results)?;
                }
                None if others.len() == 0 => {
                    return Err(self.drives.below_quorum(k as u8, have as u8, &self.failures));
                }
                // Query other drives instead of the late ones, and use the shards that arrive
                // first.
                None => awaited = 0,
            }
        }
    }

    /// Requests `shards` from their drives, and returns the number of requests.
    fn ask(&self, shards: impl Iterator<Item = u8>, calls: &mut Calls) -> usize {
        let version = Some(self.candidate.version);
        let asking = ReadQuery { version, inline: true, ..self.query.clone() };
        let requests: Vec<_> = shards.map(|shard| (shard, asking.request(self.drives))).collect();
        let count = requests.len();
        self.drives.send(&self.query.route, 0, requests, calls);
        count
    }

    fn hear(&mut self, results: ShardResults) -> Result<(), StoreError> {
        for (shard, result) in results {
            let slot = self.query.route.slot_of(shard);
            match result {
                Ok(DriveReply::View { view, inline }) => {
                    let operation = self.candidate.entry.operation;
                    if !inline.iter().any(|held| held.operation == operation) {
                        let register = view.registers.get(&self.candidate.version);
                        let held = register.and_then(|it| it.of_operation(operation));
                        if held.is_some_and(Held::is_whole) {
                            // The drive claims to hold the shard, but did not send it.
                            self.suspect(shard);
                        } else if held.is_none() && view.counts {
                            let key = &self.query.route.key;
                            self.drives.missed_entries.note(key, self.candidate.version);
                        }
                        self.failures.push((slot, "does not hold the shard".to_owned()));
                    }
                    self.take(inline);
                }
                Ok(_) => self.failures.push((slot, "unexpected reply".to_owned())),
                Err(error) => {
                    check_scope(&error)?;
                    self.failures.push((slot, describe(&error)));
                }
            }
        }
        Ok(())
    }

    /// Keeps the shards that pass verification (INV-BLOCK-1), and reports the others to their
    /// drives.
    fn take(&mut self, shards: Vec<InlineShard>) {
        let operation = self.candidate.entry.operation;
        let drives = self.drives;
        let route = &self.query.route;
        let known = |shard: &InlineShard| shard.shard.0 < drives.n();
        for mut held in shards.into_iter().filter(|s| s.operation == operation && known(s)) {
            self.heard = self.heard.with(held.shard.0);
            let salt = drives.salt(route, operation, held.shard.0);
            match open_block(&salt, 0, &held.bytes) {
                Ok(payload) => {
                    let len = payload.len();
                    held.bytes.truncate(len);
                    self.payloads[held.shard.get()] = Some(held.bytes);
                }
                Err(error) => {
                    let slot = route.slot_of(held.shard.0);
                    tracing::warn!(
                        set = %drives.index, drive = %drives.address(slot), %error,
                        "an inline shard is corrupt"
                    );
                    self.failures.push((slot, error.to_string()));
                    self.suspect(held.shard.0);
                }
            }
        }
    }

    fn suspect(&self, shard: u8) {
        let (version, operation) = (self.candidate.version, self.candidate.entry.operation);
        let suspected = UnreadableShard { version, operation, shard };
        suspected.report(self.drives, self.query.scope, &self.query.route);
    }
}
