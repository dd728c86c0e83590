//! Only authorized callers can change users, groups, policies and access keys. The tests send
//! `adminctl`'s requests, signed with every kind of key, to a gateway with a running clock.

use std::sync::Arc;

use crate::support::{ACCESS_KEY, Answer, Call, Harness, Running, SECRET_KEY, put};
use holdfast_admin::AdminView;
use holdfast_engine_api::StoreError;
use holdfast_iam::directory::{Change, Directory, Secret};
use holdfast_macros::dyn_async;
use holdfast_memory_cluster::memory_store;
use holdfast_s3_gateway::{ClusterSecrets, RootCredentials, identity::Users};
use holdfast_types::{
    ClusterLevel, VersionId,
    seam::{Clock, ManualClock, SeededRandom},
    view::{
        AccessKeyView, ClusterView, CreatedKeyView, DecisionQuery, DecisionView, ImportedView,
        NewAccessKey, ObjectView, PolicyHolder, SecretText, TicketView, UserAdminCommand, UserView,
    },
};
use serde::{Serialize, de::DeserializeOwned};

/// The path prefix of `adminctl`'s requests.
const CALLS: &str = "/minio/admin/holdfast/v1";

const FORM: &str = "application/x-www-form-urlencoded";

/// Allows everything that can be named.
const ALL: &str = r#"{"Version": "2012-10-17", "Statement": [
    {"Effect": "Allow", "Action": "admin:*"},
    {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*"}]}"#;

/// A minimal cluster, because tickets are issued only if there is one.
struct Bare;

#[dyn_async]
impl AdminView for Bare {
    async fn cluster(&self) -> ClusterView {
        ClusterView::default()
    }

    async fn locate(
        &self,
        _: &str,
        _: &[u8],
        _: Option<VersionId>,
    ) -> Result<ObjectView, StoreError> {
        Ok(ObjectView::default())
    }
}

fn gateway() -> Harness {
    Harness::with_admin(
        |config| config.clock = Arc::new(Running::default()),
        |config| config.view = Some(Arc::new(Bare)),
    )
}

/// An access key and its secret.
#[derive(Clone)]
struct Keys(String, String);

fn root() -> Keys {
    Keys(ACCESS_KEY.to_owned(), SECRET_KEY.to_owned())
}

fn call(keys: &Keys, method: &str, path: &str) -> Call {
    let mut call = Call::new(method, path);
    (call.access_key, call.secret_key) = (keys.0.clone(), keys.1.clone());
    call
}

async fn post<T: Serialize>(on: &Harness, keys: &Keys, path: &str, body: &T) -> Answer {
    let body = serde_json::to_vec(body).expect("JSON");
    call(keys, "POST", &format!("{CALLS}/{path}")).body(body).send(on).await
}

/// Sends a command with a ticket, as `adminctl` does, so that identical commands are not replays.
async fn order(on: &Harness, keys: &Keys, order: &UserAdminCommand) -> Answer {
    let given: TicketView = view(&call(keys, "GET", "/_admin/v1/ticket").send(on).await);
    post(on, keys, &format!("users?ticket={}", given.ticket), order).await
}

fn view<T: DeserializeOwned>(answer: &Answer) -> T {
    serde_json::from_slice(&answer.ok().body).expect("a view")
}

/// Creates a user with a known secret key.
async fn add_user(on: &Harness, name: &str, policies: &[&str]) -> Keys {
    let secret = format!("secret-of-{name}");
    let added = UserAdminCommand::AddUser {
        user: name.to_owned(),
        secret_key: SecretText(secret.clone()),
        policies: policies.iter().map(|&policy| policy.to_owned()).collect(),
        groups: Vec::new(),
    };
    order(on, &root(), &added).await.ok();
    Keys(name.to_owned(), secret)
}

fn new_key(user: &str, policy: &str) -> UserAdminCommand {
    let (user, policy) = (user.to_owned(), policy.to_owned());
    UserAdminCommand::AddAccessKey(NewAccessKey { user, policy, ..NewAccessKey::default() })
}

async fn add_key(on: &Harness, user: &str, policy: &str) -> Keys {
    let made: CreatedKeyView = view(&order(on, &root(), &new_key(user, policy)).await);
    Keys(made.access_key, made.secret_key.0)
}

/// No key can escalate its privileges. The table shows what each kind of key may do with its own
/// user's keys, with Alice's, with root's, and with users.
#[tokio::test(start_paused = true)]
async fn keys_are_changed_by_those_whose_they_are() {
    let on = gateway();
    let alice = add_user(&on, "alice", &[]).await;
    let callers = [
        ("root", root(), [200, 200, 200, 200, 200, 200]),
        ("alice", alice, [200, 200, 403, 200, 200, 403]),
        ("a key of alice", add_key(&on, "alice", "").await, [200, 200, 403, 200, 200, 403]),
        ("a limited one", add_key(&on, "alice", ALL).await, [403, 403, 403, 200, 403, 403]),
        ("bob", add_user(&on, "bob", &[]).await, [200, 403, 403, 403, 404, 403]),
        ("carl", add_user(&on, "carl", &["consoleAdmin"]).await, [200, 200, 403, 200, 200, 200]),
        ("a limited key of carl", add_key(&on, "carl", ALL).await, [403, 403, 403, 200, 403, 403]),
        ("a key of root", add_key(&on, ACCESS_KEY, "").await, [200, 200, 200, 200, 200, 200]),
        ("a limited one", add_key(&on, ACCESS_KEY, ALL).await, [403, 403, 403, 200, 403, 403]),
    ];
    let Keys(spare, _) = add_key(&on, "alice", "").await;
    for (at, (who, keys, expected)) in callers.iter().enumerate() {
        let change =
            UserAdminCommand::EnableAccessKey { access_key: spare.clone(), is_enabled: true };
        let user = UserAdminCommand::AddUser {
            user: format!("user-{at}"),
            secret_key: SecretText::default(),
            policies: Vec::new(),
            groups: Vec::new(),
        };
        let see = call(keys, "GET", &format!("{CALLS}/accesskeys?user=alice"));
        let answers = [
            order(&on, keys, &new_key("", "")).await,
            order(&on, keys, &new_key("alice", "")).await,
            order(&on, keys, &new_key(ACCESS_KEY, "")).await,
            see.send(&on).await,
            order(&on, keys, &change).await,
            order(&on, keys, &user).await,
        ];
        assert_eq!(answers.map(|answer| answer.status), *expected, "{who}");
    }
}

/// Obtains temporary credentials for a user, and returns a function that builds calls with them.
async fn session(on: &Harness, keys: &Keys) -> impl Fn(&str, &str) -> Call + use<> {
    let asked = call(keys, "POST", "/").header("content-type", FORM);
    let given = asked.body("Action=AssumeRole&Version=2011-06-15").send(on).await;
    let [access_key, secret_key, token] =
        ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| given.ok().tag(name));
    move |method: &str, path: &str| {
        let keys = Keys(access_key.clone(), secret_key.clone());
        call(&keys, method, path).header("x-amz-security-token", &token)
    }
}

