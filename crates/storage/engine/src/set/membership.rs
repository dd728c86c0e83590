//! Changes of a set's membership (`docs/internals/protocol/healing.md`, INV-MEMBER-1).
//!
//! To *issue* a membership is to have the drives adopt its epoch, after which they refuse requests
//! with an older one. A new drive joins in five steps:
//!
//! | Step | Action | After a crash |
//! |---|---|---|
//! | 1 decide | The set's register goes from epoch e to e + 1. | It is decided again. |
//! | 2 issue | min(W, n - 1) others adopt e + 1 and report floors. | Any node issues it again. |
//! | 3 begin | The new drive gets its floor and accepts writes. | Steps 2 and 3 are repeated. |
//! | 4 rebuild | `repair::rebuild` fills the drive. | Restored shards are kept. |
//! | 5 count | The drive counts, then the register goes to e + 2. | Its node repeats the step. |
//!
//! If step 5 is decided but not issued, the other nodes read it from the register.
//!
//! The register cannot be written with fewer than W counting drives, which happens if n <= 2 or
//! after [`Membership::recover_set`]. A membership is then decided once all counting drives have
//! adopted it.

use std::sync::Arc;

use holdfast_drive_api::{
    Begin, DriveReply, DriveRequest, Issue, Issued, MemberReply, MemberRequest, Standing,
};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_placement::{Layout, SetLayout};
use holdfast_register::Candidate;
use holdfast_types::{
    BucketStamp, DriveId, EntryKind, NodeIndex, OperationId, Quorum, SetEpoch, SetIndex, VersionId,
};

use crate::drives::{SetDrives, describe, members::DriveLocations, messages::outdated};

use super::{
    Set,
    backup_gate::FIRST_BACKUP_EPOCH,
    draft::{Draft, DraftDecision},
    lacking,
    sets::Sets,
};

/// The state of the data on a drive that is to be replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplacedDriveData {
    /// The drive is assumed to serve its data. [`Membership::check_replaceable`] queries it.
    Served,
    /// The drive does not open because of unreadable sectors, but may have shards that others lack.
    Unread,
    /// The drive's data does not count, because the drive is gone or amnesic.
    Lost,
}

impl ReplacedDriveData {
    /// The membership after `slot` is assigned to `fresh`.
    fn replace(
        self,
        known: &SetLayout,
        slot: usize,
        fresh: DriveId,
    ) -> Result<SetLayout, StoreError> {
        let next = match self {
            Self::Lost => known.with_lost_replaced(slot, fresh),
            Self::Served | Self::Unread => known.with_replaced(slot, fresh),
        };
        next.map_err(|error| StoreError::InvalidArgument { message: error.to_string() })
    }
}

/// Reports and changes the memberships of all sets.
pub struct Membership {
    pub(crate) sets: Arc<Sets>,
}

/// A drive's own report of its state in its set.
pub(crate) struct DriveStanding {
    pub(crate) slot: usize,
    pub(crate) epoch: SetEpoch,
    pub(crate) standing: Standing,
    /// The number of corrupt ranges of registers that are not refilled yet.
    pub(crate) unfilled: u32,
}

/// Computes the next membership from the newest one.
type MembershipChange<'a> = &'a (dyn Fn(&SetLayout) -> Result<SetLayout, StoreError> + Sync);

/// The membership changes of one set.
pub(crate) struct SetMembership<'a>(pub(crate) &'a Set);

