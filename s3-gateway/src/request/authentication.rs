//! Verifies request signatures, and determines the sender and how the body is signed.
//!
//! INV-GATE-4: no part of a request is acted on before its signature is verified, with a known key,
//! over the method, host, path, query and signed headers as they were received. A request without a
//! signature is anonymous, unless it comes from this process ([`crate::local`]).
//!
//! Codes, statuses and messages are AWS's, because SDKs and tools compare them. Older clients
//! use [`version_2`].

pub(crate) mod version_2;

use holdfast_sigv4::{
    ALGORITHM, Chain, Claim, ClaimError, ReceivedRequest, SigningKey, UNSIGNED_PAYLOAD, date,
};
use http::{HeaderMap, StatusCode, header, request::Parts};
use s3s::{S3Error, S3ErrorCode, S3Result};
use sha2::{Digest as _, Sha256};
use time::{OffsetDateTime, format_description::well_known::Rfc2822};

use crate::{
    body::request_body::Payload,
    context::{Resource, Signature, is_sts_request},
    error::{denied, invalid, messages::EXPIRED_KEY, refusal_log, s3_error, with_elements},
    identity::{Caller, Users, facts::SignatureFacts},
    local::{LocalIdentity, LocalKey},
    query::{Pair, value},
};

/// The most that a client's clock may be off. S3: 15 minutes.
const CLOCK_SKEW_SECONDS_MAX: i64 = 900;

/// The longest validity of a presigned URL. S3: 7 days.
const PRESIGNED_SECONDS_MAX: i64 = 604_800;

const CONTENT_HASH: &str = "x-amz-content-sha256";

/// The header or query parameter with the session token of temporary credentials.
const TOKEN: &str = "X-Amz-Security-Token";

/// What a signature covers.
#[derive(Debug, Default)]
pub(crate) struct Covered {
    /// The names of the signed headers, in lower case.
    headers: Vec<String>,
    /// The resource that a Version 2 signature names instead of a host and path.
    /// [`crate::request::validation`] compares it with the request's resource.
    pub(crate) resource: Option<Resource>,
    /// Whether a Version 4 signature covers the SHA-256 of the body.
    pub(crate) body: bool,
}

impl FromIterator<String> for Covered {
    fn from_iter<I: IntoIterator<Item = String>>(headers: I) -> Self {
        Self { headers: headers.into_iter().collect(), resource: None, body: false }
    }
}

/// The result of authenticating a request, which may be anonymous.
#[derive(Debug)]
pub(crate) struct VerifiedRequest {
    pub(crate) access_key: String,
    pub(crate) covered: Covered,
    pub(crate) payload: Payload,
    pub(crate) signature: Signature,
    /// The properties of the signature that policy conditions can test.
    pub(crate) signed: SignatureFacts,
    pub(crate) caller: Caller,
}

impl VerifiedRequest {
    /// An anonymous request. `payload` is its `x-amz-content-sha256`, which must not announce
    /// signed chunks.
    fn anonymous_request(payload: Option<&str>) -> S3Result<Self> {
        check_payload_name(payload)?;
        let payload = match payload {
            Some(name) if framing(name).is_some_and(|(signed, _)| signed) => {
                let detail = "the chunks are signed, but the request is not";
                return Err(denied("AccessDenied", None, &[("Detail", detail)]));
            }
            payload => self::payload(payload, || unreachable!("signed chunks were rejected above")),
        };
        Ok(Self {
            access_key: String::new(),
            covered: Covered::default(),
            payload,
            signature: Signature(String::new()),
            signed: SignatureFacts::default(),
            caller: Caller::Anonymous,
        })
    }

    pub(crate) fn covers(&self, name: &str) -> bool {
        self.covered.headers.iter().any(|known| known == name)
    }
}

/// Where a request carries its signature.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SignatureLocation {
    Header,
    Query,
}

/// A parsed signature that is not verified yet, with the date and payload hash that it covers.
struct SignedRequest<'r> {
    location: SignatureLocation,
    claim: Claim<'r>,
    date: String,
    /// The value of `x-amz-content-sha256`.
    payload: Option<&'r str>,
}

