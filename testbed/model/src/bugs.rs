//! Planted bugs: each undoes one rule of the protocol in the model's own layer, around the real
//! decisions and machines. The model must find every one of them.

use super::config::Faults;

/// What is modelled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, clap::ValueEnum)]
pub enum Part {
    /// The registers of one key.
    #[default]
    Register,
    /// The same, with a drive whose shards or records rot.
    Rot,
    /// The same, after a time when all clocks were ahead.
    Ahead,
    /// The same, begun with a drive replaced while an acknowledged write is not settled.
    Replaced,
    /// The same, with two of five drives that are lost and join together.
    Joined,
    /// The same, begun with a drive that lacks an entry below its purge floor.
    Purged,
    /// The same, begun with several versions, of which a drive may have missed some.
    Versions,
    /// The same, with versions that expire behind an anchor while others are deleted.
    Expiry,
    /// The same, in a bucket whose writes have events.
    Events,
    /// The same, with writes that are withdrawn between any two rounds.
    Withdrawals,
    /// Bucket epochs.
    Buckets,
    /// Settings of buckets that change under requests.
    Settings,
    /// Revisions and object lock.
    Locks,
    /// Multipart uploads.
    Uploads,
    /// Multipart uploads that complete as a new version.
    Completions,
    /// Moves of a key between pools.
    Moves,
}

