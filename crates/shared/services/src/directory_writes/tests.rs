//! Several nodes change the users of one cluster in memory.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use holdfast_engine_api::ObjectStore;
use holdfast_iam::directory::{
    Change, DistinguishedName, ExternalUser, KeyUpdate, LdapUser, NewKey, Parent, Secret,
    UserOrGroup,
};
use holdfast_memory_cluster::{Cluster, Fuse, TokioClock, memory_store};
use holdfast_types::{
    ClusterLevel,
    seam::{Clock, Random, SeededRandom},
};
use parking_lot::Mutex;

use super::*;
use crate::{ClusterSecrets, RootCredentials};

fn node(
    store: &Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    secret: &str,
    seed: u64,
) -> Arc<Users> {
    let root = RootCredentials::new("admin", "a long secret");
    let secrets = ClusterSecrets { current: Some(secret.into()), old: None };
    Users::new(root, secrets, store.clone(), clock, Arc::new(SeededRandom::new(seed)))
}

fn put_user(user: &str, secret: u64) -> Change {
    let secret = Some(Secret::new(format!("secret number {secret}")));
    Change::PutUser { user: user.to_owned(), secret, is_enabled: None }
}

async fn change(users: &Users, change: Change) {
    let edit = |directory: &mut Directory, now| {
        directory.change(change.clone(), now).map(|it| ((), it.removes_permissions))
    };
    users.change(edit).await.unwrap();
}

async fn stored(store: &Arc<dyn ObjectStore>, name: &str) -> Option<(OperationId, Bytes)> {
    let Document::Changed(version, bytes) = store.document(name, OperationId::NIL).await.unwrap()
    else {
        return None;
    };
    Some((version, bytes))
}

/// Makes the changes that `seed` stands for. Refused ones are skipped.
fn random_edit(directory: &mut Directory, seed: u64, now: u64) {
    let random = SeededRandom::new(seed);
    let below = |end: u64| random.next_u64() % end;
    let name = |kind: &str| format!("{kind}{}", below(3));
    let dn = |kind: &str| format!("cn={},dc=org", name(kind));
    let person = || if below(3) == 0 { dn("user") } else { name("user") };
    let holder = || match below(4) {
        0 => UserOrGroup::Group(name("group")),
        1 => UserOrGroup::Group(dn("group")),
        _ => UserOrGroup::User(person()),
    };
    for _ in 0..=below(6) {
        let is_enabled = below(2) == 0;
        let change = match below(19) {
            0 | 1 => put_user(&name("user"), seed),
            2 => Change::EnableUser { user: person(), is_enabled },
            3 => Change::RemoveUser { user: person() },
            4 => Change::AddMembers { group: name("group"), users: vec![name("user")] },
            5 => Change::RemoveMembers { group: name("group"), users: vec![name("user")] },
            6 => Change::RemoveGroup { group: name("group") },
            7..=9 => Change::PutPolicy { policy: name("policy"), text: policy(below(12_000)) },
            10 => Change::RemovePolicy { policy: name("policy") },
            11 => Change::Attach { holder: holder(), policies: vec![name("policy")] },
            12 => Change::SetPolicies { holder: holder(), policies: Vec::new() },
            13 | 14 => Change::AddKey(NewKey {
                parent: directory.parent(&person()),
                access_key: name("key"),
                secret: Secret::new(format!("secret number {seed}")),
                policy: is_enabled.then(|| policy(1)),
                name: String::new(),
                description: String::new(),
                expires_micros: 0,
                is_enabled,
            }),
            15 => {
                let update = KeyUpdate { is_enabled: Some(is_enabled), ..KeyUpdate::default() };
                Change::UpdateKey { access_key: name("key"), update }
            }
            16 => Change::RemoveKey { access_key: name("key") },
            _ => {
                let [dn, group] = ["user", "group"].map(|it| DistinguishedName::parse(&dn(it)));
                let groups = Vec::from_iter(group);
                let user =
                    LdapUser { dn: dn.unwrap(), username: name("u"), groups, id: name("id") };
                for former in directory.external().former_names(&user) {
                    directory.follow_move(&former, &user, now);
                }
                let record = [(user.dn.key(), ExternalUser::of_ldap(&user))];
                directory.put_external(&record, u64::MAX, now).unwrap();
                continue;
            }
        };
        drop(directory.change(change, now));
    }
}

