//! Error classes: what a caller can do. gRPC and S3 codes derive from the class, so that a typed
//! error keeps its meaning across the wire.

use crate::limits::ERROR_MESSAGE_BYTES_MAX;

/// The `Cause` field of an error response, for errors that share their S3 code with others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCause {
    /// The feature needs a higher cluster level.
    LevelTooLow,
    /// Too few drives of an erasure set are available.
    NoQuorum,
    /// Too few drives of an erasure set have free space for a write.
    NoSpace,
}

impl ErrorCause {
    /// The value of the field.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::LevelTooLow => "LevelTooLow",
            Self::NoQuorum => "NoQuorum",
            Self::NoSpace => "NoSpace",
        }
    }

    /// The cause with this name, if this version knows it.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::LevelTooLow, Self::NoQuorum, Self::NoSpace]
            .into_iter()
            .find(|cause| cause.name() == name)
    }
}

/// Limits a message to [`ERROR_MESSAGE_BYTES_MAX`]. The middle is dropped, because a message starts
/// with the cause and ends with the fix.
#[must_use]
pub fn limit_message(message: impl Into<String>) -> String {
    const GAP: &str = " [...] ";
    const KEPT_BYTES: usize = (ERROR_MESSAGE_BYTES_MAX - GAP.len()) / 2;
    let message = message.into();
    if message.len() <= ERROR_MESSAGE_BYTES_MAX {
        return message;
    }
    let head = &message[..message.floor_char_boundary(KEPT_BYTES)];
    let tail = &message[message.ceil_char_boundary(message.len() - KEPT_BYTES)..];
    [head, GAP, tail].concat()
}

/// What the caller of a failed request can do about it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum ErrorClass {
    /// The request is wrong; repeating it does not help.
    Invalid = 1,
    /// What was asked for is not there.
    NotFound = 2,
    /// A condition or a ballot was lost; look again, then decide.
    Conflict = 3,
    /// The caller's view (bucket epoch, set epoch, layout) is old; refresh and repeat.
    Outdated = 4,
    /// Too much is going on; repeat later. Becomes `503 SlowDown`.
    Overloaded = 5,
    /// This place cannot serve now; another may. Below quorum it becomes `503 ServiceUnavailable`.
    Unavailable = 6,
    /// No answer in time: the effect is unknown.
    TimedOut = 7,
    /// No space left.
    Full = 8,
    /// Stored bytes are missing or fail their checksum here; heal.
    Damaged = 9,
    /// Authentication failed or the peer is a stranger.
    Denied = 10,
    /// The feature is not there.
    Unsupported = 11,
    /// A defect of ours.
    Internal = 12,
}

impl ErrorClass {
    /// Every class, for tables and tests.
    pub const ALL: [Self; 12] = [
        Self::Invalid,
        Self::NotFound,
        Self::Conflict,
        Self::Outdated,
        Self::Overloaded,
        Self::Unavailable,
        Self::TimedOut,
        Self::Full,
        Self::Damaged,
        Self::Denied,
        Self::Unsupported,
        Self::Internal,
    ];
}

impl TryFrom<u8> for ErrorClass {
    type Error = crate::codec::CodecError;

    fn try_from(byte: u8) -> Result<Self, Self::Error> {
        Self::ALL
            .into_iter()
            .find(|class| *class as u8 == byte)
            .ok_or(crate::codec::CodecError::Unknown("error class"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a message of any length keeps its cause and its fix, and is cut between characters.
    /// Method: three-byte characters at every alignment.
    #[test]
    fn long_message_keeps_its_start_and_end() {
        let longest = "x".repeat(ERROR_MESSAGE_BYTES_MAX);
        assert_eq!(limit_message(longest.as_str()), longest);
        for pad in ["", "x", "xx"] {
            let limited = limit_message(format!("cause{pad}{}{pad}fix", "€".repeat(100_000)));
            assert!(limited.len() <= ERROR_MESSAGE_BYTES_MAX, "{}", limited.len());
            assert!(limited.starts_with("cause") && limited.ends_with("fix"), "{limited}");
            assert_eq!(limit_message(limited.as_str()), limited);
        }
    }
}