/// Verifies the signature of a request. A request without one is accepted as anonymous.
///
/// # Errors
/// When the host, payload hash, signature or credentials are invalid or expired, or the users
/// cannot be read.
pub(crate) async fn verify(
    parts: &Parts,
    host: &str,
    query: &[Pair<'_>],
    users: &Users,
    now: i64,
) -> S3Result<VerifiedRequest> {
    check_host(&parts.headers, host)?;
    let headers = &parts.headers;
    let is_presigned = ["X-Amz-Signature", "X-Amz-Algorithm", "X-Amz-Credential"]
        .iter()
        .any(|name| value(query, name).is_some());
    let local = LocalIdentity::of(parts);
    let has_header = local.is_some() || headers.contains_key(header::AUTHORIZATION);
    refuse_two_signatures([has_header, is_presigned, version_2::is_claimed(query)])?;
    if let Some(identity) = local {
        return Box::pin(verify_local(identity, parts, users, now)).await;
    }
    if version_2::is_claimed(query) || version_2::in_header(headers).is_some() {
        return Box::pin(version_2::verify(parts, host, query, users, now)).await;
    }
    if !is_presigned && !has_header {
        return VerifiedRequest::anonymous_request(
            headers.get(CONTENT_HASH).and_then(|name| name.to_str().ok()),
        );
    }
    let signed = match is_presigned {
        true => by_query(&parts.headers, query, now)?,
        false => by_header(parts, now)?,
    };
    if !signed.claim.covers("host") {
        return Err(not_signed("host"));
    }
    check_payload_name(signed.payload)?;
    let access_key = signed.claim.access_key;
    let token = value(query, TOKEN).or_else(|| headers.get(TOKEN)?.to_str().ok());
    let SignedRequest { claim, date, .. } = &signed;
    let (caller, secret) = match signer(users, access_key, token).await {
        Err(unknown) if *unknown.code() == S3ErrorCode::InvalidAccessKeyId => {
            let expired = Box::pin(expired_key(parts, host, query, &signed, users, now)).await;
            return Err(expired.unwrap_or(unknown));
        }
        found => found?,
    };
    let key = SigningKey::new(&secret, claim.day, claim.region, claim.service);
    let Some(signed_hash) = signed_payload(parts, host, query, &signed, &key) else {
        return Err(mismatch(parts, host, query, &signed, &key));
    };
    let chain = || Chain::new(key.clone(), date, claim.signature);
    let payload = payload(signed.payload, chain);
    let signature = Signature(claim.signature.to_ascii_lowercase());
    let access_key = access_key.to_owned();
    let facts = signed.facts(query);
    let is_hash_signed = signed_hash != UNSIGNED_PAYLOAD || !facts.omits_payload;
    let body = is_hash_signed && matches!(payload, Payload::Hashed(_));
    let covered = Covered { headers: signed.claim.headers, resource: None, body };
    Ok(VerifiedRequest { access_key, covered, payload, signature, signed: facts, caller })
}

/// Checks the identity of a request from this process. To policies, a request with a key looks as
/// if it was signed in its headers just now.
async fn verify_local(
    identity: &LocalIdentity,
    parts: &Parts,
    users: &Users,
    now: i64,
) -> S3Result<VerifiedRequest> {
    let anonymous = VerifiedRequest::anonymous_request(None)?;
    let (access_key, caller, signed) = match identity {
        LocalIdentity::Anonymous => return Ok(anonymous),
        LocalIdentity::Node(name) => ((*name).to_owned(), Caller::Root, SignatureFacts::default()),
        LocalIdentity::Key(LocalKey { access_key, secret_key, session_token }) => {
            let (caller, secret) = signer(users, access_key, session_token.as_deref()).await?;
            // The time that it takes to compare hashes reveals nothing about the secret key.
            if Sha256::digest(secret.as_bytes()) != Sha256::digest(secret_key.as_bytes()) {
                refusal_log::note_signature("", parts.uri.path());
                let elements =
                    [("AWSAccessKeyId", access_key.as_str()), ("Detail", "check the secret key")];
                return Err(denied("SignatureDoesNotMatch", None, &elements));
            }
            let signed = SignatureFacts {
                kind: Some("REST-HEADER"),
                version: Some(ALGORITHM),
                signed_at: Some(now),
                omits_payload: false,
                fixes_range: false,
            };
            (access_key.clone(), caller, signed)
        }
    };
    let covered = parts.headers.keys().map(ToString::to_string).collect();
    Ok(VerifiedRequest { access_key, covered, signed, caller, ..anonymous })
}

impl SignedRequest<'_> {
    fn facts(&self, query: &[Pair<'_>]) -> SignatureFacts {
        let is_presigned = self.location == SignatureLocation::Query;
        let hash = value(query, "X-Amz-Content-Sha256").filter(|hash| *hash != UNSIGNED_PAYLOAD);
        SignatureFacts {
            kind: Some(if is_presigned { "REST-QUERY-STRING" } else { "REST-HEADER" }),
            version: Some(ALGORITHM),
            signed_at: date::parse(&self.date),
            omits_payload: is_presigned && hash.is_none() && !self.claim.covers(CONTENT_HASH),
            fixes_range: is_presigned && self.claim.covers("range"),
        }
    }
}

/// Looks up the caller and the secret key of an access key.
async fn signer(
    users: &Users,
    access_key: &str,
    token: Option<&str>,
) -> S3Result<(Caller, String)> {
    // SDKs send an empty token if its environment variable is set but empty.
    let token = token.filter(|token| !token.is_empty());
    let signer = users.signer(access_key, token).await.map_err(s3_error)?;
    signer.ok_or_else(|| {
        let named = [("AWSAccessKeyId", access_key)];
        match token {
            Some(_) => with_elements(invalid("InvalidToken", ""), &named),
            None => denied("InvalidAccessKeyId", None, &named),
        }
    })
}

/// The error for a request that was signed with an expired key. Without the secret key, a client
/// cannot tell that key from an unknown one.
async fn expired_key(
    parts: &Parts,
    host: &str,
    query: &[Pair<'_>],
    signed: &SignedRequest<'_>,
    users: &Users,
    now: i64,
) -> Option<S3Error> {
    let claim = &signed.claim;
    let directory = users.directory().await.ok()?;
    let until = u64::try_from(now + 1).ok()?.saturating_mul(1_000_000);
    let has_expired = (1..until).contains(&directory.key(claim.access_key)?.expires_micros);
    let has_signed = |secret: &str| {
        let key = SigningKey::new(secret, claim.day, claim.region, claim.service);
        signed_payload(parts, host, query, signed, &key).is_some()
    };
    if !has_expired || !directory.secret_matches(claim.access_key, has_signed) {
        return None;
    }
    // Anyone may have a presigned URL, so it does not show that an application needs a new key.
    if signed.location == SignatureLocation::Header {
        refusal_log::note_expired_key(claim.access_key);
    }
    Some(denied("InvalidAccessKeyId", Some(EXPIRED_KEY), &[("AWSAccessKeyId", claim.access_key)]))
}

/// Refuses a request whose signature could be valid for more than one host.
fn check_host(headers: &HeaderMap, host: &str) -> S3Result<()> {
    if headers.get_all(header::HOST).iter().nth(1).is_some() {
        return Err(invalid("InvalidRequest", "the request specifies two hosts"));
    }
    // White space is not signed, so an attacker could add some to a captured request and change its
    // host.
    if host.contains(char::is_whitespace) {
        return Err(invalid("InvalidRequest", "the host contains white space"));
    }
    Ok(())
}

fn refuse_two_signatures(signatures: [bool; 3]) -> S3Result<()> {
    if signatures.into_iter().filter(|is_there| *is_there).count() > 1 {
        let message = "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature query \
                       string parameter or the Authorization header should be specified";
        return Err(invalid("InvalidArgument", message));
    }
    Ok(())
}

/// The error for a request that must be signed by version 4.
pub(crate) fn version_2_refused() -> S3Error {
    // s3cmd compares this message, and returns to version 4 when it reads it.
    let message = "The authorization mechanism you have provided is not supported. Please use \
                   AWS4-HMAC-SHA256.";
    let detail = "Signature Version 2 does not sign the parameters of this request; \
                  set signature_version = s3v4";
    with_elements(invalid("InvalidRequest", message), &[("Detail", detail)])
}

fn by_header(parts: &Parts, now: i64) -> S3Result<SignedRequest<'_>> {
    let headers = &parts.headers;
    // Region names may hold any UTF-8.
    let text =
        headers.get(header::AUTHORIZATION).map(|value| std::str::from_utf8(value.as_bytes()));
    let text =
        text.transpose().map_err(|_| invalid("InvalidArgument", "Authorization is not UTF-8"))?;
    let text = text.map(str::trim).unwrap_or_default();
    if text.is_empty() {
        let detail = "anonymous access is disabled; sign the request";
        return Err(denied("AccessDenied", None, &[("Detail", detail)]));
    }
    let Some(fields) = text.strip_prefix(ALGORITHM) else {
        let message = "Unsupported Authorization Type";
        let named = [("ArgumentName", "Authorization"), ("ArgumentValue", text)];
        return Err(with_elements(invalid("InvalidArgument", message), &named));
    };
    let malformed = |flaw: ClaimError| {
        let message = format!("The authorization header is malformed; {flaw}");
        invalid("AuthorizationHeaderMalformed", message)
    };
    let claim = Claim::of_header(fields).map_err(malformed)?;
    if !is_sts_request(parts) {
        claim.is_for("s3").map_err(malformed)?;
    }
    let date = dated(headers)?;
    claim.is_of(&date).map_err(malformed)?;
    check_clock(&date, now)?;
    let payload = headers.get(CONTENT_HASH).map(|value| value.to_str().unwrap_or_default());
    if payload.is_none() {
        let message = "Missing required header for this request: x-amz-content-sha256";
        return Err(invalid("InvalidRequest", message));
    }
    Ok(SignedRequest { location: SignatureLocation::Header, claim, date, payload })
}

/// `x-amz-date`, or else `Date` in any of its forms.
fn dated(headers: &HeaderMap) -> S3Result<String> {
    let sent = headers.get("x-amz-date").or_else(|| headers.get(header::DATE));
    sent.and_then(|value| normalize_date(value.to_str().ok()?.trim())).ok_or_else(|| {
        let message = "AWS authentication requires a valid Date or x-amz-date header";
        denied("AccessDenied", Some(message), &[])
    })
}

/// Converts a date to the form `20130524T000000Z`.
fn normalize_date(text: &str) -> Option<String> {
    if date::parse(text).is_some() {
        return Some(text.to_owned());
    }
    if let Ok(time) = httpdate::parse_http_date(text) {
        return Some(date::text(OffsetDateTime::from(time).unix_timestamp()));
    }
    // The parser recurses into date comments, which are in parentheses. No client sends them.
    if text.contains('(') {
        return None;
    }
    // s3cmd writes the zone as `+0000`, and rclone as `UTC`.
    let time = OffsetDateTime::parse(&text.replace("UTC", "GMT"), &Rfc2822).ok()?;
    Some(date::text(time.unix_timestamp()))
}

fn check_clock(text: &str, now: i64) -> S3Result<()> {
    let seconds = date::parse(text).unwrap_or_default();
    if (now - seconds).abs() <= CLOCK_SKEW_SECONDS_MAX {
        return Ok(());
    }
    let allowed = (CLOCK_SKEW_SECONDS_MAX * 1000).to_string();
    let elements = [
        ("RequestTime", text),
        ("ServerTime", &date::text(now)),
        ("MaxAllowedSkewMilliseconds", &allowed),
    ];
    Err(denied("RequestTimeTooSkewed", None, &elements))
}

fn by_query<'r>(
    headers: &'r HeaderMap,
    query: &'r [Pair<'_>],
    now: i64,
) -> S3Result<SignedRequest<'r>> {
    let bad = |message: String| invalid("AuthorizationQueryParametersError", message);
    let fields = ["Algorithm", "Credential", "Date", "Expires", "SignedHeaders", "Signature"];
    let names = fields.map(|field| format!("X-Amz-{field}"));
    let of = |at: usize| value(query, &names[at]).filter(|text| !text.is_empty());
    if let Some(missing) = (0..names.len()).find(|at| of(*at).is_none()) {
        let message = "Query-string authentication version 4 requires the X-Amz-Algorithm, X-Amz-Credential, \
                       X-Amz-Signature, X-Amz-Date, X-Amz-SignedHeaders, and X-Amz-Expires parameters.";
        let detail = format!("{} is missing", names[missing]);
        return Err(with_elements(bad(message.to_owned()), &[("Detail", &detail)]));
    }
    let [algorithm, credential, day, expires, signed, signature] =
        [0, 1, 2, 3, 4, 5].map(|at| of(at).unwrap_or_default());
    if algorithm != ALGORITHM {
        return Err(bad(format!("X-Amz-Algorithm only supports \"{ALGORITHM}\"")));
    }
    let malformed = |flaw| bad(format!("Error parsing the X-Amz-Credential parameter; {flaw}"));
    let claim = Claim::new(credential, signed, signature).map_err(malformed)?;
    claim.is_for("s3").map_err(malformed)?;
    if date::parse(day).is_none() {
        let form = "yyyyMMdd'T'HHmmss'Z'";
        return Err(bad(format!("X-Amz-Date must be in the ISO8601 Long Format \"{form}\"")));
    }
    claim.is_of(day).map_err(malformed)?;
    check_life(day, expires, now)?;
    let said = value(query, "X-Amz-Content-Sha256");
    let sent = headers.get(CONTENT_HASH).map(|value| value.to_str().unwrap_or_default());
    // The header need not be signed, so it must not replace a hash in the URL.
    let payload = said.filter(|said| *said != UNSIGNED_PAYLOAD).or(sent).or(said);
    Ok(SignedRequest { location: SignatureLocation::Query, claim, date: day.to_owned(), payload })
}