/// A rule undone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Bug {
    /// Success is answered at W - 1 accepts.
    EarlyAck,
    /// Success is answered at `A_v - 1` holders: no spare shard.
    ThinAck,
    /// A read returns a version that has no spare shard.
    ThinRead,
    /// A restarted drive forgets its promises.
    VolatilePromises,
    /// Adoption keeps the old ballot.
    AdoptOldBallot,
    /// After a mix of accepts and refusals a blind write is simply written again.
    RetryAfterRefusal,
    /// Holders under different ballots are counted together as settled.
    SettledAcrossBallots,
    /// A failed condition is answered without sealing the traces of its own Accept.
    NoSeal,
    /// A replaced drive does not raise the set epoch.
    NoSetEpoch,
    /// A rebuilding drive's empty answers count.
    RebuildingCounts,
    /// A replaced drive collects no floor.
    NoFloor,
    /// Drives remember no operations, and say so with certainty.
    NoMemory,
    /// A restarted drive answers "no" instead of "unknown" from its empty memory.
    RestartSaysNo,
    /// A silent drive is taken for an empty one.
    SilenceAsAbsence,
    /// Drives accept below the highest accepted ballot.
    AcceptBelowHighest,
    /// Readers take an open head for absent instead of resolving it.
    SkipOpen,
    /// Adoption gives the version a new place among the key's versions.
    AdoptionReorders,
    /// A settle drops what lies below even if too few drives hold the settled entry.
    ThinSettle,
    /// Tombstones are purged although a drive does not hold them.
    EarlyPurge,
    /// A Purge does not cancel the rechecks of its register.
    RecheckSurvivesPurge,
    /// A condition is decided on an open head that was not adopted first.
    DecideOnOpen,
    /// Drives do not look at the stamp that a request carries.
    BucketEpochIgnored,
    /// A bucket is deleted without listing it again under the mark.
    NoSecondList,
    /// The second list takes an open entry for nothing.
    OpenIsEmpty,
    /// Drives accept parts whatever the phase of their upload.
    PartGuardIgnored,
    /// A completion does not freeze the upload.
    NoFreeze,
    /// A completion is rolled back without sealing the object's key.
    NoRollBackSeal,
    /// Parts of the object are freed before all drives hold it and them.
    FreeNamedParts,
    /// The phase of an upload does not bind adoptions of its parts.
    AdoptionUnguarded,
    /// A write begun again in another shape does not ask what its earlier ones did.
    ForgetShapes,
    /// A completion hears drives that have missed its freeze.
    UnfrozenHeard,
    /// A completion takes silence about its upload for its absence.
    SilentUploadGone,
    /// A rebuild installs what one drive lists, not what R drives do.
    InstallUnread,
    /// A rebuild looks only at the settled entry of a register and at the highest: what was acknowledged and is not
    /// settled lies between them.
    RebuildByHeads,
    /// A rebuilt drive counts that holds what was chosen and was not told so, without what lies below.
    RebuiltUntold,
    /// A rebuild waits for an interrupted write that has too few shards.
    NeverAbandons,
    /// A drive whose records have rotted counts.
    RottenCounts,
    /// A drive vouches from memory for what has rotted away from it.
    RottenVouches,
    /// A writer that finishes gives its version a new place among the key's versions though it may have been
    /// read in the old one.
    WriterReorders,
    /// A request that meets a changed bucket goes on with what was decided for the old one.
    GoesOnUndecided,
    /// Of two changes of a bucket's settings that began at one epoch, each takes the other's for its own.
    SettingsByEpoch,
    /// Drives evaluate a legal hold themselves, by the entry that they have.
    DrivesJudgeLock,
    /// A lock is evaluated on an earlier read instead of under the write's promise.
    LockReadEarly,
    /// A write is marked only if the version is still locked.
    MarkOnlyIfLocked,
    /// A write succeeds because a conditional write overwrote it.
    YieldsToConditional,
    /// A write succeeds because of a write that finished before it began.
    YieldsToEarlier,
    /// A write that lost its rank goes on under its old version ID.
    KeepsId,
    /// A write that lost its rank begins anew without sealing its old register.
    NoVersionSeal,
    /// The seal of the old register and the new entry are sent at once.
    SealNotAwaited,
    /// A version's ID is drawn first, and it is written under whatever ballot is needed later.
    OldOrder,
    /// After a restart, a drive's bound covers promises but not the key's other versions.
    BoundOfPromises,
    /// A reply that ends early is taken to say that the older versions are absent.
    EndAsAbsence,
    /// The latest version is judged from replies without a common bound.
    NoCommonBound,
    /// A front that ends at a settled version leaves out `null`.
    NullLeftOut,
    /// An expiry reads the versions down to its anchor without a promise.
    AnchorUnpromised,
    /// A write that was decided before versioning was enabled goes on to `null` afterwards.
    KeepsDestination,
    /// A completion does not store which version it writes.
    DestinationUnrecorded,
    /// Writes go on at the source of a frozen window.
    WritesInFreeze,
    /// Reads go on at the source of a frozen window.
    ReadsInFreeze,
    /// A mover does not install its stamp on W drives.
    NoFence,
    /// The copies made before the freeze are trusted.
    NoFinalCompare,
    /// A hand-over does not name the epoch of its comparison.
    HandOverAnyEpoch,
    /// Copies are blind writes.
    BlindCopy,
    /// A tombstone is not copied where the target shows nothing.
    TombstonesNotCopied,
    /// Tombstones are purged in an open window.
    PurgeInWindow,
    /// A mover's write follows newer stamps.
    MoverGoesOn,
    /// A client's write follows newer stamps without looking up its key's set.
    WriterGoesOn,
    /// A write that left traces is repeated in the key's new set.
    WriteRepeated,
    /// A list takes a key from the first set that shows it.
    ListUnfiltered,
    /// The set that lost a key is not cleared.
    NoClear,
    /// A write is acknowledged before its event is stored.
    AckBeforeEvent,
    /// A writer settles its entry before its event is stored.
    SettleBeforeEvent,
    /// A reader or writer settles another's entry that owes its event.
    AdopterSettlesNote,
    /// The resolver settles an entry without storing its event.
    ResolverSkipsEvent,
    /// A repair installs an entry without storing its event.
    InstallSkipsEvent,
    /// A writer stores its event before its entry is chosen.
    EventBeforeChosen,
    /// The sequencer is the entry's ballot instead of its order.
    SequencerOfBallot,
}