/// A denial is the same whether or not the object exists.
#[tokio::test]
async fn refusals_tell_nothing_of_objects() {
    let on = gateway();
    add_user(&on, "alice", &["readwrite"]).await;
    let policy = ALL.replace("s3:*", "s3:PutObject");
    let limited = add_key(&on, "alice", &policy).await;
    Call::new("PUT", "/bkt").send(&on).await.ok();
    put(&on, "/bkt/there", b"x").await.ok();
    let mut reported = Vec::new();
    for key in ["there", "other"] {
        let answer = call(&limited, "GET", &format!("/bkt/{key}")).send(&on).await;
        answer.refused(403, "AccessDenied");
        assert_eq!(answer.tag("Message"), "Access Denied");
        reported.push(answer.tag("Detail").replace(key, "it"));
    }
    assert!(reported[0].contains("s3:GetObject on") && reported[0] == reported[1], "{reported:?}");
}

/// An administrator's limited key or temporary credentials cannot grant anything to others, nor
/// export or import secrets. The administrator's own key can.
#[tokio::test(start_paused = true)]
async fn limited_keys_give_nobody_anything() {
    let on = gateway();
    let carl = add_user(&on, "carl", &["consoleAdmin"]).await;
    let limited = add_key(&on, "carl", ALL).await;
    let [carl, limited] = [carl.clone(), limited]
        .map(|keys| move |method: &str, path: &str| call(&keys, method, path));
    let temporary = session(&on, &Keys("carl".to_owned(), "secret-of-carl".to_owned())).await;
    let ways: [(&str, &dyn Fn(&str, &str) -> Call, bool); 3] =
        [("limited", &limited, false), ("temporary", &temporary, false), ("carl", &carl, true)];
    for (who, call, may) in ways {
        add_user(&on, "dora", &[]).await;
        let Keys(access_key, _) = add_key(&on, "dora", "").await;
        let [user, group, policy] = ["dora", "staff", "photos"].map(str::to_owned);
        let (users, policies) = (vec![user.clone()], vec!["readwrite".to_owned()]);
        let (holder, secret_key) =
            (PolicyHolder::User(user.clone()), SecretText("another-secret".to_owned()));
        let document = ALL.to_owned();
        let sent = async |order: &UserAdminCommand| {
            let body = serde_json::to_vec(order).expect("JSON");
            call("POST", &format!("{CALLS}/users")).body(body).send(&on).await
        };
        for order in [
            UserAdminCommand::SetSecretKey { user: user.clone(), secret_key },
            UserAdminCommand::EnableAccessKey { access_key: access_key.clone(), is_enabled: true },
            UserAdminCommand::EnableUser { user: user.clone(), is_enabled: true },
            UserAdminCommand::AddMembers { group: group.clone(), users: users.clone() },
            UserAdminCommand::RemoveMembers { group, users },
            UserAdminCommand::SetPolicy { policy, document },
            UserAdminCommand::Attach { policies: policies.clone(), holder: holder.clone() },
            UserAdminCommand::Detach { policies, holder },
        ] {
            let answer = sent(&order).await;
            assert_eq!(answer.status == 200, may, "{who}: {order:?}: {}", answer.text());
            assert_eq!(
                answer.text().contains("restricted access key or temporary"),
                !may,
                "{}",
                answer.text()
            );
        }
        let exported = call("GET", "/minio/admin/v3/export-iam").send(&on).await;
        let imported = call("POST", &format!("{CALLS}/users/import")).body("PK").send(&on).await;
        assert_eq!([exported.status, imported.status], if may { [200, 400] } else { [403; 2] });
        // Commands that only remove permissions cannot escalate privileges.
        for order in [
            UserAdminCommand::RemoveAccessKey { access_key },
            UserAdminCommand::EnableUser { user: user.clone(), is_enabled: false },
            UserAdminCommand::RemoveUser { user },
        ] {
            sent(&order).await.ok();
        }
    }
}

