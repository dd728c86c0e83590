//! Decides where the bytes of a response come from, and makes sure that they stay available.

use std::{ops::Range, sync::Arc};

use tokio::sync::Semaphore;

use crate::{
    blocks::{HeldBlocks, PieceStore},
    content::{NamedContent, piece_at},
    fetch::{SharedFetch, SharedFetches},
    limits::DROPPED_BODY_BYTES_MIN,
    node::UpstreamBody,
    pace::LinkPace,
    spares::{ReaderGroups, SpareFetches},
    upstream::UpstreamNodes,
    warming::WarmedChunks,
};

/// The places that bytes can come from.
pub(crate) struct ReaderSources {
    pub(crate) blocks: PieceStore,
    pub(crate) fetches: SharedFetches,
    pub(crate) pace: Arc<LinkPace>,
    pub(crate) groups: ReaderGroups,
    /// A permit lets a reader have long runs.
    pub(crate) long_readers: Arc<Semaphore>,
    pub(crate) warming: WarmedChunks,
    pub(crate) upstream: UpstreamNodes,
}

/// Bytes to read, and all that keeps them available.
pub(crate) struct PlannedRead {
    pub(crate) content: NamedContent,
    pub(crate) range: Range<u64>,
    /// The fetches of the bytes that are not cached, in their order.
    pub(crate) fetches: Vec<Arc<SharedFetch>>,
    /// `None` for a reader in a group.
    pub(crate) held: Option<HeldBlocks>,
    pub(crate) spares: Arc<SpareFetches>,
}

impl ReaderSources {
    /// A plan that needs no response of its own: every piece of `range` is cached or about to
    /// arrive, and will stay.
    pub(crate) fn plan(&self, content: NamedContent, range: Range<u64>) -> Option<PlannedRead> {
        let held = Some(self.blocks.hold(content, &range)?);
        let fetches = self.find_fetches(content, &range, None)?;
        Some(PlannedRead { content, range, fetches, held, spares: Arc::default() })
    }

    /// A plan for a response that carries `range`, and whether it does without reading `body`. The
    /// bytes may be here although the request did not say so: in front of a store without content
    /// IDs, after a restart, or under another name.
    pub(crate) fn plan_response(
        &self,
        content: NamedContent,
        range: Range<u64>,
        body: UpstreamBody,
    ) -> (PlannedRead, bool) {
        let is_long = range.end - range.start > DROPPED_BODY_BYTES_MIN;
        if is_long && let Some(read) = self.plan(content, range.clone()) {
            return (read, true);
        }
        let group = self.groups.find(content, &range);
        let held = if group.is_none() { self.blocks.hold(content, &range) } else { None };
        let spares = match group {
            Some(spares) => spares,
            None if held.is_some() => Arc::default(),
            None => self.groups.start(content, range.clone()),
        };
        let group = spares.group.as_ref();
        let own =
            SharedFetch::new(content, range.clone(), range.start, body, self.pace.watch(true));
        let others =
            group.filter(|_| is_long).and_then(|_| self.find_fetches(content, &range, group));
        let is_hit = others.is_some();
        let fetches = if let Some(others) = others {
            spares.add(own);
            others
        } else {
            self.fetches.share(&own, group);
            vec![own]
        };
        (PlannedRead { content, range, fetches, held, spares }, is_hit)
    }

    /// The fetches that bring the missing pieces of `range`; `None` if a piece has none.
    fn find_fetches(
        &self,
        content: NamedContent,
        range: &Range<u64>,
        group: Option<&Range<u64>>,
    ) -> Option<Vec<Arc<SharedFetch>>> {
        let mut fetches = Vec::new();
        let mut offset = range.start;
        while offset < range.end {
            let piece = piece_at(offset, range);
            offset = piece.end;
            if self.blocks.may_have(content, &piece) {
                continue;
            }
            match self.fetches.find(content, &piece, group) {
                Some(fetch) => {
                    offset = fetch.end();
                    fetches.push(fetch);
                }
                // A fetch may have completed the piece between the two lookups.
                None if self.blocks.may_have(content, &piece) => {}
                None => return None,
            }
        }
        Some(fetches)
    }
}
