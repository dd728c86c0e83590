//! Every condition key has the right value for every way of authenticating, and is absent where it
//! should be. Each check uses a Deny that applies only if the key has the expected value, or is
//! absent. Requests come through a trusted proxy with TLS.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use holdfast_iam::directory::{Change, Directory};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::{LocalCaller, LocalKey, TrustedProxies, activity::ClientAddress};
use holdfast_services::openid::{WebClaims, WebIdentity, WebIdentityError};
use http::Request;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};

use crate::support::{ACCESS_KEY, Call, Harness, now, sign};

/// Stands for a value that is checked by its range.
const RECENT: &str = "recent";

type Values = BTreeMap<&'static str, &'static str>;

#[derive(Clone, Copy, PartialEq)]
enum Way {
    Header,
    Presigned,
    Form,
    Metrics,
    /// Metrics with a bearer token.
    Bearer,
    /// Unsigned, under the bucket's policy.
    Anonymous,
    /// Unsigned, with a token of the identity provider.
    WebToken,
    /// Signed with the credentials that such a token gave.
    Federated,
    /// From within the process, with a key.
    Local,
}

struct Entrance {
    action: &'static str,
    way: Way,
    call: Call,
    /// Keys beyond those that `values_of` returns for the `Way`.
    own: &'static [(&'static str, &'static str)],
}

struct Provider;

#[dyn_async]
impl WebIdentity for Provider {
    async fn verify(&self, _: &str, _: Option<&str>) -> Result<WebClaims, WebIdentityError> {
        let claims = jwt_keys().map(|key| (key.to_owned(), "claimed".to_owned()));
        Ok(WebClaims {
            provider: "idp".to_owned(),
            subject: "eve".to_owned(),
            policies: vec!["of-ann".to_owned()],
            claims: claims.collect(),
            expires: now() + 3_600,
            ..WebClaims::default()
        })
    }
}

fn jwt_keys() -> impl Iterator<Item = &'static str> {
    holdfast_iam::keys::all().filter(|key| key.starts_with("jwt:"))
}

fn sts(parameters: &str) -> Call {
    let call = Call::new("POST", "/").header("content-type", "application/x-www-form-urlencoded");
    call.body(format!("Action={parameters}&DurationSeconds=1000"))
}

fn web_token() -> Call {
    sts("AssumeRoleWithWebIdentity&WebIdentityToken=t")
}

/// The keys of every request that is authenticated in this way.
fn values_of(way: Way) -> Values {
    let mut values = Values::from([
        ("aws:CurrentTime", RECENT),
        ("aws:EpochTime", RECENT),
        ("aws:PrincipalIsAWSService", "false"),
        ("aws:PrincipalType", if way == Way::Anonymous { "Anonymous" } else { "User" }),
        ("aws:Referer", "https://site.example/"),
        ("aws:RequestedRegion", "us-east-1"),
        ("aws:ResourceAccount", ACCESS_KEY),
        ("aws:SecureTransport", "true"),
        ("aws:SourceIp", "203.0.113.9"),
        ("aws:UserAgent", "tester"),
        ("aws:ViaAWSService", "false"),
        ("s3:ResourceAccount", ACCESS_KEY),
    ]);
    let names = ["aws:PrincipalAccount", "aws:userid", "aws:username"];
    if matches!(way, Way::WebToken | Way::Federated) {
        values.extend(names.map(|key| (key, "idp/eve")));
        values.extend(jwt_keys().map(|key| (key, "claimed")));
        values.insert("aws:PrincipalArn", "arn:aws:iam:::user/idp/eve");
        values.extend([("aws:MultiFactorAuthPresent", "false"), ("aws:TokenIssueTime", RECENT)]);
    } else if way != Way::Anonymous {
        values.extend(names.map(|key| (key, "ann")));
        values.extend([("aws:PrincipalArn", "arn:aws:iam:::user/ann"), ("aws:groups", "staff")]);
    }
    let kind = match way {
        Way::Anonymous | Way::WebToken | Way::Bearer => return values,
        Way::Presigned => "REST-QUERY-STRING",
        Way::Form => "POST",
        Way::Header | Way::Metrics | Way::Federated | Way::Local => "REST-HEADER",
    };
    values.extend([("s3:authType", kind), ("s3:signatureAge", RECENT)]);
    values.insert("s3:signatureversion", "AWS4-HMAC-SHA256");
    if way != Way::Form {
        values.insert("s3:x-amz-content-sha256", "UNSIGNED-PAYLOAD");
    }
    values
}