/// Checks that a presigned URL with the date `day` is valid now.
fn check_life(day: &str, expires: &str, now: i64) -> S3Result<()> {
    let bad = |message: String| Err(invalid("AuthorizationQueryParametersError", message));
    let Ok(seconds) = expires.parse::<i64>() else {
        return bad("X-Amz-Expires should be a number".to_owned());
    };
    if seconds > PRESIGNED_SECONDS_MAX {
        // Clients' tests expect 403 for a lifetime that is too long, and 400 for a non-number.
        let message = format!(
            "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be less \
             than {PRESIGNED_SECONDS_MAX} seconds"
        );
        return Err(denied("AuthorizationQueryParametersError", Some(&message), &[]));
    }
    let begins = date::parse(day).unwrap_or_default();
    if begins > now + CLOCK_SKEW_SECONDS_MAX {
        return Err(denied("AccessDenied", Some("Request is not valid yet"), &[]));
    }
    let ends = begins.saturating_add(seconds);
    if seconds < 1 || now > ends {
        let elements = [
            ("X-Amz-Expires", expires),
            ("Expires", &date::text(ends)),
            ("ServerTime", &date::text(now)),
        ];
        return Err(denied("AccessDenied", Some("Request has expired"), &elements));
    }
    Ok(())
}

/// Refuses a malformed payload hash. The error would otherwise be a signature mismatch, which would
/// make users check their keys.
fn check_payload_name(payload: Option<&str>) -> S3Result<()> {
    let Some(name) = payload else { return Ok(()) };
    let is_hash = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_hash || name == UNSIGNED_PAYLOAD || framing(name).is_some() {
        return Ok(());
    }
    let message = "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-UNSIGNED-PAYLOAD-TRAILER, \
                   STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER or a valid \
                   sha256 value.";
    let named = [("ArgumentName", CONTENT_HASH), ("ArgumentValue", name)];
    Err(with_elements(invalid("InvalidArgument", message), &named))
}