/// An explicit Deny also applies to creating one's own access keys.
#[tokio::test(start_paused = true)]
async fn a_policy_can_keep_users_from_making_keys() {
    let on = gateway();
    let document = r#"{"Version": "2012-10-17", "Statement": {
        "Effect": "Deny", "Action": "admin:CreateServiceAccount"}}"#;
    let (policy, document) = ("no-keys".to_owned(), document.to_owned());
    order(&on, &root(), &UserAdminCommand::SetPolicy { policy, document }).await.ok();
    let alice = add_user(&on, "alice", &["no-keys"]).await;
    let refused = order(&on, &alice, &new_key("", "")).await;
    assert_eq!(refused.status, 403, "{}", refused.text());
}

/// A change of permissions has taken effect by the time its command returns.
#[tokio::test(start_paused = true)]
async fn rights_begin_and_end_with_the_answer() {
    let on = gateway();
    call(&root(), "PUT", "/photos").send(&on).await.ok();
    let alice = add_user(&on, "alice", &[]).await;
    let lists = async || call(&alice, "GET", "/photos").send(&on).await.status;
    assert_eq!(lists().await, 403);
    let (group, users) = ("staff".to_owned(), vec!["alice".to_owned()]);
    let holder = PolicyHolder::Group(group.clone());
    let policies = vec!["readwrite".to_owned()];
    for (asked, expected) in [
        (UserAdminCommand::AddMembers { group: group.clone(), users }, 403),
        (UserAdminCommand::Attach { policies, holder }, 200),
        (UserAdminCommand::EnableGroup { group: group.clone(), is_enabled: false }, 403),
        (UserAdminCommand::EnableGroup { group, is_enabled: true }, 200),
        (UserAdminCommand::EnableUser { user: "alice".to_owned(), is_enabled: false }, 403),
        (UserAdminCommand::EnableUser { user: "alice".to_owned(), is_enabled: true }, 200),
        (UserAdminCommand::RemoveUser { user: "alice".to_owned() }, 403),
    ] {
        order(&on, &root(), &asked).await.ok();
        assert_eq!(lists().await, expected, "{asked:?}");
    }
}