impl SetMembership<'_> {
    fn drives(&self) -> &Arc<SetDrives> {
        &self.0.drives
    }

    /// Decides a change and issues it. Returns the new membership and the drives' merged reports.
    async fn change(
        &self,
        change: MembershipChange<'_>,
    ) -> Result<(SetLayout, Issued), StoreError> {
        self.change_beside(change, None).await
    }

    /// Returns a membership with an epoch above `older`, once enough drives other than `slot` have
    /// adopted it. A new epoch is decided unless this process already knows such a membership.
    pub(crate) async fn renew(
        &self,
        older: SetEpoch,
        slot: usize,
    ) -> Result<SetLayout, StoreError> {
        let known = self.drives().members.now();
        if known.set.epoch > older && known.epoch == known.set.epoch {
            self.issue(&known.set, Some(slot)).await?;
            return Ok(known.set.clone());
        }
        let change = |known: &SetLayout| Ok(known.renewed());
        Ok(self.change_beside(&change, Some(slot)).await?.0)
    }

    /// Raises the set's epoch for a backup. No write under an earlier epoch can be chosen
    /// afterwards.
    pub(crate) async fn raise_backup_epoch(&self) -> Result<(), StoreError> {
        let renewed = |known: &SetLayout| {
            let next = known.renewed();
            Ok(SetLayout { epoch: next.epoch.max(FIRST_BACKUP_EPOCH), ..next })
        };
        self.change(&renewed).await.map(drop)
    }

    /// Raises the set's epoch for `adminctl drive accept`. If the set's register cannot be written
    /// because it is in a lost key range, the new membership is decided by the drives adopting it.
    pub(crate) async fn renew_after_loss(
        &self,
        has_lost_ranges: bool,
    ) -> Result<SetLayout, StoreError> {
        // Also exceed the highest epoch that was seen, because a drive may have adopted an epoch
        // whose membership is lost.
        let renewed = |known: &SetLayout| known.after_loss(self.drives().members.epoch());
        match self.change(&|known| Ok(renewed(known))).await {
            Err(StoreError::BelowQuorum { .. }) if has_lost_ranges => {
                let next = renewed(&self.0.membership()).stored_at(self.drives().level.get());
                self.issue(&next, None).await?;
                self.drives().learn_membership(&next).await;
                Ok(next)
            }
            changed => Ok(changed?.0),
        }
    }

    async fn change_beside(
        &self,
        change: MembershipChange<'_>,
        beside: Option<usize>,
    ) -> Result<(SetLayout, Issued), StoreError> {
        let drives = self.drives();
        let change: MembershipChange<'_> = &|known: &SetLayout| {
            let next = change(known)?;
            // An epoch has one membership, so only a new epoch can get a newer form.
            Ok(if next.epoch > known.epoch { next.stored_at(drives.level.get()) } else { next })
        };
        // Writing the register needs W counting drives. With fewer, the new membership is decided
        // once all of them have adopted it.
        drives.fetch_membership().await;
        let membership = self.0.membership();
        let (known, proposed) = (membership.epoch, change(&membership)?);
        let decides = usize::from(drives.quorum.write()) <= proposed.counting();
        let next = if decides { self.decide(change).await? } else { proposed };
        debug_assert!(next.epoch >= known, "a set's epoch never decreases");
        if decides {
            drives.learn_membership(&next).await;
        }
        let gathered = self.issue(&next, beside).await?;
        if !decides {
            // Use the membership only after all counting drives have adopted it, because another
            // node may have issued a different one first.
            drives.learn_membership(&next).await;
            // The register catches up when it is writable again. Until then, nodes get the
            // membership from the drives.
            let kept = |known: &SetLayout| Ok(known.clone());
            let _ = self.decide(&kept).await;
        }
        Ok((next, gathered))
    }

    /// Step 1: applies `change` to the set's register with a conditional write.
    async fn decide(&self, change: MembershipChange<'_>) -> Result<SetLayout, StoreError> {
        let decide = |current: Option<&Candidate>| {
            let known = self.newest(current)?;
            let next = change(&known)?;
            let stored = current.and_then(|c| SetLayout::from_bytes(&c.entry.metadata).ok());
            if stored.as_ref() == Some(&next) {
                return Ok(DraftDecision::Keep(next));
            }
            let operation = OperationId::draw(self.drives().random.as_ref());
            let draft = Draft::record(operation, next.to_bytes().into());
            Ok(DraftDecision::Write(draft, next))
        };
        let key = SetLayout::register(self.0.index());
        let decided = self.0.update(BucketStamp::UNFENCED, key, VersionId::NULL, decide).await;
        if matches!(decided, Err(StoreError::InvalidArgument { .. })) {
            // The change may conflict with a membership that was decided but never issued. No drive
            // reports that membership, so read it from the register. The caller would otherwise
            // propose the same change forever.
            self.learn().await;
        }
        decided
    }

    /// Reads the set's register if it may have a membership that was decided but never issued,
    /// because the deciding node stopped. The drives do not report such a membership. If it ends a
    /// rebuild, a node that missed it would never heal the rebuilt drive.
    pub(crate) async fn learn_unissued(&self) {
        let known = self.drives().members.now();
        if known.epoch > known.set.epoch || known.set.rebuilding().next().is_some() {
            self.learn().await;
        }
    }

    /// Reads the newest membership from the set's register.
    async fn learn(&self) {
        let set = self.0;
        let key = SetLayout::register(set.index());
        match set.read(BucketStamp::UNFENCED, &key, Some(VersionId::NULL)).await {
            Ok(found) => match self.newest(found.as_ref()) {
                Ok(newest) => set.drives.learn_membership(&newest).await,
                Err(error) => tracing::error!(%error, "cannot load the set's membership"),
            },
            Err(error) => {
                tracing::debug!(set = %set.index(), %error, "cannot load the set's membership");
            }
        }
    }

    /// The newer of the register's membership and the one that this process knows.
    fn newest(&self, current: Option<&Candidate>) -> Result<SetLayout, StoreError> {
        let known = self.0.membership();
        let Some(candidate) = current.filter(|c| c.entry.kind == EntryKind::Put) else {
            return Ok(known);
        };
        let damaged = |e| StoreError::Internal {
            message: format!("cannot read the membership register: {e}"),
        };
        let stored = SetLayout::from_bytes(&candidate.entry.metadata).map_err(damaged)?;
        Ok(if stored.epoch > known.epoch { stored } else { known })
    }

    /// Step 2: makes the drives adopt `next`. Enough of them must do so to keep coordinators with
    /// an older epoch from reaching a quorum. Drives that are being rebuilt do not count towards
    /// this number, and neither does the drive in slot `beside`, for which the epoch is raised.
    async fn issue(&self, next: &SetLayout, beside: Option<usize>) -> Result<Issued, StoreError> {
        let drives = self.drives();
        assert_eq!(next.drives.len(), usize::from(drives.n()), "a set keeps its width");
        let membership = next.to_bytes().into();
        let issue = Issue { set: drives.index, epoch: next.epoch, membership };
        let (mut gathered, mut have) = (Issued::default(), 0);
        let mut missing = Vec::new();
        for (slot, result) in drives.ask_members(MemberRequest::Issue(issue)).await {
            if let Some(current) = outdated(&result) {
                return Err(StoreError::SetChanged { current });
            }
            match result {
                Ok(DriveReply::Member(MemberReply::Issued(issued))) => {
                    have += u8::from(!next.drives[slot].rebuilding && beside != Some(slot));
                    gathered.absorb(issued);
                }
                Ok(_) => missing.push((slot, "unexpected reply".to_owned())),
                Err(error) => missing.push((slot, describe(&error))),
            }
        }
        // With fewer than W counting drives (n <= 2, or a recovery), all of them are needed.
        let spared = usize::from(beside.is_some_and(|slot| !next.drives[slot].rebuilding));
        let left = (next.counting() - spared) as u8;
        let need = drives.quorum.write().min(drives.n() - 1).min(left);
        if have >= need { Ok(gathered) } else { Err(drives.below_quorum(need, have, &missing)) }
    }
}