/// A condition that holds only if the key has this value.
fn condition(key: &str, value: Option<&str>) -> Value {
    let range = |from: u64, to: u64, kind: &str| {
        let at_least = format!("{kind}GreaterThanEquals");
        let below = format!("{kind}LessThan");
        json!({at_least: {key: from}, below: {key: to}})
    };
    match value {
        None => json!({"Null": {key: true}}),
        Some(RECENT) if key == "s3:signatureAge" => range(0, 600_000, "Numeric"),
        Some(RECENT) => range(now() - 600, now() + 600, "Date"),
        Some(value) => {
            json!({"StringEquals": {key: value}, "ForAllValues:StringEquals": {key: value}})
        }
    }
}

async fn harness() -> Harness {
    let harness = Harness::with(|config| {
        config.trusted_proxies = TrustedProxies::read("10.0.0.1").expect("an address");
        config.web_identity = Some(Arc::new(Provider));
    });
    Call::new("PUT", "/bkt").send(&harness).await.ok();
    Call::new("PUT", "/bkt/k").header("x-amz-tagging", "KEY=old").send(&harness).await.ok();
    harness.user("ann", r#"{"Effect": "Allow", "Action": "*", "Resource": "*"}"#).await;
    harness.pass_time();
    let change = |directory: &mut Directory, now| {
        for group in ["staff", "disabled"] {
            let users = vec!["ann".to_owned()];
            directory.change(Change::AddMembers { group: group.to_owned(), users }, now)?;
        }
        let group = "disabled".to_owned();
        directory.change(Change::EnableGroup { group, is_enabled: false }, now)?;
        Ok(((), false))
    };
    harness.service.users().change(change).await.expect("the groups exist");
    harness.pass_time();
    harness
}

/// Makes `call` the form that uploads the object `new`.
fn form(call: Call) -> Request<Full<Bytes>> {
    let signer = sign::PolicySigner::new(&call);
    let mut fields = vec![
        ("key", "new".to_owned()),
        ("x-amz-storage-class", "STANDARD".to_owned()),
        ("x-amz-algorithm", "AWS4-HMAC-SHA256".to_owned()),
        ("x-amz-credential", signer.credential.clone()),
        ("x-amz-date", signer.date.clone()),
    ];
    let conditions = fields.iter().map(|(name, value)| json!({*name: value}));
    let conditions: Vec<Value> = conditions.chain([json!({"bucket": "bkt"})]).collect();
    let policy = json!({"expiration": "2999-01-01T00:00:00Z", "conditions": conditions});
    let policy = BASE64_STANDARD.encode(policy.to_string());
    fields.extend([("x-amz-signature", signer.sign(&policy)), ("policy", policy)]);
    let part = |name: &str, more: &str, value: &str| {
        format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"{more}\r\n\r\n{value}\r\n")
    };
    let body: String = fields.iter().map(|(name, value)| part(name, "", value)).collect();
    let body = body + &part("file", "; filename=\"f\"", "data") + "--b--\r\n";
    sign::unsigned(call.header("content-type", "multipart/form-data; boundary=b").body(body))
}

impl Entrance {
    async fn request(&self, harness: &Harness) -> Request<Full<Bytes>> {
        let mut call = self.call.clone().by("ann").payload("UNSIGNED-PAYLOAD");
        if self.way == Way::Federated {
            let given = web_token().send_unsigned(harness).await;
            call = call.header("x-amz-security-token", &given.ok().tag("SessionToken"));
            call.access_key = given.tag("AccessKeyId");
            call.secret_key = given.tag("SecretAccessKey");
        }
        let mut request = match self.way {
            Way::Header | Way::Metrics | Way::Federated => sign::signed(call).request,
            Way::Presigned => sign::presigned(call, 600),
            Way::Form => form(call),
            Way::Bearer => {
                let token = holdfast_sigv4::token::make(&call.access_key, &call.secret_key, None);
                sign::unsigned(call.header("authorization", &format!("Bearer {token}")))
            }
            Way::Anonymous | Way::WebToken | Way::Local => sign::unsigned(call),
        };
        let length = hyper::body::Body::size_hint(request.body()).lower();
        request.headers_mut().insert("content-length", length.into());
        for (name, value) in [
            ("referer", "https://site.example/"),
            ("user-agent", "tester"),
            ("x-forwarded-for", "203.0.113.9"),
            ("x-forwarded-proto", "https"),
        ] {
            request.headers_mut().insert(name, value.parse().expect("a value"));
        }
        request.extensions_mut().insert(ClientAddress(IpAddr::from([10, 0, 0, 1])));
        request
    }