/// A machine that can be suspended. Only its boot-time clock advances during a suspension.
#[derive(Clone, Default)]
struct Machine {
    awake: ManualClock,
    suspended: ManualClock,
}

impl Clock for Machine {
    fn wall_micros(&self) -> u64 {
        self.awake.wall_micros()
    }

    fn monotonic_micros(&self) -> u64 {
        self.awake.monotonic_micros()
    }

    fn boottime_micros(&self) -> u64 {
        self.awake.boottime_micros() + self.suspended.boottime_micros()
    }
}

/// A node that resumes from suspension does not use cached permissions. The user is disabled at
/// another node while this one is suspended.
#[tokio::test(start_paused = true)]
async fn a_suspended_node_forgets_who_may_sign() {
    let (machine, random) = (Machine::default(), Arc::new(SeededRandom::new(1)));
    let store = memory_store(Arc::new(machine.clone()), ClusterLevel::NEWEST);
    let node = |clock: Arc<dyn Clock>| {
        let root = RootCredentials::new(ACCESS_KEY, SECRET_KEY);
        Users::new(root, ClusterSecrets::default(), store.clone(), clock, random.clone())
    };
    let (awake, suspended) = (node(Arc::new(Running::default())), node(Arc::new(machine.clone())));
    let is_enabled = async |is_enabled: bool| {
        let (user, secret) = ("alice".to_owned(), Some(Secret::new("secret-of-alice".to_owned())));
        let change = Change::PutUser { user, secret, is_enabled: Some(is_enabled) };
        let change = |directory: &mut Directory, now| {
            let changed = directory.change(change.clone(), now)?;
            Ok(((), changed.removes_permissions))
        };
        awake.change(change).await.expect("the store answers");
    };
    let signs = async || {
        let directory = suspended.directory().await.expect("the store answers");
        directory.caller("alice", 0).is_some()
    };
    is_enabled(true).await;
    assert!(signs().await);
    is_enabled(false).await;
    assert!(signs().await, "for this machine no time has passed yet");
    // The command would not have returned before this much time had passed.
    machine.suspended.advance_micros(3_100_000);
    assert!(!signs().await);
}

/// Temporary credentials have their user's access but cannot change keys. `EndSessions` revokes the
/// existing ones, and later ones work.
#[tokio::test(start_paused = true)]
async fn temporary_keys_end_with_an_order() {
    let on = gateway();
    call(&root(), "PUT", "/photos").send(&on).await.ok();
    let alice = add_user(&on, "alice", &["readwrite"]).await;
    let first = session(&on, &alice).await;
    assert_eq!(first("GET", "/photos").send(&on).await.status, 200);
    let keys = first("GET", &format!("{CALLS}/accesskeys")).send(&on).await;
    assert_eq!(view::<Vec<AccessKeyView>>(&keys), []);
    let body = serde_json::to_vec(&new_key("", "")).expect("JSON");
    let made = first("POST", &format!("{CALLS}/users")).body(body).send(&on).await;
    assert_eq!(made.status, 403, "{}", made.text());
    order(&on, &root(), &UserAdminCommand::EndSessions { user: "alice".to_owned() }).await.ok();
    assert!(first("GET", "/photos").send(&on).await.status >= 400);
    assert_eq!(session(&on, &alice).await("GET", "/photos").send(&on).await.status, 200);
}

