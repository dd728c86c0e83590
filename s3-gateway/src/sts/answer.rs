//! The XML of STS responses (STS API, version 2011-06-15).

use holdfast_iam::directory::sessions::SessionKeys;
use http::{HeaderValue, Response, StatusCode, header};
use quick_xml::escape::escape;
use s3s::{Body, S3Error};

use super::role::AssumedRole;
use crate::error::{detail_of, messages};

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";

/// S3's codes for invalid signatures and tokens, each with its STS equivalent (STS API, "Common
/// errors").
const CODES: [(&str, &str); 6] = [
    ("AuthorizationHeaderMalformed", "IncompleteSignature"),
    ("ExpiredToken", "ExpiredToken"),
    ("InvalidAccessKeyId", "InvalidClientTokenId"),
    ("InvalidToken", "InvalidClientTokenId"),
    ("RequestTimeTooSkewed", "SignatureDoesNotMatch"),
    ("SignatureDoesNotMatch", "SignatureDoesNotMatch"),
];

/// The result of an STS action.
pub(super) enum StsResult {
    /// `user` is `None` for root. Each user is a separate account, as in `aws:PrincipalAccount`.
    Identity {
        user: Option<String>,
        account: String,
        id: String,
    },
    Role {
        keys: SessionKeys,
        expires_micros: u64,
        role: AssumedRole,
    },
    Ldap {
        keys: SessionKeys,
        expires_micros: u64,
    },
    Federated {
        keys: SessionKeys,
        expires_micros: u64,
        role: AssumedRole,
        subject: String,
        audience: String,
    },
}

pub(super) fn answer(done: &StsResult, request_id: &str) -> Response<Body> {
    let (action, result) = match done {
        StsResult::Identity { user, account, id } => {
            let name = user.as_ref().map_or("root".to_owned(), |user| format!("user/{user}"));
            let (name, id, account) = (escape(&name), escape(id), escape(account));
            let result = format!(
                "<Arn>arn:aws:iam:::{name}</Arn><UserId>{id}</UserId><Account>{account}</Account>"
            );
            ("GetCallerIdentity", result)
        }
        StsResult::Role { keys, expires_micros, role } => {
            ("AssumeRole", assumed_role(role) + &credentials(keys, *expires_micros))
        }
        StsResult::Ldap { keys, expires_micros } => {
            ("AssumeRoleWithLDAPIdentity", credentials(keys, *expires_micros))
        }
        StsResult::Federated { keys, expires_micros, role, subject, audience } => {
            let credentials = assumed_role(role) + &credentials(keys, *expires_micros);
            let (subject, audience) = (escape(subject), escape(audience));
            let of = "SubjectFromWebIdentityToken";
            let result =
                format!("{credentials}<{of}>{subject}</{of}><Audience>{audience}</Audience>");
            ("AssumeRoleWithWebIdentity", result)
        }
    };
    xml(format!(
        "<{action}Response xmlns=\"{NAMESPACE}\"><{action}Result>{result}</{action}Result>\
         <ResponseMetadata><RequestId>{request_id}</RequestId></ResponseMetadata></{action}Response>"
    ))
}

fn assumed_role(AssumedRole { arn, id }: &AssumedRole) -> String {
    format!(
        "<AssumedRoleUser><Arn>{arn}</Arn><AssumedRoleId>{id}</AssumedRoleId></AssumedRoleUser>"
    )
}

fn credentials(keys: &SessionKeys, expires_micros: u64) -> String {
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_micros(expires_micros);
    format!(
        "<Credentials><AccessKeyId>{}</AccessKeyId><SecretAccessKey>{}</SecretAccessKey>\
         <SessionToken>{}</SessionToken><Expiration>{}</Expiration></Credentials>",
        escape(&keys.access_key),
        escape(keys.secret.reveal()),
        escape(keys.token.reveal()),
        humantime::format_rfc3339_seconds(time),
    )
}

/// Writes an error in the format of STS.
pub(crate) fn refused(error: &S3Error, request_id: &str) -> Response<Body> {
    let code = error.code().as_str();
    let (message, detail) = messages::message_and_detail(code, error.message().unwrap_or_default());
    let message = match detail.or_else(|| detail_of(error)) {
        Some(detail) => format!("{}: {detail}", message.trim_end_matches('.')),
        None => message.to_owned(),
    };
    let renamed = CODES.iter().find(|(known, _)| *known == code);
    let (code, status) = match renamed {
        Some((_, code)) => (*code, StatusCode::FORBIDDEN),
        None => (code, error.status_code().unwrap_or(StatusCode::BAD_REQUEST)),
    };
    let mut answer = xml(format!(
        "<ErrorResponse xmlns=\"{NAMESPACE}\"><Error><Type>Sender</Type><Code>{}</Code><Message>{}</Message></Error>\
         <RequestId>{request_id}</RequestId></ErrorResponse>",
        escape(code),
        escape(message.trim()),
    ));
    *answer.status_mut() = status;
    answer
}

fn xml(text: String) -> Response<Body> {
    let whole = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{text}");
    let mut answer = Response::new(Body::from(whole));
    let kind = HeaderValue::from_static("text/xml");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    // The response may contain secrets.
    answer.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Any origin may call STS, as at AWS. That is safe because a script must supply the credentials
    // itself, and browsers add none.
    let anybody = HeaderValue::from_static("*");
    answer.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, anybody);
    answer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{denied, invalid};

    /// Goal: a refused signature or token gets the STS code that SDKs know, and keeps its
    /// explanation. Method: convert S3 errors to the STS format.
    #[test]
    fn refusals_are_those_of_sts() {
        let detail = [("Detail", "check the secret key")];
        for (error, status, code, said) in [
            (denied("SignatureDoesNotMatch", None, &detail), 403, "SignatureDoesNotMatch", "check"),
            (denied("InvalidAccessKeyId", None, &[]), 403, "InvalidClientTokenId", "records."),
            (invalid("InvalidToken", ""), 403, "InvalidClientTokenId", "malformed"),
            (invalid("ExpiredToken", ""), 403, "ExpiredToken", "expired"),
            (
                invalid("MalformedPolicyDocument", "no JSON"),
                400,
                "MalformedPolicyDocument",
                "no JSON",
            ),
        ] {
            let answer = refused(&error, "1");
            assert_eq!(answer.status().as_u16(), status, "{code}");
            let body = answer.body().bytes().expect("it is in memory");
            let text = String::from_utf8_lossy(&body);
            assert!(
                text.contains(&format!("<Code>{code}</Code>")) && text.contains(said),
                "{text}"
            );
        }
    }
}
