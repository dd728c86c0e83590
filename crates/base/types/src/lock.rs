//! S3 Object Lock: the retention and legal hold of one object version, and their stored form.
//!
//! The *lock record* is the start of an entry's metadata, so that drives and the register protocol
//! can find it without understanding the rest. It is a valid protobuf field, number 19, which
//! readers of the remaining metadata skip.
//!
//! ```text
//! 0x9a 0x01 | length u8 = 10 | legal hold u8 | mode u8 | retain until u64, big-endian
//! ```

use bytes::Bytes;

const HEADER: [u8; 3] = [0x9a, 0x01, 10];

/// The size of a lock record.
pub const RECORD_BYTES: usize = 13;

/// Whether a retention can be lifted before it ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum RetentionMode {
    /// A caller with `s3:BypassGovernanceRetention` can shorten or remove it.
    Governance,
    /// It can only be extended.
    Compliance,
}

impl RetentionMode {
    /// The mode with this S3 name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Governance, Self::Compliance].into_iter().find(|mode| mode.name() == name)
    }

    /// The name in S3 requests and responses.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Governance => "GOVERNANCE",
            Self::Compliance => "COMPLIANCE",
        }
    }
}

/// Protects a version until a fixed time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct Retention {
    /// Whether it can be lifted earlier.
    pub mode: RetentionMode,
    /// The retain-until date, in microseconds since the Unix epoch.
    pub until_micros: u64,
}

/// The lock settings of one object version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Default)]
pub struct ObjectLock {
    /// The retention, which stays recorded after it has ended.
    pub retention: Option<Retention>,
    /// Whether a legal hold is on. `None` if it was never set, which S3 distinguishes from a hold
    /// that is off.
    pub legal_hold: Option<bool>,
}

impl ObjectLock {
    /// Whether neither a retention nor a legal hold status is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it has a retention, which may have ended, or a legal hold that is on.
    #[must_use]
    pub fn protects(&self) -> bool {
        self.retention.is_some() || self.legal_hold == Some(true)
    }

    /// Reads the lock record at the start of an entry's metadata, if there is one. Unknown values
    /// are read as the strictest ones.
    #[must_use]
    pub fn read(metadata: &[u8]) -> Option<Self> {
        let (&[hold, mode], rest) = metadata.strip_prefix(&HEADER)?.split_first_chunk()?;
        let until_micros = u64::from_be_bytes(*rest.first_chunk()?);
        let mode = match mode {
            0 => None,
            1 => Some(RetentionMode::Governance),
            _ => Some(RetentionMode::Compliance),
        };
        Some(Self {
            retention: mode.map(|mode| Retention { mode, until_micros }),
            legal_hold: (hold != 0).then_some(hold != 1),
        })
    }

    /// Returns this lock's record, followed by `metadata`.
    #[must_use]
    pub fn prepend_to(&self, metadata: &[u8]) -> Bytes {
        let (mode, until_micros) = match self.retention {
            None => (0, 0),
            Some(Retention { mode: RetentionMode::Governance, until_micros }) => (1, until_micros),
            Some(Retention { mode: RetentionMode::Compliance, until_micros }) => (2, until_micros),
        };
        let hold = self.legal_hold.map_or(0, |is_on| 1 + u8::from(is_on));
        let mut bytes = Vec::with_capacity(RECORD_BYTES + metadata.len());
        bytes.extend(HEADER);
        bytes.extend([hold, mode]);
        bytes.extend(until_micros.to_be_bytes());
        bytes.extend(metadata);
        bytes.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_records_round_trip() {
        let modes = [None, Some(RetentionMode::Governance), Some(RetentionMode::Compliance)];
        for mode in modes {
            for legal_hold in [None, Some(false), Some(true)] {
                let retention = mode.map(|mode| Retention { mode, until_micros: 1 << 60 });
                let lock = ObjectLock { retention, legal_hold };
                let stored = lock.prepend_to(b"rest");
                assert_eq!(ObjectLock::read(&stored), Some(lock));
                assert_eq!(&stored[RECORD_BYTES..], b"rest");
                assert_eq!(ObjectLock::read(&stored[..RECORD_BYTES - 1]), None);
            }
        }
    }

    #[test]
    fn the_stored_form_is_stable() {
        let retention = Some(Retention { mode: RetentionMode::Compliance, until_micros: 0x0102 });
        let stored = ObjectLock { retention, legal_hold: Some(false) }.prepend_to(&[]);
        assert_eq!(stored[..], [0x9a, 1, 10, 1, 2, 0, 0, 0, 0, 0, 0, 1, 2]);
    }
}