/// A command cannot be replayed, adding an existing user fails, and changing an unknown user does
/// not create one.
#[tokio::test(start_paused = true)]
async fn orders_do_what_they_say_once() {
    let on = gateway();
    add_user(&on, "alice", &[]).await;
    let body = serde_json::to_vec(&new_key("alice", "")).expect("JSON");
    let twice = call(&root(), "POST", &format!("{CALLS}/users")).body(body);
    twice.clone().send(&on).await.ok();
    assert_eq!(twice.send(&on).await.status, 403);
    let secret_key = SecretText("another-secret".to_owned());
    let again = UserAdminCommand::AddUser {
        user: "alice".to_owned(),
        secret_key: secret_key.clone(),
        policies: Vec::new(),
        groups: Vec::new(),
    };
    let again = order(&on, &root(), &again).await;
    assert!(again.status == 400 && again.text().contains("already exists"), "{}", again.text());
    let unknown = UserAdminCommand::SetSecretKey { user: "alcie".to_owned(), secret_key };
    assert_eq!(order(&on, &root(), &unknown).await.status, 404);
    let users = call(&root(), "GET", &format!("{CALLS}/users")).send(&on).await;
    let users: Vec<UserView> = view(&users);
    assert_eq!(users.len(), 1);
    assert_eq!((users[0].user.as_str(), users[0].access_keys), ("alice", 1));
}

/// The name was copied for each group before authorization, so any user could make a node allocate
/// gigabytes. The longest valid name still gets as far as authorization.
#[tokio::test(start_paused = true)]
async fn overlong_user_name_is_refused_before_it_is_copied() {
    let on = gateway();
    let alice = add_user(&on, "alice", &[]).await;
    for (characters, status) in [(128, 403), (129, 400)] {
        let add = UserAdminCommand::AddUser {
            user: "\u{10400}".repeat(characters),
            secret_key: SecretText::default(),
            policies: Vec::new(),
            groups: vec!["staff".to_owned()],
        };
        assert_eq!(order(&on, &alice, &add).await.status, status);
    }
}

/// Each group becomes a change with a copy of the name before the request is authorized.
#[tokio::test(start_paused = true)]
async fn too_many_groups_of_a_new_user_are_refused_before_authorization() {
    let on = gateway();
    let alice = add_user(&on, "alice", &[]).await;
    for (count, status) in [(1000, 403), (1001, 400)] {
        let add = UserAdminCommand::AddUser {
            user: "bob".to_owned(),
            secret_key: SecretText::default(),
            policies: Vec::new(),
            groups: (0..count).map(|number| format!("group{number}")).collect(),
        };
        assert_eq!(order(&on, &alice, &add).await.status, status);
    }
}

