//! How a set's membership changes (`docs/internals/protocol.md`, INV-MEMBER-1).
//!
//! ```text
//! 1 decide  the set's register goes from epoch e to e + 1        crash: nobody acts on it; decided again
//! 2 issue   min(W, n - 1) others adopt e + 1, and tell floors    crash: issued again, by whoever finds it
//! 3 begin   the new drive gets its floor, and accepts            crash: it is joining, and begins again
//! 4 rebuild (`rebuild`)                                          crash: what is there is there
//! 5 counts  the drive first, then the register, epoch e + 2      crash: its node repeats it
//! ```
//!
//! With fewer than W drives that count (n <= 2, or after [`Membership::recover_set`]) the register cannot be
//! written: those are all there is, and what every one of them adopts is the decision.

use std::sync::Arc;

use holdfast_drive_api::{
    Begin, DriveReply, DriveRequest, Issue, Issued, MemberReply, MemberRequest, Standing,
};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_placement::{Layout, SetLayout};
use holdfast_register::Candidate;
use holdfast_types::{
    BucketStamp, DriveId, EntryKind, NodeIndex, OperationId, SetEpoch, SetIndex, VersionId,
};

use crate::drives::{SetDrives, describe, members::Places, messages::outdated};

use super::{
    Set,
    draft::{Draft, DraftDecision},
    lacking,
    sets::{EPOCHS_PER_LOSS, Sets},
};

/// What a drive that is to be replaced still holds of what its set was promised.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holdings {
    /// It serves what it holds, if it says so itself.
    Served,
    /// It does not open, for its medium does not give everything back.
    Unread,
    /// Nothing that counts: it is gone, or has forgotten a part.
    Lost,
}

impl Holdings {
    /// The membership after `slot` has gone to `fresh`.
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

/// Who is in the sets, and how that changes.
pub struct Membership {
    pub(crate) sets: Arc<Sets>,
}

/// How a drive stands in its set, by its own word.
pub(crate) struct Stands {
    pub(crate) slot: usize,
    pub(crate) epoch: SetEpoch,
    pub(crate) standing: Standing,
    /// Ranges of registers that rot hid and that are not filled.
    pub(crate) unfilled: u32,
}

/// What changes a membership, given the newest.
type MembershipChange<'a> = &'a (dyn Fn(&SetLayout) -> Result<SetLayout, StoreError> + Sync);

/// One set, to change its membership.
pub(crate) struct MembersOf<'a>(pub(crate) &'a Set);

