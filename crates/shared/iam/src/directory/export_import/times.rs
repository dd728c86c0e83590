//! Times in MinIO's format: RFC 3339, with the Unix epoch meaning "never".

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _, ser::Error as _};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// The end of the year 9999, which is the latest time that RFC 3339 can express.
const LATEST: u64 = 253_402_300_799_999_999;

/// Microseconds since the Unix epoch; 0 for never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Time(pub u64);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let time =
            OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.0.min(LATEST)) * 1_000);
        let text = time.map_err(S::Error::custom)?.format(&Rfc3339).map_err(S::Error::custom)?;
        to.serialize_str(&text)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let Some(text) = Option::<String>::deserialize(from)? else { return Ok(Self(0)) };
        let time = OffsetDateTime::parse(&text, &Rfc3339).map_err(D::Error::custom)?;
        // MinIO writes an unset time as the year 1, which becomes 0 here.
        Ok(Self(u64::try_from(time.unix_timestamp_nanos() / 1_000).unwrap_or_default()))
    }
}