/// For an `aws-chunked` payload type: whether its chunks are signed, and whether trailers follow.
fn framing(name: &str) -> Option<(bool, bool)> {
    match name {
        "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Some((false, true)),
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => Some((true, false)),
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => Some((true, true)),
        _ => None,
    }
}

fn payload(name: Option<&str>, chain: impl Fn() -> Chain) -> Payload {
    let name = name.unwrap_or(UNSIGNED_PAYLOAD);
    if let Some((signed, trailers)) = framing(name) {
        return Payload::Chunked { chain: signed.then(chain), trailers };
    }
    let mut hash = [0; 32];
    match hex::decode_to_slice(name, &mut hash) {
        Ok(()) => Payload::Hashed(hash),
        Err(_) => Payload::Plain,
    }
}

/// The payload hash with which the signature matches the request; `None` if it does not match. A
/// presigned URL may be signed with the payload's hash or with `UNSIGNED-PAYLOAD`, because the body
/// is usually unknown when a URL is signed.
fn signed_payload<'r>(
    parts: &Parts,
    host: &str,
    query: &[Pair<'_>],
    signed: &SignedRequest<'r>,
    key: &SigningKey,
) -> Option<&'r str> {
    let headers = covered(&parts.headers, host, query, &signed.claim)?;
    let query = signed_query(query);
    let mut sent = sent(parts, &query, headers, "", &signed.date);
    let is_read = parts.method.is_safe();
    let raw_query = parts.uri.query().unwrap_or_default();
    let mut is_signed = |payload| {
        sent.payload = payload;
        sent.is_signed(key, &signed.claim)
            || (is_read && sent.is_signed_as_bytes(raw_query, key, &signed.claim))
    };
    let said = signed.payload.unwrap_or(UNSIGNED_PAYLOAD);
    if is_signed(said) {
        return Some(said);
    }
    let may_omit = signed.location == SignatureLocation::Query && said != UNSIGNED_PAYLOAD;
    (may_omit && is_signed(UNSIGNED_PAYLOAD)).then_some(UNSIGNED_PAYLOAD)
}

