//! Verifies the signature of a form's policy (S3 API, "Browser-based uploads using POST").
//!
//! The signed text is the policy as it was sent, in Base64. Signature Version 2 is supported as
//! well as Version 4, because boto3 and many applications use Version 2 by default.

use holdfast_sigv4::{ALGORITHM, Claim, ClaimError, SigningKey, date, version_2};
use s3s::S3Result;

use crate::{
    error::denied,
    post_form::fields::{Fields, argument},
};

/// The verified signer of a form, and the properties of the signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedForm {
    /// The signer's access key.
    pub access_key: String,
    /// `AWS4-HMAC-SHA256`, or `AWS` for version 2 (`s3:signatureversion`).
    pub version: &'static str,
    /// The signing time in seconds since 1970, for `s3:signatureAge`. Version 2 has none.
    pub signed_at: Option<i64>,
}

/// The signature fields of a form, not yet verified.
pub(super) struct PolicySignature {
    pub(super) access_key: String,
    scheme: SignatureVersion,
    signature: String,
}

enum SignatureVersion {
    /// HMAC-SHA1 with the secret itself as the key.
    Version2,
    /// HMAC-SHA256 with a key derived for this day and region. The time is in seconds since 1970.
    Version4 { day: String, region: String, signed_at: i64 },
}

impl PolicySignature {
    /// Parses the signature fields; `None` if the form is anonymous.
    pub(super) fn read(fields: &Fields) -> S3Result<Option<Self>> {
        let has = |names: &[&str]| names.iter().any(|name| fields.get(name).is_some());
        if has(&["x-amz-algorithm", "x-amz-credential", "x-amz-signature"]) {
            return Self::version_4(fields).map(Some);
        }
        if !has(&["policy", "awsaccesskeyid", "signature"]) {
            return Ok(None);
        }
        Ok(Some(Self {
            access_key: fields.required("AWSAccessKeyId")?.to_owned(),
            scheme: SignatureVersion::Version2,
            signature: fields.required("Signature")?.to_owned(),
        }))
    }

    fn version_4(fields: &Fields) -> S3Result<Self> {
        let algorithm = fields.required("X-Amz-Algorithm")?;
        if algorithm != ALGORITHM {
            let message = format!("X-Amz-Algorithm only supports \"{ALGORITHM}\"");
            return Err(argument(message, "X-Amz-Algorithm"));
        }
        let credential = fields.required("X-Amz-Credential")?;
        let signature = fields.required("X-Amz-Signature")?;
        let date = fields.required("X-Amz-Date")?;
        let malformed = |flaw: ClaimError| {
            let message = format!("Error parsing the X-Amz-Credential parameter; {flaw}");
            argument(message, "X-Amz-Credential")
        };
        let claim = Claim::new(credential, "", signature).map_err(malformed)?;
        claim.is_of(date).map_err(malformed)?;
        let signed_at = date::parse(date).ok_or_else(|| {
            let message = "X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\"";
            argument(message, "X-Amz-Date")
        })?;
        let (day, region) = (claim.day.to_owned(), claim.region.to_owned());
        let scheme = SignatureVersion::Version4 { day, region, signed_at };
        let access_key = claim.access_key.to_owned();
        Ok(Self { access_key, scheme, signature: signature.to_owned() })
    }

    /// Checks that `policy` was signed with `secret`. The comparison takes constant time.
    pub(super) fn verify(&self, policy: &str, secret: Option<&str>) -> S3Result<()> {
        let named = ("AWSAccessKeyId", self.access_key.as_str());
        let Some(secret) = secret else {
            return Err(denied("InvalidAccessKeyId", None, &[named]));
        };
        let is_right = match &self.scheme {
            SignatureVersion::Version2 => version_2::verifies(secret, policy, &self.signature),
            SignatureVersion::Version4 { day, region, .. } => {
                SigningKey::new(secret, day, region, "s3").verifies(policy, &self.signature)
            }
        };
        if is_right {
            return Ok(());
        }
        let signature = ("SignatureProvided", self.signature.as_str());
        Err(denied("SignatureDoesNotMatch", None, &[named, ("StringToSign", policy), signature]))
    }

