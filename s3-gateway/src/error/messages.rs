//! AWS's error messages.
//!
//! Clients compare messages as well as codes, so `<Message>` holds AWS's message if there is one,
//! and `<Detail>` holds this server's explanation. If AWS has none, our message states the cause
//! and the fix. The sources are "Error responses" in the S3 API reference and, where the two
//! differ, the responses of AWS itself.

/// Replaces AWS's message for an unknown key, because most clients show nothing but the message.
pub(crate) const EXPIRED_KEY: &str = "The AWS Access Key Id you provided has expired.";

/// Codes that always have the same message.
#[rustfmt::skip]
const OF_CODES: &[(&str, &str)] = &[
    ("BucketAlreadyExists", "The requested bucket name is not available. The bucket namespace is shared by all users of the system. Please select a different name and try again."),
    ("BucketAlreadyOwnedByYou", "Your previous request to create the named bucket succeeded and you already own it."),
    ("BucketNotEmpty", "The bucket you tried to delete is not empty"),
    ("ConditionalRequestConflict", "The conditional request cannot succeed due to a conflicting operation against this resource."),
    ("EntityTooLarge", "Your proposed upload exceeds the maximum allowed size"),
    ("EntityTooSmall", "Your proposed upload is smaller than the minimum allowed size"),
    ("ExpiredToken", "The provided token has expired."),
    ("IncompleteBody", "You did not provide the number of bytes specified by the Content-Length HTTP header"),
    ("InternalError", "We encountered an internal error. Please try again."),
    ("InvalidAccessKeyId", "The AWS Access Key Id you provided does not exist in our records."),
    ("InvalidBucketAclWithObjectOwnership", "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting"),
    ("InvalidBucketName", "The specified bucket is not valid."),
    ("InvalidClientTokenId", "The security token included in the request is invalid."),
    ("InvalidDigest", "The Content-MD5 you specified was invalid."),
    ("InvalidHostHeader", "The host headers provided in the request used the incorrect style addressing."),
    ("InvalidLocationConstraint", "The specified location-constraint is not valid"),
    ("InvalidPart", "One or more of the specified parts could not be found.  The part may not have been uploaded, or the specified entity tag may not match the part's entity tag."),
    ("InvalidPartOrder", "The list of parts was not in ascending order. Parts must be ordered by part number."),
    ("InvalidRange", "The requested range is not satisfiable"),
    ("InvalidStorageClass", "The storage class you specified is not valid"),
    ("InvalidToken", "The provided token is malformed or otherwise invalid."),
    ("InvalidURI", "Couldn't parse the specified URI."),
    ("KeyTooLongError", "Your key is too long"),
    ("MalformedTrailerError", "The request contained trailing data that was not well-formed or did not conform to our published schema."),
    ("MalformedXML", "The XML you provided was not well-formed or did not validate against our published schema"),
    ("MaxMessageLengthExceeded", "Your request was too big."),
    ("MetadataTooLarge", "Your metadata headers exceed the maximum allowed metadata size"),
    ("MethodNotAllowed", "The specified method is not allowed against this resource."),
    ("MissingAuthenticationToken", "Request is missing Authentication Token"),
    ("MissingContentLength", "You must provide the Content-Length HTTP header."),
    ("MissingRequestBodyError", "Request Body is empty"),
    ("NoSuchBucket", "The specified bucket does not exist"),
    ("NoSuchBucketPolicy", "The bucket policy does not exist"),
    ("NoSuchCORSConfiguration", "The CORS configuration does not exist"),
    ("NoSuchConfiguration", "The specified configuration does not exist."),
    ("NoSuchKey", "The specified key does not exist."),
    ("NoSuchLifecycleConfiguration", "The lifecycle configuration does not exist"),
    ("NoSuchObjectLockConfiguration",
        "The specified object does not have a ObjectLock configuration"),
    ("NoSuchPublicAccessBlockConfiguration", "The public access block configuration was not found"),
    ("NoSuchTagSet", "The TagSet does not exist"),
    ("NoSuchUpload", "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed."),
    ("NoSuchVersion", "The specified version does not exist."),
    ("NoSuchWebsiteConfiguration", "The specified bucket does not have a website configuration"),
    ("ObjectLockConfigurationNotFoundError", "Object Lock configuration does not exist for this bucket"),
    ("OperationAborted", "A conflicting conditional operation is currently in progress against this resource. Please try again."),
    ("OwnershipControlsNotFoundError", "The bucket ownership controls were not found"),
    ("PreconditionFailed", "At least one of the pre-conditions you specified did not hold"),
    ("ReplicationConfigurationNotFoundError", "The replication configuration was not found"),
    ("RequestTimeTooSkewed", "The difference between the request time and the current time is too large."),
    ("RequestTimeout", "Your socket connection to the server was not read from or written to within the timeout period. Idle connections will be closed."),
    ("ServerSideEncryptionConfigurationNotFoundError", "The server side encryption configuration was not found"),
    ("SignatureDoesNotMatch", "The request signature we calculated does not match the signature you provided. Check your key and signing method."),
    ("SlowDown", "Please reduce your request rate."),
    ("UnresolvableGrantByEmailAddress", "The e-mail address you provided does not match any account on record."),
    ("XAmzContentSHA256Mismatch", "The provided 'x-amz-content-sha256' header does not match what was computed."),
];