impl Bug {
    /// All of them, with the name on the command line and what it breaks.
    pub const ALL: [(Self, &'static str, &'static str); 77] = [
        (Self::EarlyAck, "early-ack", "success answered at W - 1 accepts"),
        (Self::ThinAck, "thin-ack", "success answered at A_v - 1 holders"),
        (Self::ThinRead, "thin-read", "a version is read before it has a spare shard"),
        (Self::VolatilePromises, "volatile-promises", "promises are lost in a restart"),
        (Self::AdoptOldBallot, "adopt-old-ballot", "adoption under the entry's old ballot"),
        (Self::RetryAfterRefusal, "retry-after-refusal", "written again after a partial refusal"),
        (Self::SettledAcrossBallots, "settled-across-ballots", "holders added up across ballots"),
        (Self::NoSeal, "no-seal", "a failed condition leaves its own traces open"),
        (Self::NoSetEpoch, "no-set-epoch", "a replaced drive raises no set epoch"),
        (Self::RebuildingCounts, "rebuilding-counts", "a rebuilding drive counts as absent"),
        (Self::NoFloor, "no-floor", "a replaced drive collects no floor"),
        (Self::NoMemory, "no-memory", "drives do not remember operations"),
        (Self::RestartSaysNo, "restart-says-no", "a restarted drive says no, not unknown"),
        (Self::SilenceAsAbsence, "silence-as-absence", "a silent drive counts as an empty one"),
        (Self::AcceptBelowHighest, "accept-below-highest", "older ballots are accepted"),
        (Self::SkipOpen, "skip-open", "a read skips an open head"),
        (Self::AdoptionReorders, "adoption-reorders", "adoption changes the order of versions"),
        (Self::ThinSettle, "thin-settle", "a settle below A_v drops older entries"),
        (Self::EarlyPurge, "early-purge", "a tombstone is purged before all hold it"),
        (Self::RecheckSurvivesPurge, "recheck-survives-purge", "a late install undoes a purge"),
        (Self::DecideOnOpen, "decide-on-open", "a condition rests on an open head"),
        (Self::BucketEpochIgnored, "bucket-epoch-ignored", "drives ignore the bucket's stamp"),
        (Self::NoSecondList, "no-second-list", "a bucket is not listed again under the mark"),
        (Self::OpenIsEmpty, "open-is-empty", "the second list skips open entries"),
        (Self::PartGuardIgnored, "part-guard-ignored", "parts are accepted in any phase"),
        (Self::NoFreeze, "no-freeze", "a completion does not freeze its upload"),
        (Self::NoRollBackSeal, "no-roll-back-seal", "a roll-back does not seal the object's key"),
        (Self::FreeNamedParts, "free-named-parts", "parts are freed before all drives hold them"),
        (Self::AdoptionUnguarded, "adoption-unguarded", "frozen parts are adopted by anybody"),
        (Self::ForgetShapes, "forget-shapes", "a write in another shape forgets its earlier ones"),
        (Self::UnfrozenHeard, "unfrozen-heard", "a completion hears drives that missed its freeze"),
        (Self::SilentUploadGone, "silent-upload-gone", "an upload nobody tells of counts as gone"),
        (Self::InstallUnread, "install-unread", "a rebuild installs what one drive lists"),
        (Self::RebuildByHeads, "rebuild-by-heads", "a rebuild skips what lies below an open head"),
        (
            Self::RebuiltUntold,
            "rebuilt-untold",
            "a rebuilt drive counts before it knows what is settled",
        ),
        (Self::NeverAbandons, "never-abandons", "a rebuild waits for a write with too few shards"),
        (Self::RottenCounts, "rotten-counts", "a drive whose records have rotted counts"),
        (Self::RottenVouches, "rotten-vouches", "a drive remembers what has rotted away"),
        (Self::WriterReorders, "writer-reorders", "a writer that finishes moves its version up"),
        (Self::GoesOnUndecided, "goes-on-undecided", "old decisions hold under new settings"),
        (Self::SettingsByEpoch, "settings-by-epoch", "two changes of settings pass for one"),
        (Self::DrivesJudgeLock, "drives-judge-lock", "drives evaluate a stale legal hold"),
        (Self::LockReadEarly, "lock-read-early", "a lock is evaluated before the promise"),
        (Self::MarkOnlyIfLocked, "mark-only-if-locked", "a released version's delete is unmarked"),
        (Self::YieldsToConditional, "yields-to-conditional", "a conditional write hides a write"),
        (Self::YieldsToEarlier, "yields-to-earlier", "an earlier write hides a write"),
        (Self::KeepsId, "keeps-id", "an overtaken version is written under its old ID"),
        (Self::NoVersionSeal, "no-version-seal", "an overtaken version is not sealed"),
        (Self::SealNotAwaited, "seal-not-awaited", "a version is sealed and rewritten at once"),
        (Self::OldOrder, "old-order", "an old order is written under a newer ballot"),
        (Self::BoundOfPromises, "bound-of-promises", "a restart forgets other versions' ballots"),
        (Self::EndAsAbsence, "end-as-absence", "versions behind a front count as absent"),
        (Self::NoCommonBound, "no-common-bound", "replies of different times are combined"),
        (Self::NullLeftOut, "null-left-out", "a front omits the version null"),
        (Self::AnchorUnpromised, "anchor-unpromised", "an expiry's anchor is read, not promised"),
        (
            Self::KeepsDestination,
            "keeps-destination",
            "a write goes to null after versioning is on",
        ),
        (Self::DestinationUnrecorded, "destination-unrecorded", "an upload forgets its version"),
        (Self::WritesInFreeze, "writes-in-freeze", "writes go on in a frozen window"),
        (Self::ReadsInFreeze, "reads-in-freeze", "reads go on in a frozen window"),
        (Self::NoFence, "no-fence", "a mover's stamp is not installed"),
        (Self::NoFinalCompare, "no-final-compare", "nothing is compared in the freeze"),
        (Self::HandOverAnyEpoch, "hand-over-any-epoch", "a thawed window is handed over"),
        (Self::BlindCopy, "blind-copy", "copies are blind writes"),
        (Self::TombstonesNotCopied, "tombstones-not-copied", "a mover skips tombstones"),
        (Self::PurgeInWindow, "purge-in-window", "tombstones are purged in a window"),
        (Self::MoverGoesOn, "mover-goes-on", "a mover follows newer stamps"),
        (Self::WriterGoesOn, "writer-goes-on", "a write ignores that its key moved"),
        (Self::WriteRepeated, "write-repeated", "a write is repeated in the new set"),
        (Self::ListUnfiltered, "list-unfiltered", "a list shows keys of any set"),
        (Self::NoClear, "no-clear", "the old set is not cleared"),
        (Self::AckBeforeEvent, "ack-before-event", "success is answered before the event"),
        (Self::SettleBeforeEvent, "settle-before-event", "a writer settles before the event"),
        (Self::AdopterSettlesNote, "adopter-settles-note", "an adopter settles without the event"),
        (Self::ResolverSkipsEvent, "resolver-skips-event", "the resolver stores no event"),
        (Self::InstallSkipsEvent, "install-skips-event", "a repair installs without the event"),
        (Self::EventBeforeChosen, "event-before-chosen", "an event is stored with the Accept"),
        (Self::SequencerOfBallot, "sequencer-of-ballot", "adoption changes the sequencer"),
    ];