impl MembersOf<'_> {
    fn drives(&self) -> &Arc<SetDrives> {
        &self.0.drives
    }

    /// Changes the membership, and issues the outcome. Answers what the others told.
    async fn change(
        &self,
        change: MembershipChange<'_>,
    ) -> Result<(SetLayout, Issued), StoreError> {
        self.change_beside(change, None).await
    }

    /// The membership under an epoch that is newer than `older`, adopted by enough drives beside `slot`: a new
    /// one is decided unless that was done before.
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

    /// Raises the epoch of a set whose drives were accepted. The set's register may be in a lost
    /// key range, and what the drives adopt is then the decision.
    pub(crate) async fn renew_after_loss(
        &self,
        has_lost_ranges: bool,
    ) -> Result<SetLayout, StoreError> {
        // A drive may have adopted an epoch whose membership is lost.
        let renewed = |known: &SetLayout| {
            let losses = known.epoch.max(self.drives().members.epoch()).0 / EPOCHS_PER_LOSS;
            SetLayout { epoch: SetEpoch((losses + 1) * EPOCHS_PER_LOSS), ..known.clone() }
        };
        match self.change(&|known| Ok(renewed(known))).await {
            Err(StoreError::BelowQuorum { .. }) if has_lost_ranges => {
                let next = renewed(&self.0.membership());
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
        // A register needs W drives that count; with fewer, what all that count adopt is the decision.
        drives.hear_members().await;
        let membership = self.0.membership();
        let (known, proposed) = (membership.epoch, change(&membership)?);
        let decides = usize::from(drives.quorum.write()) <= proposed.counting();
        let next = if decides { self.decide(change).await? } else { proposed };
        debug_assert!(next.epoch >= known, "a set's epoch only rises");
        if decides {
            drives.learn_membership(&next).await;
        }
        let gathered = self.issue(&next, beside).await?;
        if !decides {
            // Not before all have adopted it: another decider may have been quicker.
            drives.learn_membership(&next).await;
            // The register follows when it can be written again; until then what the drives have adopted
            // is what is asked.
            let kept = |known: &SetLayout| Ok(known.clone());
            let _ = self.decide(&kept).await;
        }
        Ok((next, gathered))
    }

    /// Step 1: the register.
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
        self.0.update(BucketStamp::UNFENCED, key, VersionId::NULL, decide).await
    }

    /// The newer of what the register holds and what drives have adopted.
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

    /// Step 2: the drives adopt `next`. Drives that are joining or away do not count; enough others
    /// must, so that no coordinator of an older epoch finds a quorum any more. Nor does the drive of the slot
    /// `beside`, for whose sake it is done.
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
        // With fewer than W left that count (n <= 2, or a recovery) it takes all of them.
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

    /// A set with fewer drives than a write needs. Asks them: a link that is up, or no bad news, does not
    /// say that the drives behind it are open.
    #[dyn_async]
    pub async fn short_set(&self) -> Option<String> {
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

    /// Like [`Self::short_set`], from the cached health of the drives. It sends no request, and is
    /// a few seconds behind at most.
    #[must_use]
    pub fn known_short_set(&self) -> Option<String> {
        let set = self.sets.all().iter().map(|set| &set.drives).find(|set| !set.is_writable())?;
        let have = set.n() - set.health.down_count();
        let need = set.quorum.write();
        Some(format!("set {} has {have} of the {need} drives that writes need", set.index))
    }

    /// The drives of the active sets that respond to this process now, and say that they serve.
    #[dyn_async]
    pub async fn serving_drives(&self) -> Vec<DriveId> {
        let mut replies = self.sets.ask_every_drive(&DriveRequest::Facts).await;
        replies.retain(|_, reply| matches!(reply, Ok(DriveReply::Facts(it)) if it.state.serves()));
        replies.into_keys().collect()
    }

    /// Notified whenever a membership or the layout has changed.
    #[must_use]
    pub fn changes(&self) -> tokio::sync::watch::Receiver<u64> {
        self.sets.changes.subscribe()
    }

    /// Gives the slot of `gone` to a new drive, `fresh`, which is to be formatted as joining and taken in
    /// by [`Self::take_in`] then. Repeating it for a slot whose drive never began is harmless.
    /// A drive that is [`Holdings::Lost`] need not wait for the rebuild of others (INV-MEMBER-7).
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::InvalidArgument`] when another drive of the set is being rebuilt.
    #[dyn_async]
    pub async fn replace_holding(
        &self,
        set: SetIndex,
        gone: DriveId,
        fresh: DriveId,
        holdings: Holdings,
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
        let (membership, _) = MembersOf(self.sets.at(set)?).change(&change).await?;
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
        self.replace_holding(set, gone, fresh, Holdings::Served).await
    }

    /// Whether [`Self::replace_holding`] can be done now, so that nothing is given up for it in
    /// vain. A drive that holds what others may lack is given up only when all others of its set
    /// are there and whole.
    ///
    /// # Errors
    /// [`StoreError::InvalidArgument`] when the drive is the set's only one, or another is being rebuilt;
    /// [`StoreError::BelowQuorum`] naming the drives that are missing.
    #[dyn_async]
    pub async fn check_replaceable(
        &self,
        set: SetIndex,
        gone: DriveId,
        holdings: Holdings,
    ) -> Result<(), StoreError> {
        let wrong = |message: String| StoreError::InvalidArgument { message };
        let drives = &self.sets.at(set)?.drives;
        let answers = drives.hear_members().await;
        let known = drives.members.now().set.clone();
        let slot = known.slot_of(gone);
        let slot =
            slot.ok_or_else(|| wrong(format!("drive {gone} is no longer a member of set {set}")))?;
        let answers_itself = answers.iter().any(|(at, answer)| *at == slot && answer.is_ok());
        let is_needed = match holdings {
            Holdings::Served => answers_itself && !known.drives[slot].rebuilding,
            Holdings::Unread => true,
            Holdings::Lost => false,
        };
        if is_needed && drives.n() == 1 {
            return Err(wrong(format!(
                "drive {gone} is the only drive of set {set}, so no other copy of its data exists"
            )));
        }
        let next = holdings.replace(&known, slot, gone)?;
        if let Err(waits) = Holdings::Served.replace(&known, slot, gone) {
            // The drive may yet come back with shards that the others need.
            self.check_restorable(set).await.map_err(|_| waits)?;
        }
        let mut missing = Vec::new();
        for (other, answer) in answers.iter().filter(|(other, _)| *other != slot) {
            let why = match answer {
                Err(error) => describe(error),
                Ok(_) if next.drives[*other].rebuilding => "it is being rebuilt".to_owned(),
                // From memory it answers all the same.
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
        if holdings != Holdings::Unread {
            return Ok(());
        }
        let (other, why) = match lacking::besides(drives, slot).await {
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
    /// [`StoreError::BelowQuorum`] when a version may need the shards of another drive.
    #[dyn_async]
    pub async fn check_restorable(&self, set: SetIndex) -> Result<(), StoreError> {
        let drives = &self.sets.at(set)?.drives;
        let mut intact = Vec::new();
        for (slot, reply) in drives.hear_members().await {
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

    /// Gives up drives that are gone for good, more of them than the set can do without: every other one
    /// adopts a membership in which their slots are to be rebuilt. New drives take them over then, as
    /// blank folders are found; what has too few shards left is listed by their rebuilds.
    ///
    /// # Errors
    /// [`StoreError::InvalidArgument`] when a named drive is no member, or serves, or one that is not named does not
    /// answer; [`StoreError::BelowQuorum`] when fewer than R would be left.
    #[dyn_async]
    pub async fn recover_set(
        &self,
        set: SetIndex,
        dead: &[DriveId],
    ) -> Result<SetLayout, StoreError> {
        let wrong = |message: String| StoreError::InvalidArgument { message };
        let handle = self.sets.at(set)?;
        let drives = &handle.drives;
        drives.hear_members().await;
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
                    let place = drives.place(slot);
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
                format!("{} ({}: {why})", known.drives[*slot].drive, drives.place(*slot))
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
        MembersOf(handle).issue(&next, None).await?;
        drives.learn_membership(&next).await;
        self.publish_layout().await;
        Ok(next)
    }

    /// Steps 2 and 3 for a joining drive: the others issue the epoch (again), and it begins.
    ///
    /// # Errors
    /// [`StoreError`] when too few others answer, or the drive does not.
    #[dyn_async]
    pub async fn take_in(&self, set: SetIndex, drive: DriveId) -> Result<(), StoreError> {
        let handle = self.sets.at(set)?;
        let drives = &handle.drives;
        let membership = drives.members.now().set.clone();
        let slot = membership.slot_of(drive).ok_or_else(|| StoreError::InvalidArgument {
            message: format!("drive {drive} is not a member of set {set}"),
        })?;
        let collected = MembersOf(handle).issue(&membership, None).await?;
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

    /// Notes in the register that a rebuilt drive counts.
    pub(crate) async fn note_rebuilt(&self, set: &Set, drive: DriveId) -> Result<(), StoreError> {
        let change = |known: &SetLayout| match known.slot_of(drive) {
            Some(slot) if known.drives[slot].rebuilding => Ok(known.with_rebuilt(slot)),
            _ => Ok(known.clone()),
        };
        MembersOf(set).change(&change).await?;
        self.publish_layout().await;
        Ok(())
    }

    /// Writes the layout register, so that a node that finds no file finds it there. A failure costs a try
    /// with the next change: the sets' own registers rule.
    async fn publish_layout(&self) {
        if let Err(error) = self.sets.change_layout(&|newest| Ok(newest.clone())).await {
            tracing::warn!(%error, "cannot write the layout register");
        }
    }

    /// Takes in where drives are, by the word of the nodes that have them: requests go there from now on. No set epoch
    /// is needed, for a request to the former place finds no such drive.
    #[dyn_async]
    pub async fn locate_drives(&self, places: Places) {
        let places = Arc::new(places);
        for set in self.sets.all() {
            set.drives.locate(&places).await;
        }
    }

    /// Takes in how often a drive was opened, so that writes allow for recent restarts.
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

    /// Learns the newest memberships from the drives that are there: at the start, when files may be old.
    #[dyn_async]
    pub async fn hear(&self) {
        self.sets.hear_memberships().await;
    }

    /// Learns the newest memberships from the registers: what was decided and reached no drive yet.
    #[dyn_async]
    pub async fn learn(&self) {
        for set in self.sets.all() {
            let key = SetLayout::register(set.index());
            match set.read(BucketStamp::UNFENCED, &key, Some(VersionId::NULL)).await {
                Ok(found) => match MembersOf(set).newest(found.as_ref()) {
                    Ok(newest) => set.drives.learn_membership(&newest).await,
                    Err(error) => tracing::error!(%error, "cannot load the set's membership"),
                },
                Err(error) => {
                    tracing::debug!(set = %set.index(), %error, "cannot load the set's membership");
                }
            }
        }
    }

    /// The standings of those drives of `slots` that reply.
    pub(crate) async fn standings(set: &Set, slots: Vec<usize>) -> Vec<Stands> {
        let mut all = Vec::new();
        for slot in slots {
            let ask = DriveRequest::Member(MemberRequest::Membership);
            let answers = set.drives.ask_slots(vec![(slot, ask)]).await;
            let Some((_, Ok(DriveReply::Member(gathered)))) = answers.into_iter().next() else {
                continue;
            };
            if let MemberReply::Membership { epoch, standing, unfilled, .. } = gathered {
                all.push(Stands { slot, epoch, standing, unfilled });
            }
        }
        all
    }
}
