//! Verifies that a set does not need the old files of drives that were replaced in place
//! (INV-MEMBER-10).
//!
//! Indexes and repair records do not show a bad sector that nothing has read yet. Every version
//! that the new drives still lack is therefore read in full.

use std::iter::once;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_drive_api::Gap;
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_placement::SetLayout;
use holdfast_types::{DriveId, SetEpoch, SetIndex};

use crate::{
    body::stored::RegisterLocator,
    repair::{
        compare::{ComparedRegister, IndexMerge},
        stamps::{StampCache, with_register},
        throttle::Throttle,
    },
    set::Set,
};

use super::{Rebuilds, display_name};

impl Rebuilds {
    /// Whether the set knows every key that one of its drives had at `epoch`. Returns false if the
    /// set has only one drive or is not active. Also returns false while `adminctl drive accept`
    /// runs, or if that command has begun in the set since `epoch`.
    #[must_use]
    pub fn knows_keys_since(&self, set: SetIndex, epoch: SetEpoch) -> bool {
        self.membership.sets.at(set).is_ok_and(|set| {
            set.drives.is_active()
                && !self.throttle.is_suspended()
                && set.drives.n() > 1
                && !SetLayout::has_loss_between(epoch, set.drives.members.epoch())
        })
    }

    /// Checks that every version of a set can be read without the drives that `new_drives` have
    /// replaced. The bodies below `position` were read by an earlier call. This call advances
    /// `position` as it reads.
    ///
    /// # Errors
    /// The first version that cannot be read, or the drives that do not list their indexes.
    #[dyn_async]
    pub async fn check_all_readable(
        &self,
        set: SetIndex,
        new_drives: &[DriveId],
        position: &mut Bytes,
    ) -> Result<(), String> {
        let set = self.membership.sets.at(set).map_err(|error| error.to_string())?.for_repair();
        let members = set.membership();
        let check = ReadableCheck {
            slots: new_drives.iter().filter_map(|drive| members.slot_of(*drive)).collect(),
            set,
            throttle: &self.throttle,
            stamps: StampCache::default(),
        };
        // The first pass can take hours. The second finds the shards that were lost meanwhile.
        check.pass(position).await?;
        check.pass(position).await
    }
}

struct ReadableCheck<'a> {
    set: Set,
    /// The slots of the new drives.
    slots: Vec<usize>,
    throttle: &'a Throttle,
    stamps: StampCache,
}

impl ReadableCheck<'_> {
    async fn pass(&self, position: &mut Bytes) -> Result<(), String> {
        if self.slots.is_empty() {
            return Err("the new drives are no longer members of the set".to_owned());
        }
        let mut indexes = IndexMerge::new(&self.set, Gap { first: Bytes::new(), end: None });
        loop {
            let mut page = indexes.next().await;
            let covered = self.slots.iter().try_for_each(|slot| indexes.check(*slot));
            covered.map_err(|error| error.to_string())?;
            let Some(last) = page.last() else { return Ok(()) };
            let end = Bytes::from([&last.key.encode_register(last.version)[..], &[0]].concat());
            page.retain(|compared| !self.is_known_readable(compared, position));
            let reads: Vec<_> = page.iter().map(|compared| self.read(compared)).collect();
            stream::iter(reads).buffered(self.throttle.width()).try_collect::<()>().await?;
            if end > *position {
                *position = end;
            }
        }
    }

    /// Whether enough drives list a shard, and the body was read before or is on a new drive.
    fn is_known_readable(&self, compared: &ComparedRegister, position: &[u8]) -> bool {
        let Some(head) = compared.head() else { return true };
        let whole = compared.whole(head.operation);
        whole.len() >= usize::from(self.set.quorum().data())
            && !compared.has_short_write()
            && (self.slots.iter().any(|slot| whole.contains(slot))
                || compared.key.encode_register(compared.version)[..] < *position)
    }

    async fn read(&self, compared: &ComparedRegister) -> Result<(), String> {
        self.throttle.wait_while_paused().await;
        let ComparedRegister { key, version, .. } = compared;
        let read =
            || with_register(&self.set, &self.stamps, key, *version, |it| self.read_value(it));
        // An overwrite may free the shards while they are read.
        if Box::pin(read()).await.is_ok() {
            return Ok(());
        }
        let outcome = Box::pin(read()).await;
        outcome.map(drop).map_err(|error| format!("cannot read {}: {error}", display_name(key)))
    }

    async fn read_value(&self, register: RegisterLocator) -> Result<Option<()>, StoreError> {
        let found = self.set.read(register.scope, &register.route.key, Some(register.version));
        let Some(value) = found.await? else { return Ok(None) };
        let parts = value.entry.parts.iter().map(|part| register.clone().part(part));
        let bodies: Vec<_> = once(register.clone().own(&value.entry)).chain(parts).collect();
        for body in bodies {
            if body.geometry.has_data() {
                let _permit = self.throttle.admit_body(body.geometry.size).await;
                self.set.bodies.check_readable(&body).await?;
            }
        }
        Ok(Some(()))
    }
}
