//! STS, tested with the requests of SDKs, MinIO's clients and browsers, through the whole service
//! over HTTP.

use std::sync::Arc;

use crate::support::{ACCESS_KEY, Answer, Call, Harness, now};
use holdfast_macros::dyn_async;
use holdfast_services::openid::{WebClaims, WebIdentity, WebIdentityError};

/// A call with these parameters in its body.
fn form(parameters: &str) -> Call {
    let call = Call::new("POST", "/").header("content-type", "application/x-www-form-urlencoded");
    call.body(format!("{parameters}&Version=2011-06-15"))
}

/// Signs `call` with the temporary credentials in `given`.
fn by_session(call: Call, given: &Answer) -> Call {
    let mut call = call.header("x-amz-security-token", &given.tag("SessionToken"));
    (call.access_key, call.secret_key) = (given.tag("AccessKeyId"), given.tag("SecretAccessKey"));
    call
}

/// `GetCallerIdentity` distinguishes root from users, also with temporary credentials, and no user
/// can be named `root`.
#[tokio::test]
async fn root_is_told_from_users() {
    let harness = Harness::new();
    harness.user("alice", "").await;
    for (call, arn, account) in [
        (form("Action=GetCallerIdentity"), "arn:aws:iam:::root", ACCESS_KEY),
        (form("Action=GetCallerIdentity").by("alice"), "arn:aws:iam:::user/alice", "alice"),
    ] {
        let own = call.clone().send(&harness).await;
        let mut asked = form("Action=AssumeRole");
        (asked.access_key, asked.secret_key) = (call.access_key.clone(), call.secret_key.clone());
        let given = asked.send(&harness).await;
        let session = by_session(call, given.ok()).send(&harness).await;
        for answer in [own, session] {
            let reported = (answer.ok().tag("Arn"), answer.tag("Account"));
            assert_eq!(reported, (arn.to_owned(), account.to_owned()));
        }
    }
    let body = r#"{"add-user": {"user": "root", "secret_key": "secret-of-root", "policies": [], "groups": []}}"#;
    let call = Call::new("POST", "/minio/admin/holdfast/v1/users").body(body);
    let refused = call.send(&harness).await;
    assert_eq!(refused.status, 400, "{}", refused.text());
    assert!(refused.text().contains("the name is reserved for the root user"), "{refused:?}");
}

/// Unsupported actions, and unsupported parameters that would limit or name a session, get an error
/// that names them. Parameters without an effect are accepted.
#[tokio::test]
async fn parameters_that_are_not_there_are_refused_by_name() {
    let harness = Harness::new();
    for (asked, missing) in [
        ("GetCallerIdentity&Tags.member.1.Key=team", "GetCallerIdentity with Tags"),
        ("AssumeRole&PolicyArns.member.1.arn=a", "AssumeRole with PolicyArns"),
        ("GetSessionToken", "the STS action \"GetSessionToken\""),
    ] {
        let answer = form(&format!("Action={asked}")).send(&harness).await;
        answer.refused(501, "NotImplemented");
        let message = answer.tag("Message").replace("&quot;", "\"");
        assert_eq!(message, format!("{missing} is not implemented"));
    }
    let role = "AssumeRole&RoleArn=arn&RoleSessionName=n&ExternalId=7&Policy=&DurationSeconds=900";
    let tags = "Tags.member.1.Key=team&Tags.member.1.Value=red&TransitiveTagKeys.member.1=team";
    form(&format!("Action={role}&{tags}&SourceIdentity=ann")).send(&harness).await.ok();
}

/// STS parameters may be in the query string, and scripts from any origin may read the responses,
/// including errors.
#[tokio::test]
async fn parameters_may_stand_in_the_url() {
    let harness = Harness::new();
    for (action, status) in [("AssumeRole", 200), ("AssumeRoleWithSAML", 501)] {
        let call = Call::new("POST", &format!("/?Action={action}&DurationSeconds=900"));
        let answer = call.header("origin", "https://site.example").send(&harness).await;
        assert_eq!(answer.status, status, "{}", answer.text());
        assert_eq!(answer.header("access-control-allow-origin"), "*");
        assert_eq!(answer.header("access-control-allow-credentials"), "");
    }
}

/// A policy can limit the lifetime of temporary credentials with `sts:DurationSeconds`.
#[tokio::test]
async fn the_length_of_sessions_can_be_bounded() {
    let harness = Harness::new();
    let long = r#"{"Effect": "Deny", "Action": "sts:AssumeRole",
        "Condition": {"NumericGreaterThan": {"sts:DurationSeconds": 3600}}}"#;
    harness.user("alice", long).await;
    for (seconds, status) in
        [("", 200), ("&DurationSeconds=3600", 200), ("&DurationSeconds=3601", 403)]
    {
        let asked = form(&format!("Action=AssumeRole{seconds}")).by("alice");
        assert_eq!(asked.send(&harness).await.status, status, "{seconds}");
    }
}