type HeaderValues<'r> = Vec<(&'r str, &'r [u8])>;

/// The values of all signed headers; `None` if one is missing. Three kinds of signed headers may be
/// absent from the request's headers: the host in HTTP/2, an `Expect` that a proxy has handled, and
/// headers that the signer moved into the query (AWS SDK for JavaScript 2).
fn covered<'r>(
    headers: &'r HeaderMap,
    host: &'r str,
    query: &'r [Pair<'_>],
    claim: &'r Claim<'_>,
) -> Option<HeaderValues<'r>> {
    let moved = |name: &str| query.iter().find(|(moved, _)| moved.eq_ignore_ascii_case(name));
    let mut values = Vec::with_capacity(claim.headers.len());
    for name in claim.headers.iter().map(String::as_str) {
        match name {
            "host" => values.push((name, host.as_bytes())),
            _ if headers.contains_key(name) => {
                values.extend(headers.get_all(name).iter().map(|value| (name, value.as_bytes())));
            }
            "expect" => values.push((name, b"100-continue")),
            _ => values.push((name, moved(name)?.1.as_bytes())),
        }
    }
    Some(values)
}

fn signed_query<'q>(query: &'q [Pair<'_>]) -> Vec<Pair<'q>> {
    let others = query.iter().filter(|(name, _)| name != "X-Amz-Signature");
    others.map(|(name, value)| ((&**name).into(), (&**value).into())).collect()
}

fn sent<'r>(
    parts: &'r Parts,
    query: &'r [Pair<'r>],
    headers: HeaderValues<'r>,
    payload: &'r str,
    date: &'r str,
) -> ReceivedRequest<'r> {
    ReceivedRequest {
        method: parts.method.as_str(),
        path: parts.uri.path(),
        query,
        headers,
        payload,
        date,
    }
}

