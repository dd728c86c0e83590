//! The few fields of an X.509 certificate (RFC 5280, section 4.1) that diagnostics need and rustls
//! does not expose. No decision about trust uses them.

use time::{Date, Month};

const UTC_TIME: u8 = 0x17;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];

/// The fields of one certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CertificateFields {
    /// The issuer's name in DER, like `subject`.
    pub(crate) issuer: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    /// The end of its validity, in seconds since 1970.
    pub(crate) expires_at: u64,
    pub(crate) has_alt_names: bool,
}

impl CertificateFields {
    /// Reads the fields from a certificate in DER; `None` when `der` is not a certificate.
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let signed = first(first(der)?)?;
        // After the optional version come the serial number and the signature algorithm.
        let mut fields = elements(signed).skip_while(|(tag, _)| *tag == VERSION).skip(2);
        let issuer = fields.next()?.1.to_vec();
        let (tag, not_after) = elements(fields.next()?.1).nth(1)?;
        let subject = fields.next()?.1.to_vec();
        let extensions = fields.find(|(tag, _)| *tag == EXTENSIONS);
        let extensions = extensions.and_then(|(_, list)| first(list)).unwrap_or_default();
        let has_alt_names =
            elements(extensions).any(|(_, one)| first(one) == Some(SUBJECT_ALT_NAME));
        Some(Self { issuer, subject, expires_at: seconds(tag, not_after)?, has_alt_names })
    }

    pub(crate) fn is_self_signed(&self) -> bool {
        self.issuer == self.subject
    }

    /// The issuer's common name; empty if it has none.
    pub(crate) fn issuer_name(&self) -> String {
        let mut attributes = elements(&self.issuer).flat_map(|(_, set)| elements(set));
        let found = attributes.find(|(_, attribute)| first(attribute) == Some(COMMON_NAME));
        let value = found.and_then(|(_, attribute)| elements(attribute).nth(1));
        value.map(|(_, text)| String::from_utf8_lossy(text).into_owned()).unwrap_or_default()
    }
}

/// The tags and contents of consecutive DER elements, up to the first malformed one.
fn elements(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, short], rest) = bytes.split_first_chunk::<2>()?;
        let (length, rest) = match short {
            0..=0x7f => (usize::from(short), rest),
            0x81..=0x83 => {
                let (long, rest) = rest.split_at_checked(usize::from(short & 0x7f))?;
                (long.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        bytes = rest;
        Some((tag, content))
    })
}

/// The content of the first element.
fn first(bytes: &[u8]) -> Option<&[u8]> {
    elements(bytes).next().map(|(_, content)| content)
}

/// Reads `YYMMDDHHMMSSZ` (1950 to 2049) or `YYYYMMDDHHMMSSZ`.
fn seconds(tag: u8, text: &[u8]) -> Option<u64> {
    let pairs = text.strip_suffix(b"Z")?.chunks(2);
    let numbers: Option<Vec<u8>> =
        pairs.map(|pair| std::str::from_utf8(pair).ok()?.parse().ok()).collect();
    let mut numbers = numbers?;
    if tag == UTC_TIME {
        let century = if *numbers.first()? < 50 { 20 } else { 19 };
        numbers.insert(0, century);
    }
    let [century, year, month, day, hour, minute, second] = <[u8; 7]>::try_from(numbers).ok()?;
    let year = i32::from(century) * 100 + i32::from(year);
    let date = Date::from_calendar_date(year, Month::try_from(month).ok()?, day).ok()?;
    let at = date.with_hms(hour, minute, second).ok()?.assume_utc().unix_timestamp();
    Some(u64::try_from(at).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use holdfast_test_certificates::Authority;
    use rustls::pki_types::{CertificateDer, pem::PemObject as _};

    use super::*;

    #[test]
    fn both_time_formats_are_read() {
        assert_eq!(seconds(UTC_TIME, b"380119031408Z"), Some(1 << 31));
        assert_eq!(seconds(0x18, b"21060207062816Z"), Some(1 << 32));
        assert_eq!(seconds(UTC_TIME, b"381319031408Z"), None);
    }

    #[test]
    fn fields_are_read_and_truncated_input_is_rejected() {
        let pem = Authority::new().issue(&["n1"], 30).certificate;
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM");
        let fields = CertificateFields::parse(&der).expect("a certificate");
        assert!(fields.has_alt_names && !fields.is_self_signed());
        assert_eq!(fields.issuer_name(), "Holdfast test authority");
        assert!((0..der.len()).all(|end| CertificateFields::parse(&der[..end]).is_none()));
    }
}