    /// Converts a verified signature into the values that policy conditions use.
    pub(super) fn signed(self) -> SignedForm {
        let (version, signed_at) = match self.scheme {
            SignatureVersion::Version2 => ("AWS", None),
            SignatureVersion::Version4 { signed_at, .. } => (ALGORITHM, Some(signed_at)),
        };
        SignedForm { access_key: self.access_key, version, signed_at }
    }
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, prelude::BASE64_STANDARD};

    use super::*;

    const ACCESS_KEY: &str = "AKIAIOSFODNN7EXAMPLE";
    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

    /// The policy of the S3 API's "Example: Browser-based upload using HTTP POST", with CRLF.
    fn published() -> String {
        let lines = [
            r#"{ "expiration": "2015-12-30T12:00:00.000Z","#,
            r#"  "conditions": ["#,
            r#"    {"bucket": "sigv4examplebucket"},"#,
            r#"    ["starts-with", "$key", "user/user1/"],"#,
            r#"    {"acl": "public-read"},"#,
            r#"    {"success_action_redirect": "http://sigv4examplebucket.s3.amazonaws.com/successful_upload.html"},"#,
            r#"    ["starts-with", "$Content-Type", "image/"],"#,
            r#"    {"x-amz-meta-uuid": "14365123651274"},"#,
            r#"    {"x-amz-server-side-encryption": "AES256"},"#,
            r#"    ["starts-with", "$x-amz-meta-tag", ""],"#,
            "",
            r#"    {"x-amz-credential": "AKIAIOSFODNN7EXAMPLE/20151229/us-east-1/s3/aws4_request"},"#,
            r#"    {"x-amz-algorithm": "AWS4-HMAC-SHA256"},"#,
            r#"    {"x-amz-date": "20151229T000000Z" }"#,
            "  ]",
            "}",
        ];
        BASE64_STANDARD.encode(lines.join("\r\n"))
    }

    fn code(result: S3Result<()>) -> String {
        result.map_or_else(|error| error.code().as_str().to_owned(), |()| String::new())
    }

    /// Goal: signatures that AWS would accept are accepted, and forged ones are refused. Method:
    /// AWS's published example, and a Version 2 example computed with Python's `hmac`. Each is also
    /// checked with a wrong policy, secret and signature.
    #[test]
    fn signatures_of_both_versions() {
        let policy = published();
        let version_4 = Fields::from([
            ("x-amz-algorithm", ALGORITHM),
            ("x-amz-credential", "AKIAIOSFODNN7EXAMPLE/20151229/us-east-1/s3/aws4_request"),
            ("x-amz-date", "20151229T000000Z"),
            ("x-amz-signature", "8afdbf4008c03f22c2cd3cdb72e4afbb1f6a588f3255ac628749a66d7f09699e"),
        ]);
        let version_2 = Fields::from([
            ("awsaccesskeyid", ACCESS_KEY),
            ("signature", "QyigO3Da7gYxPW1IXllc6C7gI74="),
        ]);
        let ways = [(version_4, ALGORITHM, Some(1_451_347_200)), (version_2, "AWS", None)];
        for (fields, version, signed_at) in ways {
            let signature = PolicySignature::read(&fields).expect("a claim").expect("somebody's");
            assert_eq!(code(signature.verify(&policy, Some(SECRET))), "");
            assert_eq!(code(signature.verify(&policy, None)), "InvalidAccessKeyId");
            assert_eq!(code(signature.verify(&policy, Some("other"))), "SignatureDoesNotMatch");
            assert_eq!(code(signature.verify(&policy[4..], Some(SECRET))), "SignatureDoesNotMatch");
            for forged in [String::new(), signature.signature.chars().rev().collect()] {
                let forged = PolicySignature {
                    signature: forged,
                    ..PolicySignature::read(&fields).unwrap().unwrap()
                };
                assert_eq!(code(forged.verify(&policy, Some(SECRET))), "SignatureDoesNotMatch");
            }
            let access_key = ACCESS_KEY.to_owned();
            assert_eq!(signature.signed(), SignedForm { access_key, version, signed_at });
        }
    }

    /// Goal: a form is anonymous only if it has none of the signature fields. Method: forms in
    /// which a signature field is missing or malformed.
    #[test]
    fn half_a_claim_is_refused() {
        let credential = ("x-amz-credential", "a/20151229/r/s3/aws4_request");
        let (algorithm, date) =
            (("x-amz-algorithm", ALGORITHM), ("x-amz-date", "20151229T000000Z"));
        let signature = ("x-amz-signature", "00");
        let read = |fields: Fields| PolicySignature::read(&fields).map(|claim| claim.is_some());
        assert!(!read([("key", "k")].into()).expect("anonymous"));
        assert!(read([algorithm, credential, date, signature].into()).expect("somebody's"));
        for (fields, missing) in [
            (Fields::from([("policy", "p")]), "'AWSAccessKeyId'"),
            ([("policy", "p"), ("awsaccesskeyid", "a")].into(), "'Signature'"),
            ([("signature", "s")].into(), "'AWSAccessKeyId'"),
            ([signature].into(), "'X-Amz-Algorithm'"),
            ([algorithm, signature].into(), "'X-Amz-Credential'"),
            ([algorithm, credential].into(), "'X-Amz-Signature'"),
            ([algorithm, credential, signature].into(), "'X-Amz-Date'"),
            ([("x-amz-algorithm", "none"), credential, date, signature].into(), "only supports"),
            (
                [algorithm, ("x-amz-credential", "a"), date, signature].into(),
                "the Credential is mal-formed",
            ),
            (
                [algorithm, credential, ("x-amz-date", "20151230T000000Z"), signature].into(),
                "Invalid credential date",
            ),
            (
                [algorithm, credential, ("x-amz-date", "20151229"), signature].into(),
                "ISO8601 Long Format",
            ),
        ] {
            let error = read(fields).expect_err(missing);
            assert_eq!(error.code().as_str(), "InvalidArgument");
            assert!(error.message().unwrap_or_default().contains(missing), "{error:?}");
        }
    }
}