/// Builds the `SignatureDoesNotMatch` error. As in S3, it shows the text that the server signed.
/// The error and the log also name the host and path, to help operators whose proxy changes them.
fn mismatch(
    parts: &Parts,
    host: &str,
    query: &[Pair<'_>],
    signed: &SignedRequest<'_>,
    key: &SigningKey,
) -> S3Error {
    let (claim, path) = (&signed.claim, parts.uri.path());
    refusal_log::note_signature(host, path);
    let comes = |name: &str| {
        matches!(name, "host" | "expect")
            || parts.headers.contains_key(name)
            || query.iter().any(|(moved, _)| moved.eq_ignore_ascii_case(name))
    };
    let missing = claim.headers.iter().find(|name| !comes(name));
    let detail = match missing {
        Some(name) => {
            format!("the signature covers the header {name}, which is missing from the request")
        }
        None => format!(
            "check the secret key; a proxy must forward the Host header and the path unchanged, \
             so S3 cannot be served below a path prefix: this node received Host {host} and \
             path {path}"
        ),
    };
    let query = signed_query(query);
    let payload = signed.payload.unwrap_or(UNSIGNED_PAYLOAD);
    let headers = covered(&parts.headers, host, &query, claim).unwrap_or_default();
    let canonical = sent(parts, &query, headers, payload, &signed.date).canonical();
    let elements = [
        ("AWSAccessKeyId", claim.access_key),
        ("StringToSign", &key.string_to_sign(&signed.date, &canonical)),
        ("SignatureProvided", claim.signature),
        ("CanonicalRequest", &String::from_utf8_lossy(&canonical)),
        ("Host", host),
        ("Path", path),
        ("Detail", &detail),
    ];
    denied("SignatureDoesNotMatch", None, &elements)
}

/// The error for a header that the signature does not cover.
pub(crate) fn not_signed(name: &str) -> S3Error {
    let message = "There were headers present in the request which were not signed";
    let mut error = denied("AccessDenied", Some(message), &[("HeadersNotSigned", name)]);
    error.set_status_code(StatusCode::FORBIDDEN);
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_lifetime_of_a_url_from_before_1970_does_not_overflow() {
        let error = check_life("19690101T000000Z", &i64::MIN.to_string(), 0).unwrap_err();
        assert_eq!(error.message(), Some("Request has expired"));
    }
}
