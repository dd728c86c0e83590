//! The kinds of facts that a source can leave unknown. `--accept-unknown` turns the problems of a
//! kind into warnings.

use clap::ValueEnum;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum UnknownKind {
    /// Import versions without the retention and legal holds that the source does not show.
    Locks,
    /// Import versions without the tags that the source does not show.
    Tags,
    /// Finish although the source's listing may omit keys.
    Keys,
    /// Replace a copy with the source's bytes if the ETag confirms neither of them. From
    /// drives or a salvage, also import bytes that do not match their ETag.
    Content,
    /// With --drives, skip what MinIO would not serve either, such as a version on too few drives.
    /// From a salvage, skip what may have been deleted or overwritten.
    Leftovers,
    /// From a salvage, keep the versions that may not be the last state of their keys.
    Stale,
    /// With --drives, assume that no pool is missing although the drives cannot show it.
    Pools,
}

impl UnknownKind {
    /// The text that is reported if `--accept-unknown` does not name this kind. It includes the
    /// operator's next step.
    pub(super) const fn problem(self) -> &'static str {
        match self {
            Self::Locks => {
                "its retention or legal hold cannot be read; allow s3:GetObjectRetention and \
                 s3:GetObjectLegalHold for the source's key, or pass --accept-unknown locks"
            }
            Self::Tags => {
                "its tags cannot be read; allow s3:GetObjectTagging and s3:GetObjectVersionTagging \
                 for the source's key, or pass --accept-unknown tags"
            }
            Self::Keys => {
                "the source's listing omits this key, so it may omit others that were never \
                 copied; name them with --keys FILE, or pass --accept-unknown keys"
            }
            Self::Content => {
                "different content, and the ETag confirms neither side, so the copy was kept; \
                 `run --content --accept-unknown content` replaces it"
            }
            Self::Leftovers => "--accept-unknown leftovers skips it",
            Self::Stale => "it is imported, and --accept-unknown stale confirms that",
            Self::Pools => "if no pool is missing, pass --accept-unknown pools",
        }
    }

    /// The warning that replaces the problem if `--accept-unknown` names this kind.
    pub(super) const fn warning(self) -> &'static str {
        match self {
            Self::Locks => "retention and legal holds that cannot be read were left out",
            Self::Tags => "object tags that cannot be read were left out",
            Self::Keys => "the source's listing may omit keys, which were then not copied",
            Self::Content => "the source's bytes were preferred although no ETag confirms them",
            Self::Leftovers => "it was skipped",
            Self::Stale => "it is imported",
            Self::Pools => "no pool is taken to be missing",
        }
    }
}