    /// Whether the request is refused by a Deny with this condition.
    async fn is_denied(&self, harness: &Harness, condition: Value) -> bool {
        let allow = json!({"Effect": "Allow", "Action": "*", "Resource": "*"});
        let deny = json!({"Effect": "Deny", "Action": self.action, "Resource": "*",
            "Condition": condition});
        if self.way == Way::Anonymous {
            let statements = [allow, deny].map(|mut statement| {
                statement["Principal"] = json!("*");
                statement["Resource"] = json!("arn:aws:s3:::bkt/*");
                statement
            });
            let policy = json!({"Statement": statements}).to_string();
            Call::new("PUT", "/bkt?policy").body(policy).send(harness).await.ok();
        } else {
            harness.user("ann", &format!("{allow}, {deny}")).await;
        }
        harness.pass_time();
        // A denial checks the directory again, and would wait if the last check was a moment ago.
        harness.service.users().directory().await.expect("the store responds");
        harness.parts().1.advance_micros(60_000);
        let (parts, body) = self.request(harness).await.into_parts();
        if matches!(self.way, Way::Metrics | Way::Bearer) {
            return harness.service.caller(&parts).await.is_err();
        }
        let body = body.collect().await.expect("in memory").to_bytes();
        let answer = if self.way == Way::Local {
            let Call { access_key, secret_key, .. } = self.call.clone().by("ann");
            let key = LocalKey { access_key, secret_key, session_token: None };
            let request = Request::get(parts.uri.path()).body(body).expect("a valid path");
            harness.service.call_as(&LocalCaller::for_client(&parts, Some(key)), request).await
        } else {
            harness.service.handle(Request::from_parts(parts, s3s::Body::from(body))).await
        };
        let status = answer.status();
        let body = answer.into_body().collect().await.map(http_body_util::Collected::to_bytes);
        let text = String::from_utf8_lossy(&body.unwrap_or_default()).into_owned();
        let is_denied = text.contains("AccessDenied");
        assert!(is_denied || !status.is_client_error(), "{}: {status} {text}", self.action);
        is_denied
    }

    async fn check(self) {
        let harness = harness().await;
        let mut values = values_of(self.way);
        values.extend(self.own.iter().copied());
        let name = format!("{} {}", self.action, self.call.path);
        for key in holdfast_iam::keys::all() {
            let expected = values.get(key).copied();
            let is_denied = self.is_denied(&harness, condition(key, expected)).await;
            assert!(is_denied, "{name}: {key} is not {expected:?}");
        }
        let other = condition("aws:SourceIp", Some("10.0.0.1"));
        assert!(!self.is_denied(&harness, other).await, "{name} is denied whatever the condition");
    }
}

const OLD_TAG: (&str, &str) = ("s3:ExistingObjectTag/KEY", "old");
const CREATES: (&str, &str) = ("s3:ObjectCreationOperation", "true");

#[tokio::test]
async fn reads_have_their_condition_keys() {
    for way in [Way::Header, Way::Presigned, Way::Anonymous, Way::Federated, Way::Local] {
        let call = Call::new("GET", "/bkt/k");
        Entrance { action: "s3:GetObject", way, call, own: &[OLD_TAG] }.check().await;
    }
    let call = Call::new("GET", "/bkt?list-type=2&prefix=p&delimiter=d&max-keys=5");
    let own = &[("s3:prefix", "p"), ("s3:delimiter", "d"), ("s3:max-keys", "5")];
    Entrance { action: "s3:ListBucket", way: Way::Header, call, own }.check().await;
}