impl Membership {
    pub(crate) const fn new(sets: Arc<Sets>) -> Self {
        Self { sets }
    }

    /// The layout with every set's newest membership.
    #[must_use]
    pub fn current_layout(&self) -> Layout {
        self.sets.current_layout()
    }

    /// Describes a set that has fewer drives than a write needs, if there is one. It queries the
    /// drives, because neither a working connection nor the cached health shows that they are open.
    #[dyn_async]
    pub async fn set_below_quorum(&self) -> Option<String> {
        for set in self.sets.all().iter().map(|set| &set.drives) {
            let answers = set.ask_members(MemberRequest::Membership).await;
            for (slot, answer) in &answers {
                set.learn(*slot, answer);
            }
            set.flush_reports().await;
            let have = answers.iter().filter(|(_, answer)| answer.is_ok()).count();
            let need = set.quorum.write();
            if have < usize::from(need) {
                let index = set.index;
                return Some(format!(
                    "set {index} has {have} of the {need} drives that writes need"
                ));
            }
        }
        None
    }

    /// Like [`Self::set_below_quorum`], from the cached health of the drives. It sends no request,
    /// and is a few seconds behind at most.
    #[must_use]
    pub fn known_short_set(&self) -> Option<String> {
        let set = self.sets.all().iter().map(|set| &set.drives).find(|set| !set.is_writable())?;
        let have = set.n() - set.health.down_count();
        let need = set.quorum.write();
        Some(format!("set {} has {have} of the {need} drives that writes need", set.index))
    }