fn policy(padding: u64) -> String {
    let resource = format!("arn:aws:s3:::data/{}", "x".repeat(padding as usize));
    let statement = serde_json::json!({"Effect": "Allow", "Action": "s3:*", "Resource": resource});
    serde_json::json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

/// Everything in a directory. It also checks the indexes against the records.
fn content(directory: &Directory, now: u64) -> (Vec<(String, Vec<u8>)>, String) {
    for (name, user) in directory.users() {
        let keys = directory.keys().into_iter().filter(|it| it.1.parent == Parent::user(name));
        let indexed = directory.keys_of(&Parent::user(name)).into_iter();
        assert!(keys.map(|it| it.0).eq(indexed.map(|it| it.0)));
        for (group, members) in directory.members() {
            assert_eq!(members.contains(&name), user.groups.contains(group));
        }
    }
    let external = directory.external_in_use(now).into_iter();
    let external: Vec<_> =
        external.map(|(name, it)| (name, it.is_active, it.entry_id(), it.grant_text())).collect();
    let revocations: Vec<_> = directory.session_revocations().collect();
    (directory.records(), format!("{external:?} {revocations:?}"))
}

/// Each attempt at an edit leaves a new *mark* in the directory, as the time of root's revocation.
/// The marks show in which order the edits were stored, also those whose node did not learn it.
#[derive(Default)]
struct EditHistory {
    /// By mark: the mark before it, the edit's seed, and its time.
    attempts: BTreeMap<u64, (u64, u64, u64)>,
    acknowledged: BTreeSet<u64>,
}

impl EditHistory {
    fn mark(directory: &Directory) -> u64 {
        directory.session_revocations().find(|it| *it.0 == Parent::Root).map_or(0, |it| it.1)
    }

    fn apply(directory: &mut Directory, mark: u64, seed: u64, now: u64) {
        // Nodes prune only now and then, which the model cannot foresee.
        directory.prune(now);
        random_edit(directory, seed, now);
        let change = Change::EndSessions { parent: Parent::Root, before_micros: mark };
        directory.change(change, now).unwrap();
    }

    fn attempt(&mut self, directory: &mut Directory, seed: u64, now: u64) {
        let mark = self.attempts.last_key_value().map_or(now, |(last, _)| last + 1);
        self.attempts.insert(mark, (Self::mark(directory), seed, now));
        Self::apply(directory, mark, seed, now);
    }

    /// Repeats in `model` the edits up to `mark`, which must continue those that it has.
    fn replay(&mut self, model: &mut Directory, mut mark: u64) {
        let mut marks = Vec::new();
        while mark != Self::mark(model) {
            marks.push(mark);
            mark = self.attempts.get(&mark).expect("no stored edit is undone").0;
        }
        for mark in marks.into_iter().rev() {
            let (_, seed, now) = self.attempts[&mark];
            self.acknowledged.remove(&seed);
            Self::apply(model, mark, seed, now);
        }
        assert_eq!(self.acknowledged, BTreeSet::new(), "these edits were lost");
    }
}

/// INV-USERS-1. Three nodes edit at once. Nodes crash at any step, and drives stop responding after
/// any request. Every node must then show what a directory shows that was never stored.
#[tokio::test(start_paused = true)]
async fn logged_changes_match_a_plain_directory_despite_conflicts_and_crashes() {
    for seed in 0..3 {
        let cluster = Cluster::new(4, 1);
        let random = &SeededRandom::new(seed);
        let store: Arc<dyn ObjectStore> = cluster.engine(None, 1, Default::default()).store.clone();
        let start = || node(&store, cluster.clock.clone(), "secret", random.next_u64());
        let mut nodes = [start(), start(), start()];
        let history = &Mutex::new(EditHistory::default());
        let mut model = Directory::new(&["admin"]);
        let mut versions = BTreeSet::new();
        let mut failures = 0;
        for _ in 0..60 {
            let fuse = Fuse::new(random.next_u64() as usize % 200, 3, false);
            let fuse = random.next_u64().is_multiple_of(8).then_some(fuse);
            for drives in &cluster.nodes {
                drives.set_delay(drives.drives()[0], Duration::from_millis(random.next_u64() % 3));
                drives.set_fuse(fuse.clone());
            }
            let edits = nodes.iter().map(|users| async move {
                let seed = random.next_u64();
                let edit = users.change_at_any_site(|directory, now| {
                    history.lock().attempt(directory, seed, now);
                    Ok(((), false))
                });
                let life = if seed.is_multiple_of(4) { random.next_u64() % 80 } else { 60_000 };
                let outcome = tokio::time::timeout(Duration::from_millis(life), edit).await;
                matches!(outcome, Ok(Ok(()))) && history.lock().acknowledged.insert(seed)
            });
            for (at, is_acknowledged) in join_all(edits).await.into_iter().enumerate() {
                if !is_acknowledged {
                    failures += 1;
                    nodes[at] = start();
                }
            }
            cluster.nodes.iter().for_each(|drives| drives.set_fuse(None));
            tokio::time::sleep(Duration::from_secs(if fuse.is_some() { 30 } else { 1 })).await;
            for users in &nodes {
                let directory = users.newest().await.unwrap();
                history.lock().replay(&mut model, EditHistory::mark(&directory));
                let now = cluster.clock.wall_micros();
                assert!(content(&directory, now) == content(&model, now), "seed {seed}");
            }
            versions.extend(stored(&store, DOCUMENT).await.map(|it| it.0));
        }
        let rewrites = versions.len();
        assert!(
            (4..40).contains(&rewrites) && (10..90).contains(&failures),
            "{rewrites} {failures}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn changes_after_the_first_are_logged() {
    let clock = Arc::new(TokioClock::default());
    let store = memory_store(clock.clone(), ClusterLevel::NEWEST);
    let users = node(&store, clock, "secret", 1);
    change(&users, put_user("ann", 1)).await;
    let first = stored(&store, DOCUMENT).await.unwrap();
    change(&users, put_user("bob", 1)).await;
    let second = stored(&store, DOCUMENT).await.unwrap();
    let has_page = stored(&store, "directory/log-00").await.is_some();
    assert_eq!((second.1[7], first == second, has_page), (5, true, true));
}

/// INV-USERS-1 and INV-SITE-10. The replacement stalls, as if its node had crashed.
#[tokio::test(start_paused = true)]
async fn a_replacement_does_not_undo_a_revocation_that_overtakes_it() {
    let clock = Arc::new(TokioClock::default());
    let store = memory_store(clock.clone(), ClusterLevel::NEWEST);
    let [slow, other] = [1, 2].map(|seed| node(&store, clock.clone(), "secret", seed));
    change(&other, put_user("ann", 1)).await;
    let (expected, _) = stored(&store, DOCUMENT).await.unwrap();
    let replaced = slow.begin_replacement().await.unwrap();
    let sent = Directory::clone(replaced.as_ref().unwrap());
    change(&other, Change::EnableUser { user: "ann".into(), is_enabled: false }).await;
    assert!(!slow.finish_replacement(expected, replaced, sent).await.unwrap());
    assert!(slow.directory().await.unwrap().caller("ann", 0).is_none());
}

/// INV-USERS-2.
#[tokio::test(start_paused = true)]
async fn a_reset_keeps_the_logged_users_up_to_an_unreadable_page() {
    let clock = Arc::new(TokioClock::default());
    let store = memory_store(clock.clone(), ClusterLevel::NEWEST);
    let start = |secret| node(&store, clock.clone(), secret, 1);
    let users = start("secret");
    change(&users, put_user("ann", 1)).await;
    change(&users, put_user("bob", 1)).await;
    change(&users, Change::PutPolicy { policy: "large".into(), text: policy(9_000) }).await;
    change(&users, Change::RemoveUser { user: "ann".into() }).await;
    assert!(users.read_unusable().await.unwrap().is_none());
    let left = async |users: Arc<Users>| {
        let (_, directory) = users.read_unusable().await.unwrap().unwrap();
        directory.users().iter().map(|it| it.0).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(left(start("another secret")).await, "bob");

    let (version, page) = stored(&store, "directory/log-01").await.unwrap();
    let cut = page.slice(..page.len() - 1);
    assert!(store.replace_document("directory/log-01", version, cut).await.unwrap());
    let refused = users.with_revision().await.unwrap_err().to_string();
    assert!(refused.contains("directory/log-01") && refused.contains("user reset"), "{refused}");
    assert!(users.begin_replacement().await.unwrap().is_none());
    assert_eq!(left(users).await, "ann bob");
}

#[tokio::test(start_paused = true)]
async fn a_rotation_leaves_no_logged_secret_under_the_old_key() {
    let clock = Arc::new(TokioClock::default());
    let store = memory_store(clock.clone(), ClusterLevel::NEWEST);
    let before = node(&store, clock.clone(), "old", 1);
    change(&before, put_user("ann", 1)).await;
    change(&before, put_user("bob", 1)).await;
    let has_bob = async || {
        let (_, page) = stored(&store, "directory/log-00").await.unwrap();
        page.windows(3).any(|it| it == b"bob")
    };
    assert!(has_bob().await);

    let root = RootCredentials::new("admin", "a long secret");
    let secrets = ClusterSecrets { current: Some("new".into()), old: Some("old".into()) };
    let random = Arc::new(SeededRandom::new(2));
    let rotated = Users::new(root, secrets, store.clone(), clock.clone(), random);
    change(&rotated, put_user("eve", 1)).await;
    assert!(!has_bob().await);
    change(&rotated, put_user("gus", 1)).await;
    assert_eq!(node(&store, clock, "new", 3).directory().await.unwrap().users().len(), 4);
}
