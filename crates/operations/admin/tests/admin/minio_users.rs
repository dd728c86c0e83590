//! User administration through MinIO's admin API, with the encrypted bodies, response formats and
//! error codes that its clients expect.

use std::sync::{
    Arc,
    atomic::{AtomicU8, Ordering},
};

use crate::support::{ACCESS_KEY, Answer, Call, Harness, Running, SECRET_KEY};
use aes_gcm::{
    Aes256Gcm, KeyInit as _,
    aead::{Aead as _, Payload},
};
use futures::{StreamExt as _, stream};
use holdfast_admin::reports::{NodeReport, NodeReports};
use holdfast_macros::dyn_async;
use holdfast_types::view::NodeQuery;
use serde_json::{Value, json};
use sha2::Sha256;

/// Encrypts a short body as a single piece. The format starts with an empty piece that is not sent.
struct Piece {
    cipher: Aes256Gcm,
    nonce: [u8; 12],
    context: Vec<u8>,
}

impl Piece {
    fn new(key: [u8; 32], nonce: &[u8]) -> Self {
        let (cipher, mut whole) = (Aes256Gcm::new(&key.into()), [0; 12]);
        whole[..8].copy_from_slice(nonce);
        let tag = cipher.encrypt(&whole.into(), &b""[..]).expect("sealed");
        whole[8] = 1;
        Self { cipher, nonce: whole, context: [&[0x80], &tag[..]].concat() }
    }
}

/// Encrypts a body with PBKDF2, as clients on small machines do. Each body has its own salt, so
/// that equal requests within one second do not count as replays.
fn sealed(secret: &str, body: &Value) -> Vec<u8> {
    static SEALED: AtomicU8 = AtomicU8::new(0);
    let (salt, nonce) = ([SEALED.fetch_add(1, Ordering::Relaxed); 32], [9; 8]);
    let mut key = [0; 32];
    pbkdf2::pbkdf2_hmac::<Sha256>(secret.as_bytes(), &salt, 8192, &mut key);
    let piece = Piece::new(key, &nonce);
    let text = body.to_string();
    let payload = Payload { msg: text.as_bytes(), aad: &piece.context };
    let body = piece.cipher.encrypt(&piece.nonce.into(), payload).expect("sealed");
    [&salt[..], &[2], &nonce, &body].concat()
}

fn opened(secret: &str, answer: &Answer) -> Value {
    let (head, body) = answer.ok().body.split_at(41);
    let (mut key, params) = ([0; 32], argon2::Params::new(64 << 10, 1, 4, Some(32)));
    let kind = (argon2::Algorithm::Argon2id, argon2::Version::V0x13);
    let argon = argon2::Argon2::new(kind.0, kind.1, params.expect("within bounds"));
    argon.hash_password_into(secret.as_bytes(), &head[..32], &mut key).expect("a key");
    let piece = Piece::new(key, &head[33..]);
    let payload = Payload { msg: body, aad: &piece.context };
    let body = piece.cipher.decrypt(&piece.nonce.into(), payload).expect("for this caller");
    serde_json::from_slice(&body).expect("JSON")
}

/// A MinIO admin client with one user's credentials.
struct Client {
    on: Harness,
    keys: (String, String),
}

impl Client {
    fn new() -> Self {
        let on = Harness::with(|config| config.clock = Arc::new(Running::default()));
        Self { on, keys: (ACCESS_KEY.to_owned(), SECRET_KEY.to_owned()) }
    }

    async fn send(&self, method: &str, path: &str, body: Vec<u8>) -> Answer {
        let mut call = Call::new(method, &format!("/minio/admin/v3/{path}")).body(body);
        (call.access_key, call.secret_key) = self.keys.clone();
        call.region = String::new();
        call.send(&self.on).await
    }

    async fn call(&self, method: &str, path: &str) -> Answer {
        self.send(method, path, Vec::new()).await
    }

    async fn plain(&self, path: &str) -> Value {
        let answer = self.call("GET", path).await;
        serde_json::from_slice(&answer.ok().body).expect("JSON")
    }

    async fn secret(&self, path: &str) -> Value {
        opened(&self.keys.1, &self.call("GET", path).await)
    }

    async fn seal(&self, method: &str, path: &str, body: Value) -> Answer {
        self.send(method, path, sealed(&self.keys.1, &body)).await
    }

    /// Status and code of a refusal.
    async fn refused(&self, method: &str, path: &str, body: Value) -> (u16, String) {
        let answer = self.seal(method, path, body).await;
        let error: Value = serde_json::from_slice(&answer.body).expect("JSON");
        (answer.status, error["Code"].as_str().unwrap_or_default().to_owned())
    }
}