/// A wrong signature, access key or token, and a missing signature, get errors in the STS format
/// with CORS headers.
#[tokio::test]
async fn refusals_are_in_the_form_of_sts() {
    let harness = Harness::new();
    let asked = || form("Action=GetCallerIdentity");
    let (mut forged, mut unknown) = (asked(), asked());
    forged.secret_key.push('x');
    unknown.access_key.push('x');
    let token = asked().header("x-amz-security-token", "none");
    for (answer, code) in [
        (forged.send(&harness).await, "SignatureDoesNotMatch"),
        (unknown.send(&harness).await, "InvalidClientTokenId"),
        (token.send(&harness).await, "InvalidClientTokenId"),
        (asked().send_unsigned(&harness).await, "MissingAuthenticationToken"),
    ] {
        answer.refused(403, code);
        assert!(
            answer.text().contains("<ErrorResponse xmlns=\"https://sts.amazonaws.com/"),
            "{code}"
        );
        assert_eq!(answer.header("access-control-allow-origin"), "*");
    }
    let unsigned = form("Action=AssumeRole").send_unsigned(&harness).await;
    assert!(unsigned.tag("Message").ends_with("the request has no signature"), "{unsigned:?}");
}

/// Goal: SDKs that require `AssumedRoleUser` can read the response. Method: both actions, with a
/// role, without one, and with a session name that XML could not hold.
#[tokio::test]
async fn responses_name_the_assumed_role() {
    let harness = Harness::with(|config| config.web_identity = Some(Arc::new(Naming)));
    let role = "RoleArn=arn:aws:iam::123456789012:role/team/backup&RoleSessionName=a%3Cb";
    for action in ["AssumeRole", "AssumeRoleWithWebIdentity&WebIdentityToken=readonly%0A"] {
        let named = form(&format!("Action={action}&{role}")).send(&harness).await;
        assert_eq!(named.ok().tag("Arn"), "arn:aws:sts::123456789012:assumed-role/backup/a-b");
        let id = named.tag("AssumedRoleId");
        assert!(id.starts_with("AROA") && id.ends_with(":a-b"), "{id}");
        let unnamed = form(&format!("Action={action}")).send(&harness).await;
        let key = unnamed.ok().tag("AccessKeyId");
        assert_eq!(unnamed.tag("Arn"), format!("arn:aws:sts:::assumed-role/holdfast/{key}"));
    }
}

/// Goal: a policy that a token names can limit the session, and the client's own session policy has
/// no say in that. Method: durations on both sides of the limit, and none.
#[tokio::test]
async fn web_identity_obeys_a_deny() {
    let harness = Harness::with(|config| config.web_identity = Some(Arc::new(Naming)));
    let long = r#"{"Effect": "Deny", "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": {"NumericGreaterThan": {"sts:DurationSeconds": 3600}}}"#;
    harness.user("alice", long).await;
    harness.pass_time();
    for (more, status) in [
        ("", 200),
        ("&DurationSeconds=3600", 200),
        ("&DurationSeconds=3601", 403),
        (r#"&Policy={"Statement":{"Effect":"Deny","NotAction":"s3:*","Resource":"*"}}"#, 200),
    ] {
        let token = "WebIdentityToken=readonly,of-alice";
        let asked = form(&format!("Action=AssumeRoleWithWebIdentity&{token}{more}"));
        assert_eq!(asked.send_unsigned(&harness).await.status, status, "{more}");
    }
}

/// An identity provider whose tokens are names of policies.
struct Naming;

#[dyn_async]
impl WebIdentity for Naming {
    async fn verify(&self, token: &str, _: Option<&str>) -> Result<WebClaims, WebIdentityError> {
        let policies = token.split(',').map(str::to_owned).collect();
        Ok(WebClaims { policies, expires: now() + 900, ..WebClaims::default() })
    }
}

/// A token is refused if none of the policies that it names exists. The error names them, so that a
/// typo at the provider can be found.
#[tokio::test]
async fn tokens_name_policies_that_are_there() {
    let harness = Harness::with(|config| config.web_identity = Some(Arc::new(Naming)));
    for (token, status) in [("readonly", 200), ("readonly,raedwrite", 200), ("raedonly", 400)] {
        let asked = form(&format!("Action=AssumeRoleWithWebIdentity&WebIdentityToken={token}"));
        let answer = asked.send_unsigned(&harness).await;
        assert_eq!(answer.status, status, "{token}");
        assert_eq!(answer.text().contains("there is no policy named raedonly"), status == 400);
    }
}