    /// The drives of the active sets that reply to this process now, and report that they serve.
    #[dyn_async]
    pub async fn serving_drives(&self) -> Vec<DriveId> {
        let mut replies = self.sets.ask_every_drive(&DriveRequest::Facts).await;
        replies.retain(|_, reply| matches!(reply, Ok(DriveReply::Facts(it)) if it.state.serves()));
        replies.into_keys().collect()
    }

    /// A receiver that is notified whenever a membership or the layout has changed.
    #[must_use]
    pub fn changes(&self) -> tokio::sync::watch::Receiver<u64> {
        self.sets.changes.subscribe()
    }

    /// Assigns the slot of `gone` to the new drive `fresh`. The caller then formats that drive as
    /// joining, and calls [`Self::admit_drive`]. It is safe to repeat this for a slot whose new
    /// drive never reached step 3 (begin). A drive that is [`ReplacedDriveData::Lost`] may be
    /// replaced while other drives are still being rebuilt (INV-MEMBER-7).
    ///
    /// # Errors
    /// [`StoreError::InvalidArgument`] if `gone` is not a member, or if another drive's rebuild
    /// prevents the replacement. Other errors if the change cannot be decided or issued.
    #[dyn_async]
    pub async fn assign_slot(
        &self,
        set: SetIndex,
        gone: DriveId,
        fresh: DriveId,
        holdings: ReplacedDriveData,
    ) -> Result<SetLayout, StoreError> {
        let change = |known: &SetLayout| {
            if known.slot_of(fresh).is_some() {
                return Ok(known.clone());
            }
            let slot = known.slot_of(gone).ok_or_else(|| StoreError::InvalidArgument {
                message: format!("drive {gone} is no longer a member of set {set}"),
            })?;
            holdings.replace(known, slot, fresh)
        };
        let (membership, _) = SetMembership(self.sets.at(set)?).change(&change).await?;
        assert!(membership.slot_of(fresh).is_some(), "the new drive has the slot");
        self.publish_layout().await;
        Ok(membership)
    }

    #[cfg(test)]
    pub(crate) async fn replace_drive(
        &self,
        set: SetIndex,
        gone: DriveId,
        fresh: DriveId,
    ) -> Result<SetLayout, StoreError> {
        self.assign_slot(set, gone, fresh, ReplacedDriveData::Served).await
    }