/// Each call that changes users, groups or policies is reflected in the listings.
#[tokio::test(start_paused = true)]
async fn users_groups_and_policies() {
    let mc = Client::new();
    let user = json!({ "secretKey": "secret-of-bob", "status": "enabled" });
    assert_eq!(mc.seal("PUT", "add-user?accessKey=bob", user).await.ok().text(), "");
    let policy = br#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::a"}]}"#;
    mc.send("PUT", "add-canned-policy?name=own", policy.to_vec()).await.ok();
    let members = |members: &[&str], is_remove: bool| {
        json!({ "group": "staff", "members": members, "groupStatus": "", "isRemove": is_remove })
            .to_string()
            .into_bytes()
    };
    mc.send("PUT", "update-group-members", members(&["bob"], false)).await.ok();
    let attach = |of: &str, name: &str| json!({ "policies": ["own"], of: name });
    let attached = mc.seal("POST", "idp/builtin/policy/attach", attach("user", "bob")).await;
    assert_eq!(opened(SECRET_KEY, &attached)["policiesAttached"], json!(["own"]));
    mc.seal("POST", "idp/builtin/policy/attach", attach("group", "staff")).await.ok();
    mc.call("PUT", "set-group-status?group=staff&status=disabled").await.ok();

    let users = mc.secret("list-users").await;
    assert_eq!(users["bob"]["policyName"], "own");
    assert_eq!(users["bob"]["memberOf"], json!(["staff"]));
    assert_eq!(mc.plain("user-info?accessKey=bob").await["status"], "enabled");
    assert_eq!(mc.plain("groups").await, json!(["staff"]));
    let group = mc.plain("group?group=staff").await;
    assert_eq!((&group["status"], &group["members"]), (&json!("disabled"), &json!(["bob"])));
    assert_eq!(mc.plain("info-canned-policy?name=own&v=2").await["PolicyName"], "own");
    assert_eq!(mc.plain("info-canned-policy?name=own").await["Statement"][0]["Effect"], "Allow");
    assert!(mc.plain("list-canned-policies").await["readonly"].is_object());
    let entities = mc.secret("idp/builtin/policy-entities?policy=own").await;
    let mapping = json!([{ "policy": "own", "users": ["bob"], "groups": ["staff"] }]);
    assert_eq!((&entities["policyMappings"], &entities["userMappings"]), (&mapping, &Value::Null));
    let of_bob = mc.secret("idp/builtin/policy-entities?user=bob").await;
    assert_eq!(of_bob["userMappings"][0]["memberOfMappings"][0]["group"], "staff");

    mc.call(
        "PUT",
        "set-user-or-group-policy?policyName=readonly,own&userOrGroup=bob&isGroup=false",
    )
    .await
    .ok();
    assert_eq!(mc.plain("user-info?accessKey=bob").await["policyName"], "own,readonly");
    let other = json!({ "policies": ["readwrite"], "user": "bob" });
    let detached = mc.seal("POST", "idp/builtin/policy/detach", other).await;
    assert_eq!(opened(SECRET_KEY, &detached)["policiesDetached"], json!([]));
    mc.send("PUT", "update-group-members", members(&["bob"], true)).await.ok();
    mc.send("PUT", "update-group-members", members(&[], true)).await.ok();
    assert_eq!(mc.plain("groups").await, json!([]));
    mc.call("DELETE", "remove-user?accessKey=bob").await.ok();
    mc.call("DELETE", "remove-canned-policy?name=own").await.ok();
    assert_eq!(mc.secret("list-users").await, json!({}));
}

/// Each error code that clients compare is returned for the corresponding mistake.
#[tokio::test(start_paused = true)]
async fn refusals_have_minios_codes() {
    let mc = Client::new();
    let bob = json!({ "secretKey": "secret-of-bob" });
    mc.seal("PUT", "add-user?accessKey=bob", bob.clone()).await.ok();
    let attach = |policy: &str, user: &str| json!({ "policies": [policy], "user": user });
    mc.seal("POST", "idp/builtin/policy/attach", attach("readonly", "bob")).await.ok();
    let attaching = "idp/builtin/policy/attach";
    for (method, path, body, expected) in [
        (
            "POST",
            attaching,
            attach("readonly", "bob"),
            (400, "XMinioAdminPolicyChangeAlreadyApplied"),
        ),
        ("POST", attaching, attach("readonly", "eve"), (404, "XMinioAdminNoSuchUser")),
        ("POST", attaching, attach("none", "bob"), (404, "XMinioAdminNoSuchPolicy")),
        ("GET", "group?group=none", json!({}), (404, "XMinioAdminNoSuchGroup")),
        (
            "GET",
            "info-service-account?accessKey=none",
            json!({}),
            (404, "XMinioInvalidIAMCredentials"),
        ),
        (
            "PUT",
            "add-user?accessKey=eve",
            json!({ "secretKey": "short" }),
            (400, "XMinioAdminInvalidSecretKey"),
        ),
        ("PUT", "add-user?accessKey=ev", bob, (400, "XMinioAdminInvalidAccessKey")),
        ("PUT", "add-canned-policy?name=p", json!({}), (400, "XMinioMalformedIAMPolicy")),
        ("PUT", "add-user?accessKey=eve", json!("bob"), (400, "XMinioAdminConfigBadJSON")),
        ("GET", "idp/ldap/policy-entities", json!({}), (501, "NotImplemented")),
    ] {
        let (status, code) = mc.refused(method, path, body).await;
        assert_eq!((status, code.as_str()), expected, "{path}");
    }
}