/// A decision query explains what allows or denies a request, for users, anonymous clients and
/// root.
#[tokio::test(start_paused = true)]
async fn decisions_are_explained() {
    let on = gateway();
    call(&root(), "PUT", "/photos").send(&on).await.ok();
    call(&root(), "PUT", "/photos/a.jpg").body("a").send(&on).await.ok();
    let public = call(&root(), "PUT", "/photos/public").header("x-amz-acl", "public-read");
    public.send(&on).await.ok();
    let document = r#"{"Version": "2012-10-17", "Statement": {"Sid": "Office", "Effect": "Allow",
        "Action": "s3:*", "Resource": "arn:aws:s3:::photos/*",
        "Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}}}"#;
    let (policy, document) = ("office".to_owned(), document.to_owned());
    order(&on, &root(), &UserAdminCommand::SetPolicy { policy, document }).await.ok();
    let alice = add_user(&on, "alice", &["office"]).await;
    let get = |user: &str, resource: &str, source_ip: &str| DecisionQuery {
        user: user.to_owned(),
        action: "s3:GetObject".to_owned(),
        resource: resource.to_owned(),
        source_ip: source_ip.to_owned(),
        ..DecisionQuery::default()
    };
    let anonymous = |resource: &str| DecisionQuery { is_anonymous: true, ..get("", resource, "") };
    for (query, is_allowed, why, note) in [
        (get("alice", "photos/a.jpg", "10.1.2.3"), true, "\"Office\" of office allows it", ""),
        (get("alice", "photos/a.jpg", "192.168.0.1"), false, "nothing allows it", ""),
        (get("alice", "photos/b.jpg", "192.168.0.1"), false, "nothing", "no such object"),
        (get("alice", "films/b", "10.1.2.3"), false, "nothing", "no such bucket"),
        (get(ACCESS_KEY, "arn:aws:s3:::photos/a.jpg", ""), true, "root needs no policy", ""),
        (anonymous("photos/a.jpg"), false, "nothing allows it", ""),
        (anonymous("photos/public"), true, "the object's ACL is public-read", ""),
    ] {
        let decision: DecisionView = view(&post(&on, &root(), "decision", &query).await);
        assert_eq!(decision.is_allowed, is_allowed, "{decision:?}");
        assert!(decision.why.contains(why) && decision.note.contains(note), "{decision:?}");
    }
    // Users may query their own permissions, but not those of others.
    assert_eq!(post(&on, &alice, "decision", &get("", "photos/a.jpg", "")).await.status, 200);
    assert_eq!(post(&on, &alice, "decision", &get("bob", "photos/a.jpg", "")).await.status, 403);
    assert_eq!(post(&on, &root(), "decision", &get("", "photos", "")).await.status, 400);
    let nobody = post(&on, &root(), "decision", &get("alcie", "photos/a.jpg", "")).await;
    assert!(nobody.status == 404 && nobody.text().contains("does not exist"), "{}", nobody.text());
    // Like GET, the query reveals that an object is missing to callers who may list it.
    let document = r#"{"Version": "2012-10-17", "Statement": {"Effect": "Allow",
        "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::photos"}}"#;
    let (policy, document) = ("lists".to_owned(), document.to_owned());
    order(&on, &root(), &UserAdminCommand::SetPolicy { policy, document }).await.ok();
    let bob = add_user(&on, "bob", &["lists"]).await;
    for (keys, note) in [(&alice, ""), (&bob, "there is no such object")] {
        let reported = post(&on, keys, "decision", &get("", "photos/none", "")).await;
        let decision: DecisionView = view(&reported);
        assert_eq!((decision.is_allowed, decision.note.as_str()), (false, note), "{}", keys.0);
    }
    let disable = UserAdminCommand::EnableUser { user: "alice".to_owned(), is_enabled: false };
    order(&on, &root(), &disable).await.ok();
    let reported = post(&on, &root(), "decision", &get("alice", "photos/a.jpg", "")).await;
    assert_eq!(view::<DecisionView>(&reported).why, "the user is disabled");
}

/// Users and their keys survive an export and an import into another cluster. An administrator
/// other than root cannot import root's keys.
#[tokio::test(start_paused = true)]
async fn users_move_with_their_keys() {
    let (there, here) = (gateway(), gateway());
    let alice = add_user(&there, "alice", &["readwrite"]).await;
    let (of_alice, of_root) =
        (add_key(&there, "alice", "").await, add_key(&there, ACCESS_KEY, "").await);
    let exported = call(&root(), "GET", "/minio/admin/v3/export-iam").send(&there).await;
    assert_eq!(exported.ok().header("content-type"), "application/zip");
    call(&root(), "PUT", "/photos").send(&here).await.ok();
    let carl = add_user(&here, "carl", &["consoleAdmin"]).await;
    let import = async |keys: &Keys| {
        let call = call(keys, "POST", &format!("{CALLS}/users/import"));
        let imported = call.body(exported.body.clone()).send(&here).await;
        view::<Vec<ImportedView>>(&imported)
    };
    let lists = async |keys: &Keys| call(keys, "GET", "/photos").send(&here).await.status;
    let failed = |imported: Vec<ImportedView>| {
        let failed = imported.into_iter().filter(|entry| entry.outcome == "failed");
        failed.map(|entry| (entry.name, entry.why)).collect::<Vec<_>>()
    };
    let by_carl = failed(import(&carl).await);
    assert_eq!(
        by_carl,
        [(of_root.0.clone(), "only root can import root's access keys".to_owned())]
    );
    assert_eq!(
        [lists(&alice).await, lists(&of_alice).await, lists(&of_root).await],
        [200, 200, 403]
    );
    assert_eq!(failed(import(&root()).await), []);
    assert_eq!(lists(&of_root).await, 200);
    let broken =
        call(&root(), "POST", &format!("{CALLS}/users/import")).body("PK").send(&here).await;
    assert!(
        broken.status == 400 && broken.text().contains("not a zip archive"),
        "{}",
        broken.text()
    );
}