    /// Checks that [`Self::assign_slot`] can succeed now, so that the caller does not give up a
    /// drive in vain. A drive that may have shards that others lack is given up only if all other
    /// drives of its set are online and intact.
    ///
    /// # Errors
    /// [`StoreError::InvalidArgument`] if the drive is not a member, if it has the set's only copy
    /// of the data, or if another drive's rebuild prevents the replacement;
    /// [`StoreError::BelowQuorum`] if too few other drives are online and intact.
    #[dyn_async]
    pub async fn check_replaceable(
        &self,
        set: SetIndex,
        gone: DriveId,
        holdings: ReplacedDriveData,
    ) -> Result<(), StoreError> {
        let wrong = |message: String| StoreError::InvalidArgument { message };
        let drives = &self.sets.at(set)?.drives;
        let answers = drives.fetch_membership().await;
        let known = drives.members.now().set.clone();
        let slot = known.slot_of(gone);
        let slot =
            slot.ok_or_else(|| wrong(format!("drive {gone} is no longer a member of set {set}")))?;
        let answers_itself = answers.iter().any(|(at, answer)| *at == slot && answer.is_ok());
        let is_needed = match holdings {
            ReplacedDriveData::Served => answers_itself && !known.drives[slot].rebuilding,
            ReplacedDriveData::Unread => true,
            ReplacedDriveData::Lost => false,
        };
        if is_needed && drives.n() == 1 {
            return Err(wrong(format!(
                "drive {gone} is the only drive of set {set}, so no other copy of its data exists"
            )));
        }
        let next = holdings.replace(&known, slot, gone)?;
        let mut missing = Vec::new();
        for (other, answer) in answers.iter().filter(|(other, _)| *other != slot) {
            let why = match answer {
                Err(error) => describe(error),
                Ok(_) if next.drives[*other].rebuilding => "it is being rebuilt".to_owned(),
                // Check the health too, because a drive whose device hangs still replies to this
                // query from memory.
                Ok(_) if drives.health.is_down(*other) || drives.health.is_stuck(*other) => {
                    "it does not respond in time".to_owned()
                }
                Ok(DriveReply::Member(MemberReply::Membership { unfilled, .. }))
                    if is_needed && *unfilled > 0 =>
                {
                    "its corrupt metadata is being restored".to_owned()
                }
                Ok(_) => continue,
            };
            missing.push((*other, why));
        }
        let have = drives.n() - 1 - missing.len() as u8;
        let need = drives.quorum.write().min(drives.n() - 1).min(next.counting() as u8);
        let need = if is_needed { drives.n() - 1 } else { need };
        if have < need {
            return Err(drives.below_quorum(need, have, &missing));
        }
        if holdings != ReplacedDriveData::Unread {
            return Ok(());
        }
        let (other, why) = match lacking::other_lacking_slot(drives, slot).await {
            Ok(None) => return Ok(()),
            Ok(Some(other)) => {
                (other, "it lacks versions that may exist only on the drive to be replaced")
            }
            Err(other) => (other, "it does not report which versions it lacks"),
        };
        Err(drives.below_quorum(need, have - 1, &[(other, why.to_owned())]))
    }