/// Default messages for codes with several meanings, used if an error has no text of its own.
const OTHERWISE: &[(&str, &str)] = &[
    ("AccessControlListNotSupported", "The bucket does not allow ACLs"),
    ("AccessDenied", "Access Denied"),
    ("BadDigest", "The Content-MD5 you specified did not match what we received."),
    ("InvalidArgument", "Invalid Argument"),
    ("NotImplemented", HEADER),
    ("ServiceUnavailable", "Service is unable to handle request."),
];

/// AWS's messages for parameters that are not numbers, keyed by the prefix of s3s's text.
const NUMBERS: &[(&str, &str)] = &[
    ("invalid query: max-keys:", "Provided max-keys not an integer or within integer range"),
    ("invalid query: max-parts:", "Provided max-parts not an integer or within integer range"),
    ("invalid query: max-uploads:", "Provided max-uploads not an integer or within integer range"),
];

/// The prefix of the text of `StoreError::AccessDenied`. The reason after the prefix becomes the
/// detail, because AWS's message gives no reason.
const DENIED: &str = "access denied:";

/// AWS's message for a header whose feature is not implemented.
const HEADER: &str = "A header you provided implies functionality that is not implemented";

/// The message for a header whose feature is not implemented. It names the feature, because most
/// clients show only the message.
pub(crate) fn of_header(what: &str) -> String {
    format!("{HEADER}: {what}")
}

/// Returns the `<Message>` and `<Detail>` for an error with this code and text.
pub(crate) fn message_and_detail<'t>(code: &str, text: &'t str) -> (&'t str, Option<&'t str>) {
    let of = |table: &'static [(&str, &str)]| {
        table.iter().find(|(known, _)| *known == code).map(|(_, sentence)| *sentence)
    };
    let (message, detail) = match (of(OF_CODES), text) {
        (_, EXPIRED_KEY) => (EXPIRED_KEY, ""),
        (Some(sentence), said) => (sentence, if said == sentence { "" } else { said }),
        (None, "") => (of(OTHERWISE).unwrap_or("The request is malformed; see the error code"), ""),
        (None, said) => match NUMBERS.iter().find(|(begins, _)| said.starts_with(begins)) {
            Some((_, sentence)) => (*sentence, said),
            None => match said.strip_prefix(DENIED) {
                Some(why) => ("Access Denied", why.trim_start()),
                None => (said, ""),
            },
        },
    };
    (message, Some(detail).filter(|detail| !detail.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The message is AWS's if there is one, and this server's explanation is kept as the detail.
    #[test]
    fn sentences_are_awss_and_details_ours() {
        let key = "The specified key does not exist.";
        assert_eq!(message_and_detail("NoSuchKey", ""), (key, None));
        assert_eq!(message_and_detail("NoSuchKey", key), (key, None));
        assert_eq!(
            message_and_detail("NoSuchKey", "it was deleted"),
            (key, Some("it was deleted"))
        );
        assert_eq!(message_and_detail("AccessDenied", ""), ("Access Denied", None));
        assert_eq!(
            message_and_detail("AccessDenied", "Request has expired"),
            ("Request has expired", None)
        );
        for (why, detail) in [("", None), ("nothing allows it", Some("nothing allows it"))] {
            let refusal = holdfast_engine_api::StoreError::AccessDenied { message: why.to_owned() };
            let text = refusal.to_string();
            assert_eq!(message_and_detail("AccessDenied", &text), ("Access Denied", detail));
        }
        let header = format!("{HEADER}: tagging");
        assert_eq!(of_header("tagging"), header);
        assert_eq!(message_and_detail("NotImplemented", &header), (&header[..], None));
        assert_eq!(message_and_detail("ServiceUnavailable", "set 3 is short").0, "set 3 is short");
        let number = message_and_detail("InvalidArgument", "invalid query: max-keys: abc").0;
        assert_eq!(number, "Provided max-keys not an integer or within integer range");
    }
}