/// INV-GATE-4: a request from within the process needs a valid key too.
#[tokio::test]
async fn a_local_caller_is_refused_without_valid_credentials() {
    let harness = harness().await;
    let client = Request::new(()).into_parts().0;
    let secret = Call::new("GET", "/").by("ann").secret_key;
    for (access_key, secret_key, token, status) in [
        ("ann", secret.as_str(), None, 200),
        ("ann", "another secret", None, 403),
        ("ann", "", None, 403),
        ("ann", secret.as_str(), Some("token"), 400),
        ("nobody", secret.as_str(), None, 403),
        ("", "", None, 403),
    ] {
        let key = LocalKey {
            access_key: access_key.to_owned(),
            secret_key: secret_key.to_owned(),
            session_token: token.map(str::to_owned),
        };
        let caller = LocalCaller::for_client(&client, Some(key));
        let request = Request::get("/bkt/k").body(Bytes::new()).expect("a valid path");
        let response = harness.service.call_as(&caller, request).await;
        assert_eq!(response.status(), status, "{access_key} {secret_key}");
    }
}

#[tokio::test]
async fn writes_have_their_condition_keys() {
    let own = &[
        CREATES,
        ("s3:RequestObjectTag/KEY", "new"),
        ("s3:RequestObjectTagKeys", "KEY"),
        ("s3:if-none-match", "*"),
        ("s3:x-amz-acl", "private"),
        ("s3:x-amz-website-redirect-location", "/there"),
    ];
    for way in [Way::Header, Way::Presigned] {
        let call = Call::new("PUT", "/bkt/new").header("x-amz-tagging", "KEY=new");
        let call = call.header("if-none-match", "*").header("x-amz-acl", "private");
        let call = call.header("x-amz-website-redirect-location", "/there");
        Entrance { action: "s3:PutObject", way, call, own }.check().await;
    }
    let own = &[CREATES, ("s3:x-amz-storage-class", "STANDARD")];
    let call = Call::new("POST", "/bkt");
    Entrance { action: "s3:PutObject", way: Way::Form, call, own }.check().await;
}

#[tokio::test]
async fn copy_sources_and_bulk_deletes_have_their_condition_keys() {
    let call = Call::new("PUT", "/bkt/new").header("x-amz-copy-source", "/bkt/k?versionId=null");
    let call = call.header("x-amz-metadata-directive", "COPY");
    let own = &[
        CREATES,
        OLD_TAG,
        ("s3:VersionId", "null"),
        ("s3:x-amz-copy-source", "bkt/k?versionId=null"),
        ("s3:x-amz-metadata-directive", "COPY"),
    ];
    Entrance { action: "s3:GetObjectVersion", way: Way::Header, call, own }.check().await;

    let body = "<Delete><Object><Key>k</Key><VersionId>null</VersionId><ETag>*</ETag></Object>\
                </Delete>";
    let call = Call::new("POST", "/bkt?delete").body(body);
    let own = &[OLD_TAG, ("s3:VersionId", "null"), ("s3:if-match", "*")];
    Entrance { action: "s3:DeleteObjectVersion", way: Way::Header, call, own }.check().await;
}

#[tokio::test]
async fn sts_has_its_condition_keys() {
    let own = &[("sts:DurationSeconds", "1000")];
    let call = sts("AssumeRole");
    Entrance { action: "sts:AssumeRole", way: Way::Header, call, own }.check().await;
    let action = "sts:AssumeRoleWithWebIdentity";
    Entrance { action, way: Way::WebToken, call: web_token(), own }.check().await;
}

/// The query has parameters that are condition keys elsewhere, and must not become any here.
#[tokio::test]
async fn metrics_and_admin_apis_have_their_condition_keys() {
    for (action, way, path) in [
        ("admin:Prometheus", Way::Metrics, "/metrics"),
        ("admin:Prometheus", Way::Bearer, "/metrics"),
        ("admin:ServerInfo", Way::Header, "/_admin/v1/cluster"),
        ("admin:ListGroups", Way::Header, "/minio/admin/v3/groups"),
        ("admin:ListUsers", Way::Header, "/minio/admin/holdfast/v1/users"),
    ] {
        let call = Call::new("GET", &format!("{path}?prefix=p&DurationSeconds=900"));
        Entrance { action, way, call, own: &[] }.check().await;
    }
}