    /// Whether the last writer wins (INV-REG-9) in a run with this planted bug. Bugs in other rules
    /// are searched without it, because it ends many writes before they reach those rules.
    pub(crate) const fn allows_overwrite_rule(planted: Option<Self>) -> bool {
        matches!(planted, None | Some(Self::YieldsToConditional | Self::YieldsToEarlier))
    }

    /// The bug of a name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(_, known, _)| *known == name).map(|(bug, ..)| *bug)
    }

    /// The kind of faults that it takes to show, when one kind alone shows it: the search for a planted
    /// bug looks there only.
    pub fn needs(self) -> Option<Faults> {
        match self {
            Self::NoSetEpoch
            | Self::NoFloor
            | Self::RebuildingCounts
            | Self::ThinSettle
            | Self::ThinRead
            | Self::InstallUnread => Some(Faults::Wipe),
            Self::VolatilePromises | Self::RestartSaysNo | Self::BoundOfPromises => {
                Some(Faults::Restarts)
            }
            _ => None,
        }
    }

    /// A little before a seed that shows it: some take a hundred thousand runs from the first.
    pub const fn seed(self) -> u64 {
        match self {
            Self::VolatilePromises => 15_800,
            Self::BoundOfPromises => 21_330,
            Self::NoSetEpoch => 37_150,
            Self::ThinRead => 13_020,
            Self::NoFloor => 203_190,
            Self::SettledAcrossBallots => 33_350,
            Self::RebuildByHeads => 460,
            Self::RebuiltUntold => 9_300,
            Self::NoRollBackSeal => 14_410,
            Self::AnchorUnpromised => 500,
            Self::UnfrozenHeard => 1_055_160,
            Self::ReadsInFreeze => 4_030,
            Self::NoFence => 12_670,
            Self::MoverGoesOn => 48_880,
            _ => 1,
        }
    }

    /// Where it shows.
    pub fn part(self) -> Part {
        match self {
            Self::RottenCounts | Self::RottenVouches => Part::Rot,
            Self::RebuildByHeads | Self::RebuiltUntold => Part::Replaced,
            Self::NeverAbandons => Part::Joined,
            Self::RecheckSurvivesPurge => Part::Purged,
            Self::NoSeal
            | Self::KeepsId
            | Self::NoVersionSeal
            | Self::SealNotAwaited
            | Self::OldOrder
            | Self::BoundOfPromises
            | Self::EndAsAbsence
            | Self::NoCommonBound
            | Self::NullLeftOut
            | Self::AdoptionReorders
            | Self::WriterReorders => Part::Versions,
            Self::BucketEpochIgnored | Self::NoSecondList | Self::OpenIsEmpty => Part::Buckets,
            Self::AnchorUnpromised => Part::Expiry,
            Self::DestinationUnrecorded => Part::Completions,
            Self::GoesOnUndecided | Self::SettingsByEpoch | Self::KeepsDestination => {
                Part::Settings
            }
            Self::DrivesJudgeLock | Self::LockReadEarly | Self::MarkOnlyIfLocked => Part::Locks,
            Self::PartGuardIgnored
            | Self::NoFreeze
            | Self::NoRollBackSeal
            | Self::FreeNamedParts
            | Self::AdoptionUnguarded
            | Self::UnfrozenHeard
            | Self::SilentUploadGone => Part::Uploads,
            Self::WritesInFreeze
            | Self::ReadsInFreeze
            | Self::NoFence
            | Self::NoFinalCompare
            | Self::HandOverAnyEpoch
            | Self::BlindCopy
            | Self::TombstonesNotCopied
            | Self::PurgeInWindow
            | Self::MoverGoesOn
            | Self::WriterGoesOn
            | Self::WriteRepeated
            | Self::ListUnfiltered
            | Self::NoClear => Part::Moves,
            Self::AckBeforeEvent
            | Self::SettleBeforeEvent
            | Self::AdopterSettlesNote
            | Self::ResolverSkipsEvent
            | Self::InstallSkipsEvent
            | Self::EventBeforeChosen
            | Self::SequencerOfBallot => Part::Events,
            _ => Part::Register,
        }
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(bug, ..)| *bug == self).map_or("unknown", |(_, name, _)| name)
    }
}
