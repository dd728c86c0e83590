//! Parses a request's *claim*: the access key, scope, signed headers and signature that it
//! presents.

/// The signature fields of a request. They are only parsed, not verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim<'r> {
    /// The access key whose secret verifies the signature.
    pub access_key: &'r str,
    /// The date of the scope, such as `20130524`.
    pub day: &'r str,
    /// The region of the scope. Any text is accepted, because it only serves as input to the
    /// signature. It is empty if the client has no region configured.
    pub region: &'r str,
    /// `s3`, or `sts` in a request for temporary credentials.
    pub service: &'r str,
    /// The names of the signed headers: in lower case, sorted and without duplicates.
    pub headers: Vec<String>,
    /// The signature, in hexadecimal.
    pub signature: &'r str,
}

/// Why a claim is malformed. The messages are AWS's, and follow the prefix "The authorization
/// header is malformed; " or "Error parsing the X-Amz-Credential parameter; ".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// A field of the header is missing or empty.
    #[error("the authorization component \"{0}\" is missing.")]
    Missing(&'static str),
    /// The credential has fewer than five components.
    #[error(
        "the Credential is mal-formed; expecting \"<YOUR-AKID>/YYYYMMDD/REGION/SERVICE/aws4_request\"."
    )]
    Credential,
    /// The access key is empty.
    #[error("a non-empty Access Key (AKID) must be provided in the credential.")]
    AccessKey,
    /// The credential's date is not eight digits.
    #[error(
        "incorrect date format \"{0}\". This date in the credential must be in the format \"yyyyMMdd\"."
    )]
    Day(String),
    /// The credential's date differs from the request's.
    #[error("Invalid credential date \"{0}\". This date is not the same as X-Amz-Date: \"{1}\".")]
    OtherDay(String, String),
    /// The request was signed for another service.
    #[error("incorrect service \"{0}\". This endpoint belongs to \"s3\".")]
    Service(String),
    /// The credential does not end with `aws4_request`.
    #[error("incorrect terminal \"{0}\". This endpoint uses \"aws4_request\".")]
    Terminal(String),
}

impl<'r> Claim<'r> {
    /// Parses the fields after the algorithm's name in an Authorization header:
    /// `Credential=..., SignedHeaders=..., Signature=...`, in any order, with or without spaces.
    ///
    /// # Errors
    /// When a field is missing or the credential is malformed.
    pub fn of_header(fields: &'r str) -> Result<Self, ClaimError> {
        let field = |name: &'static str| {
            let mut fields = fields.split(',').map(str::trim);
            let found = fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
            found.filter(|value| !value.is_empty()).ok_or(ClaimError::Missing(name))
        };
        Self::new(field("Credential")?, field("SignedHeaders")?, field("Signature")?)
    }

    /// Parses the three fields that an Authorization header and a presigned URL have in common.
    ///
    /// # Errors
    /// When the credential is malformed.
    pub fn new(credential: &'r str, headers: &str, signature: &'r str) -> Result<Self, ClaimError> {
        // Split from the right, because an access key may contain slashes.
        let mut pieces = credential.rsplitn(5, '/');
        let (Some(terminal), Some(service), Some(region), Some(day), Some(access_key)) =
            (pieces.next(), pieces.next(), pieces.next(), pieces.next(), pieces.next())
        else {
            return Err(ClaimError::Credential);
        };
        if terminal != "aws4_request" {
            return Err(ClaimError::Terminal(terminal.to_owned()));
        }
        if service != "s3" && service != "sts" {
            return Err(ClaimError::Service(service.to_owned()));
        }
        if day.len() != 8 || !day.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(ClaimError::Day(day.to_owned()));
        }
        if access_key.is_empty() {
            return Err(ClaimError::AccessKey);
        }
        let mut headers: Vec<String> = headers.split(';').map(str::to_ascii_lowercase).collect();
        headers.sort_unstable();
        headers.dedup();
        Ok(Self { access_key, day, region, service, headers, signature })
    }

    /// Checks that the claim is for `service`.
    ///
    /// # Errors
    /// [`ClaimError::Service`] when it is for another service.
    pub fn is_for(&self, service: &str) -> Result<(), ClaimError> {
        if self.service == service {
            Ok(())
        } else {
            Err(ClaimError::Service(self.service.to_owned()))
        }
    }

    /// Checks that the claim's day is the day of `date`, the request's timestamp.
    ///
    /// # Errors
    /// [`ClaimError::OtherDay`] when the days differ.
    pub fn is_of(&self, date: &str) -> Result<(), ClaimError> {
        let day = date.get(..8).unwrap_or(date);
        if self.day == day {
            return Ok(());
        }
        Err(ClaimError::OtherDay(self.day.to_owned(), day.to_owned()))
    }

    /// Whether the signature covers a header.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        self.headers.binary_search_by(|known| known.as_str().cmp(name)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parsing accepts fields in any order, access keys with slashes and any region. Each kind of
    /// malformed credential has its own error.
    #[test]
    fn claims_are_read_or_said_to_be_wrong() {
        let of = |credential: &str| {
            let text = format!("Signature=s,SignedHeaders=x-b;Host;x-b, Credential={credential}");
            Claim::of_header(&text).map(|claim| {
                assert_eq!((claim.headers.join(";").as_str(), claim.signature), ("host;x-b", "s"));
                assert!(claim.covers("host") && !claim.covers("x-a"));
                format!("{} {} {}", claim.access_key, claim.day, claim.region)
            })
        };
        assert_eq!(of("a/b/20130524/RegionOne/s3/aws4_request").unwrap(), "a/b 20130524 RegionOne");
        assert_eq!(of("a/20130524//s3/aws4_request").unwrap(), "a 20130524 ");
        let rows = [
            ("a/20130524/r/s3", "the Credential is mal-formed"),
            ("a/20130524/r/ec2/aws4_request", "incorrect service \"ec2\""),
            ("a/20130524/r/s3/aws2_request", "incorrect terminal"),
            ("/20130524/r/s3/aws4_request", "a non-empty Access Key"),
            ("a/2013-05-24/r/s3/aws4_request", "incorrect date format"),
        ];
        for (credential, flaw) in rows {
            let found = of(credential).unwrap_err().to_string();
            assert!(found.starts_with(flaw), "{credential}: {found}");
        }
        assert_eq!(Claim::of_header("Credential=a"), Err(ClaimError::Missing("SignedHeaders")));
        let claim = Claim::new("a/20130524/r/s3/aws4_request", "host", "s").unwrap();
        assert!(
            claim.is_of("20130524T000000Z").is_ok() && claim.is_of("20130525T000000Z").is_err()
        );
    }
}