/// A user without admin permissions can manage their own service accounts and see their account
/// information.
#[tokio::test(start_paused = true)]
async fn users_have_service_accounts() {
    let mut mc = Client::new();
    for bucket in ["/mine", "/other"] {
        Call::new("PUT", bucket).send(&mc.on).await.ok();
    }
    mc.seal("PUT", "add-user?accessKey=bob", json!({ "secretKey": "secret-of-bob" })).await.ok();
    let policy = br#"{"Statement":[{"Effect":"Allow","Action":"s3:ListBucket","Resource":"arn:aws:s3:::mine"}]}"#;
    mc.send("PUT", "add-canned-policy?name=own", policy.to_vec()).await.ok();
    let attach = json!({ "policies": ["own"], "user": "bob" });
    mc.seal("POST", "idp/builtin/policy/attach", attach).await.ok();
    assert!(mc.secret("list-users?bucket=mine").await["bob"].is_object());
    assert_eq!(mc.secret("list-users?bucket=other").await, json!({}));
    let policies = mc.plain("list-canned-policies?bucket=other").await;
    assert!(policies["readwrite"].is_object() && policies["own"].is_null(), "{policies}");
    mc.keys = ("bob".to_owned(), "secret-of-bob".to_owned());

    let new = json!({ "name": "app", "expiration": "2100-01-01T00:00:00Z" });
    let made = opened(&mc.keys.1, &mc.seal("PUT", "add-service-account", new).await);
    let key = made["credentials"]["accessKey"].as_str().expect("a key").to_owned();
    assert_eq!(made["credentials"]["secretKey"].as_str().expect("a secret").len(), 40);
    let off = json!({ "newStatus": "off", "newName": "old" });
    let path = format!("update-service-account?accessKey={key}");
    assert_eq!(mc.seal("POST", &path, off).await.status, 204);
    let info = mc.secret(&format!("info-service-account?accessKey={key}")).await;
    assert_eq!((&info["accountStatus"], &info["name"]), (&json!("off"), &json!("old")));
    assert_eq!(
        (&info["impliedPolicy"], &info["expiration"]),
        (&json!(true), &json!("2100-01-01T00:00:00Z"))
    );
    assert!(info["policy"].as_str().expect("a text").contains("s3:ListBucket"), "{info}");
    let shown = mc.secret(&format!("info-access-key?accessKey={key}")).await;
    assert_eq!((&shown["AccessKey"], &shown["userProvider"]), (&json!(key), &json!("builtin")));
    let listed = mc.secret("list-service-accounts?user=bob").await;
    assert_eq!(listed["accounts"][0]["parentUser"], "bob");
    let many = mc.secret("list-access-keys-bulk?listType=all").await;
    assert_eq!(many["bob"]["serviceAccounts"][0]["accessKey"], json!(key));
    let all = mc.call("GET", "list-access-keys-bulk?listType=all&all=true").await;
    let reported: Value = serde_json::from_slice(&all.body).expect("JSON");
    assert_eq!(
        (all.status, &reported["Message"]),
        (403, &json!("Access Denied.")),
        "mc asks again then"
    );

    let account = mc.plain("accountinfo").await;
    let names: Vec<&Value> =
        account["Buckets"].as_array().expect("buckets").iter().map(|one| &one["name"]).collect();
    assert_eq!((&account["AccountName"], names), (&json!("bob"), vec![&json!("mine")]));
    assert_eq!(account["Buckets"][0]["access"], json!({ "read": true, "write": false }));
    let path = format!("delete-service-account?accessKey={key}");
    assert_eq!(mc.call("DELETE", &path).await.status, 204);
    assert_eq!(mc.secret("list-service-accounts").await["accounts"], json!([]));
}