    /// Checks that every version has enough shards on the counting drives of a set, as far as their
    /// repair records show. An amnesic drive is given up only then (INV-MEMBER-6).
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] if the counting drives may have too few shards of some version.
    #[dyn_async]
    pub async fn check_restorable(&self, set: SetIndex) -> Result<(), StoreError> {
        let drives = &self.sets.at(set)?.drives;
        let mut intact = Vec::new();
        for (slot, reply) in drives.fetch_membership().await {
            if let Ok(DriveReply::Member(reply)) = reply
                && let MemberReply::Membership { standing: Standing::Counting, unfilled: 0, .. } =
                    reply
            {
                intact.push(slot);
            }
        }
        let need = drives.quorum.data();
        let Some(spare) = intact.len().checked_sub(need.into()) else {
            return Err(drives.below_quorum(need, intact.len() as u8, &[]));
        };
        let (slot, why) = match lacking::among(drives, &intact, spare).await {
            Ok(None) => return Ok(()),
            Ok(Some(slot)) => (slot, "it lacks versions that have too few shards"),
            Err(slot) => (slot, "it does not report which versions it lacks"),
        };
        Err(drives.below_quorum(need, need - 1, &[(slot, why.to_owned())]))
    }

    /// Gives up permanently lost drives, when the set has lost more drives than it tolerates. All
    /// other drives adopt a membership in which the slots of `dead` are to be rebuilt. New drives
    /// take those slots as empty directories are found, and their rebuilds list the versions that
    /// have too few shards left.
    ///
    /// # Errors
    /// [`StoreError::InvalidArgument`] if a drive in `dead` is not a member or is online, or
    /// another drive does not reply; [`StoreError::BelowQuorum`] if fewer than R drives would be
    /// left.
    #[dyn_async]
    pub async fn recover_set(
        &self,
        set: SetIndex,
        dead: &[DriveId],
    ) -> Result<SetLayout, StoreError> {
        let wrong = |message: String| StoreError::InvalidArgument { message };
        let handle = self.sets.at(set)?;
        let drives = &handle.drives;
        drives.fetch_membership().await;
        let known = handle.membership();
        let mut gone = Vec::new();
        for drive in dead {
            let slot = known.slot_of(*drive);
            let slot =
                slot.ok_or_else(|| wrong(format!("drive {drive} is not a member of set {set}")))?;
            gone.push((slot, DriveId::draw(self.sets.seams.random.as_ref())));
        }
        let is_dead = |slot: usize| gone.iter().any(|(dead, _)| *dead == slot);
        let mut missing = Vec::new();
        for (slot, result) in drives.ask_members(MemberRequest::Membership).await {
            match result {
                Ok(_) if is_dead(slot) => {
                    let place = drives.address(slot);
                    return Err(wrong(format!(
                        "{place} is online; only lost drives can be declared dead"
                    )));
                }
                Err(error) if !is_dead(slot) => missing.push((slot, describe(&error))),
                _ => {}
            }
        }
        if !missing.is_empty() {
            let drive = |(slot, why): &(usize, String)| {
                format!("{} ({}: {why})", known.drives[*slot].drive, drives.address(*slot))
            };
            return Err(wrong(format!(
                "these drives do not respond either; bring them back or, if they are permanently \
                 lost, add them to --dead: {}",
                missing.iter().map(drive).collect::<Vec<_>>().join(", ")
            )));
        }
        let next = known.with_given_up(&gone);
        let (need, have) = (drives.quorum.read(), next.counting() as u8);
        if have < need {
            return Err(drives.below_quorum(need, have, &missing));
        }
        SetMembership(handle).issue(&next, None).await?;
        drives.learn_membership(&next).await;
        self.publish_layout().await;
        Ok(next)
    }

    /// Steps 2 and 3 for a joining drive: issues the epoch again, and gives the drive its floor.
    ///
    /// # Errors
    /// [`StoreError`] if `drive` is not a member, the set has a newer epoch, too few other drives
    /// reply, or the request to the joining drive fails.
    #[dyn_async]
    pub async fn admit_drive(&self, set: SetIndex, drive: DriveId) -> Result<(), StoreError> {
        let handle = self.sets.at(set)?;
        let drives = &handle.drives;
        let membership = drives.members.now().set.clone();
        let slot = membership.slot_of(drive).ok_or_else(|| StoreError::InvalidArgument {
            message: format!("drive {drive} is not a member of set {set}"),
        })?;
        let collected = SetMembership(handle).issue(&membership, None).await?;
        let (epoch, bytes) = (membership.epoch, membership.to_bytes().into());
        let issue = Issue { set, epoch, membership: bytes };
        let begin = MemberRequest::Begin(Begin { issue, collected });
        let answers = drives.ask_slots(vec![(slot, DriveRequest::Member(begin))]).await;
        match answers.into_iter().next() {
            Some((_, Ok(DriveReply::Done))) => Ok(()),
            Some((_, Err(error))) => Err(drives.below_quorum(1, 0, &[(slot, describe(&error))])),
            _ => Err(StoreError::Internal { message: "begin: unexpected reply".to_owned() }),
        }
    }

    /// Step 5: records in the register that a rebuilt drive counts.
    pub(crate) async fn note_rebuilt(&self, set: &Set, drive: DriveId) -> Result<(), StoreError> {
        let change = |known: &SetLayout| match known.slot_of(drive) {
            Some(slot) if known.drives[slot].rebuilding => Ok(known.with_rebuilt(slot)),
            _ => Ok(known.clone()),
        };
        SetMembership(set).change(&change).await?;
        self.publish_layout().await;
        Ok(())
    }

    /// Writes the memberships to the stored layout, for nodes that have no layout file. After a
    /// failure the next change tries again. That is enough, because the sets' own registers are
    /// authoritative.
    async fn publish_layout(&self) {
        if let Err(error) = self.sets.change_layout(&|newest| Ok(newest.clone())).await {
            tracing::warn!(%error, "cannot write the layout register");
        }
    }

    /// Records the node and path of each drive as its node reports them, and sends requests there
    /// from now on. This needs no new set epoch, because a request to the former node finds no such
    /// drive.
    #[dyn_async]
    pub async fn locate_drives(&self, locations: DriveLocations) {
        let locations = Arc::new(locations);
        for set in self.sets.all() {
            set.drives.locate(&locations).await;
        }
    }

    /// Records a drive's open count, which shows whether the drive has restarted. For a while after
    /// a restart, unconditional writes read the drives' bounds before they pick a ballot.
    pub fn note_open_count(&self, drive: DriveId, count: u64) {
        for set in self.sets.all() {
            if set.drives.members.now().set.slot_of(drive).is_some() {
                set.drives.restarts.note_open_count(drive, count);
            }
        }
    }

    /// The node of each drive, by set index. The sets of joining and retired pools have none.
    #[must_use]
    pub fn nodes_of_sets(&self) -> Vec<Vec<NodeIndex>> {
        let of = |set: &Set| match set.drives.is_active() {
            true => set.drives.members.now().slots.iter().map(|slot| slot.node).collect(),
            false => Vec::new(),
        };
        self.sets.every().iter().map(of).collect()
    }

    /// The quorums of each set, in the order of [`Self::nodes_of_sets`].
    #[must_use]
    pub fn quorums_of_sets(&self) -> Vec<Quorum> {
        self.sets.every().iter().map(|set| set.drives.quorum).collect()
    }

    /// Fetches the newest memberships from the online drives. A starting node does this, because
    /// its files may be outdated.
    #[dyn_async]
    pub async fn hear(&self) {
        self.sets.fetch_memberships().await;
    }

    /// Whether an operator has accepted a loss in any set since the layout `earlier`. If `earlier`
    /// is `None`, every loss counts.
    #[must_use]
    pub fn has_accepted_loss_since(&self, earlier: Option<&Layout>) -> bool {
        let losses = |layout: &Layout| -> u64 { layout.sets().map(SetLayout::losses).sum() };
        losses(&self.current_layout()) > earlier.map_or(0, losses)
    }

    /// Reads the newest memberships from the sets' registers. This finds those that were decided
    /// but have not been issued to any drive.
    #[dyn_async]
    pub async fn learn(&self) {
        for set in self.sets.all() {
            SetMembership(set).learn().await;
        }
    }

    /// The [`DriveStanding`] of each of those drives of `slots` that reply.
    pub(crate) async fn standings(set: &Set, slots: Vec<usize>) -> Vec<DriveStanding> {
        let mut all = Vec::new();
        for slot in slots {
            let ask = DriveRequest::Member(MemberRequest::Membership);
            let answers = set.drives.ask_slots(vec![(slot, ask)]).await;
            let Some((_, Ok(DriveReply::Member(gathered)))) = answers.into_iter().next() else {
                continue;
            };
            if let MemberReply::Membership { epoch, standing, unfilled, .. } = gathered {
                all.push(DriveStanding { slot, epoch, standing, unfilled });
            }
        }
        all
    }
}