/// A user can change their own password, but their service account cannot, because it may leak.
/// Other users cannot either.
#[tokio::test(start_paused = true)]
async fn users_change_their_own_passwords() {
    let mut mc = Client::new();
    for user in ["bob", "eve"] {
        let secret = json!({ "secretKey": format!("secret-of-{user}") });
        mc.seal("PUT", &format!("add-user?accessKey={user}"), secret).await.ok();
    }
    let attach = json!({ "policies": ["readonly"], "user": "bob" });
    mc.seal("POST", "idp/builtin/policy/attach", attach).await.ok();
    mc.keys = ("bob".to_owned(), "secret-of-bob".to_owned());
    let made = opened(&mc.keys.1, &mc.seal("PUT", "add-service-account", json!({})).await);
    let text = |name: &str| made["credentials"][name].as_str().expect("a text").to_owned();
    let new = json!({ "secretKey": "new-secret-of-bob", "status": "enabled" });
    for (keys, user, status) in [
        ((text("accessKey"), text("secretKey")), "bob", 403),
        (("eve".to_owned(), "secret-of-eve".to_owned()), "bob", 403),
        (mc.keys.clone(), "eve", 403),
        (mc.keys.clone(), "carl", 403),
        (mc.keys.clone(), "bob", 200),
    ] {
        mc.keys = keys;
        let changed = mc.seal("PUT", &format!("add-user?accessKey={user}"), new.clone()).await;
        assert_eq!(changed.status, status, "{user} by {}: {changed:?}", mc.keys.0);
    }
    mc.keys.1 = "new-secret-of-bob".to_owned();
    assert_eq!(mc.plain("user-info?accessKey=bob").await["policyName"], "readonly");
    assert_eq!(mc.call("GET", "user-info?accessKey=eve").await.status, 403);
}

/// If root is renamed to an existing user's name, that user's service account does not gain access
/// to root's buckets.
#[tokio::test(start_paused = true)]
async fn roots_name_opens_no_buckets() {
    let mut mc = Client::new();
    Call::new("PUT", "/roots").send(&mc.on).await.ok();
    mc.seal("PUT", "add-user?accessKey=bob", json!({ "secretKey": "secret-of-bob" })).await.ok();
    let attach = json!({ "policies": ["ownbuckets"], "user": "bob" });
    mc.seal("POST", "idp/builtin/policy/attach", attach).await.ok();
    mc.keys = ("bob".to_owned(), "secret-of-bob".to_owned());
    let made = opened(&mc.keys.1, &mc.seal("PUT", "add-service-account", json!({})).await);
    let text = |name: &str| made["credentials"][name].as_str().expect("a text").to_owned();
    let by_key = |path: &str| {
        let mut call = Call::new("GET", path);
        (call.access_key, call.secret_key) = (text("accessKey"), text("secretKey"));
        call
    };
    let renamed = mc.on.with_root("bob");
    for on in [&mc.on, &renamed] {
        assert_eq!(by_key("/").send(on).await.ok().tag("Buckets"), "");
        assert_eq!(by_key("/roots").send(on).await.status, 403);
    }
}

/// A node with a configured identity provider.
struct Trusting;

#[dyn_async]
impl NodeReports for Trusting {
    async fn ask_here(&self, query: &NodeQuery) -> NodeReport {
        assert_eq!(*query, NodeQuery::Settings);
        let settings = json!({
            "HOLDFAST_VOLUMES": "/d1",
            "HOLDFAST_OPENID_CONFIG_URL": "https://idp.example/",
            "HOLDFAST_OPENID_CLIENT_ID": "store",
        });
        let document = Ok(settings.to_string().into());
        NodeReport { node: String::new(), report: Ok(stream::iter([document]).boxed()) }
    }

    async fn ask(&self, _: &str, query: &NodeQuery) -> NodeReport {
        self.ask_here(query).await
    }

    async fn ask_all(&self, query: &NodeQuery) -> Vec<NodeReport> {
        vec![self.ask_here(query).await]
    }
}

/// `mc idp openid` shows the provider that the node was started with, if there is one.
#[tokio::test(start_paused = true)]
async fn identity_providers() {
    let mut mc = Client::new();
    assert_eq!(mc.secret("idp-config/openid").await, json!([]));
    assert_eq!(mc.call("GET", "idp-config/openid/_").await.status, 501);
    mc.on = Harness::with_admin(|_| {}, |config| config.reports = Some(Arc::new(Trusting)));
    let provider = json!([{ "type": "openid", "name": "_", "enabled": true }]);
    assert_eq!(mc.secret("idp-config/openid").await, provider);
    let reported = mc.secret("idp-config/openid/_").await;
    let values = reported["info"].as_array().expect("settings").iter();
    let values: Vec<_> = values.map(|one| format!("{}={}", one["key"], one["value"])).collect();
    assert_eq!(values, [r#""config_url"="https://idp.example/""#, r#""client_id"="store""#]);
    assert_eq!(mc.secret("idp-config/ldap").await, json!([]));
}
