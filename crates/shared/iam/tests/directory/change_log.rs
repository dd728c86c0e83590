//! The change log, over a map in place of the cluster's documents.

use std::{collections::HashMap, sync::Arc};

use holdfast_iam::directory::{
    Change, Directory, DirectoryError, ExternalUser, Parent, SealingKeys, change_log,
};
use holdfast_types::{ClusterLevel, codec::Writer};
use xxhash_rust::xxh3::xxh3_128;

use crate::support::*;

#[derive(Clone, Default)]
struct Documents {
    directory: Vec<u8>,
    slots: HashMap<u64, Vec<u8>>,
    rewrites: u64,
    written_bytes: usize,
}

impl Documents {
    /// Returns the documents, and a node's copy of the directory.
    fn of(directory: Directory) -> (Self, Arc<Directory>) {
        let mut documents = Self::default();
        let directory = documents.rewrite(directory);
        (documents, directory)
    }

    fn follow(&self, directory: &mut Arc<Directory>) -> Result<(), DirectoryError> {
        while let Some(number) = change_log::slot(directory) {
            let content = self.slots.get(&number).map(Vec::as_slice);
            change_log::apply(directory, content, Some(&keys()))?;
            if change_log::slot(directory) == Some(number) {
                break;
            }
        }
        Ok(())
    }

    fn read(&self) -> Result<Arc<Directory>, DirectoryError> {
        let mut read = Arc::new(Directory::read(&self.directory, &keys(), &[ROOT])?);
        self.follow(&mut read).map(|()| read)
    }

    fn create(&mut self, slot: Option<u64>) {
        if let Some(slot) = slot {
            self.slots.entry(slot).or_insert(change_log::UNUSED_SLOT.into());
        }
    }

    fn put_page(&mut self, directory: &mut Arc<Directory>, page: Vec<u8>) {
        self.create(change_log::slot_after(directory, &page));
        self.written_bytes += page.len();
        self.slots.insert(change_log::open_slot(directory).expect("open"), page);
        self.follow(directory).expect("followed");
    }

    fn last_page(&self, directory: &Directory) -> &[u8] {
        &self.slots[&change_log::open_slot(directory).expect("open")]
    }

    fn close(&mut self, directory: &mut Arc<Directory>) {
        let page = change_log::close(directory, self.last_page(directory)).expect("open");
        self.put_page(directory, page);
    }

    fn rewrite(&mut self, mut directory: Directory) -> Arc<Directory> {
        self.rewrites += 1;
        change_log::restart(&mut directory, self.rewrites.into());
        self.create(change_log::open_slot(&directory));
        self.directory = to_bytes(&directory);
        self.written_bytes += self.directory.len();
        self.read().expect("read")
    }

    fn change(&mut self, directory: &mut Arc<Directory>, change: Change) {
        let mut after = Directory::clone(directory);
        after.change(change, NOW).expect("a valid change");
        let last = self.last_page(directory);
        match change_log::append(
            directory,
            &after,
            last,
            &keys(),
            ClusterLevel::NEWEST,
            &mut random(2),
        ) {
            Some(page) => self.put_page(directory, page),
            None => {
                self.close(directory);
                *directory = self.rewrite(after);
            }
        }
    }
}

/// Users who each have a policy of their own, and share a group.
fn with_users(count: usize) -> Directory {
    let mut directory = cluster();
    for name in (0..count).map(|at| format!("user{at}")) {
        for change in [
            put_policy(&name, PICTURES),
            put_user(&name, Some("a long secret"), None),
            attach(user(&name), &[&name]),
            add_members("team", &[&name]),
        ] {
            directory.change(change, NOW).expect("a valid change");
        }
    }
    directory
}

/// One change of each kind, which together leave nothing behind.
fn life_of_a_user() -> [Change; 10] {
    [
        put_user("new", Some("a long secret"), None),
        put_policy("new", NO_BOOKS),
        attach(user("new"), &["new"]),
        add_members("team", &["new"]),
        Change::AddKey(key(Parent::user("new"), "new-key", None)),
        put_user("new", Some("another secret"), None),
        Change::EnableUser { user: "new".into(), is_enabled: false },
        Change::RemoveMembers { group: "team".into(), users: strings(&["new"]) },
        Change::RemoveUser { user: "new".into() },
        Change::RemovePolicy { policy: "new".into() },
    ]
}

/// A change that fills a page.
fn large_policy(name: &str) -> Change {
    put_policy(name, &PICTURES.replace('*', &"x".repeat(8 << 10)))
}

/// Each size is measured over whole cycles of the log, so the rewrites count too.
#[test]
fn a_change_writes_as_much_beside_10_000_users_as_beside_100() {
    let [few, many] = [100, 10_000].map(|count| {
        let (mut documents, mut directory) = Documents::of(with_users(count));
        documents.written_bytes = 0;
        let mut first_changes_bytes = 0;
        let mut changes = 0;
        while documents.rewrites < 2 {
            documents.change(&mut directory, life_of_a_user()[changes % 10].clone());
            changes += 1;
            if changes == 100 {
                first_changes_bytes = documents.written_bytes;
            }
        }
        (first_changes_bytes, documents.written_bytes / changes)
    });
    assert_eq!(few.0, many.0);
    assert!(many.1 < 6_000 && many.1 < few.1 * 11 / 10, "{few:?} {many:?}");
}

/// INV-USERS-1. The rewrite disables a user, which a later entry must not hide.
#[test]
fn a_reader_of_the_former_directory_stops_where_the_log_was_closed() {
    let (mut documents, mut directory) = Documents::of(cluster());
    let mut slow = directory.clone();
    documents.change(&mut directory, put_user("before", Some("a long secret"), None));
    documents.close(&mut directory);
    assert!(change_log::close(&directory, &[]).is_none());
    let mut changed = Directory::clone(&directory);
    changed.change(put_user("alice", None, Some(false)), NOW).expect("disabled");
    let mut directory = documents.rewrite(changed);
    documents.change(&mut directory, put_user("after", Some("a long secret"), None));
    documents.follow(&mut slow).expect("followed");
    let signs = |it: &Directory| ["before", "alice", "after"].map(|n| it.caller(n, NOW).is_some());
    assert_eq!(signs(&slow), [true, true, false]);
    assert_eq!(signs(&documents.read().expect("read")), [true, false, true]);
}

#[test]
fn a_slot_is_reused_only_after_a_rewrite() {
    let (mut documents, mut directory) = Documents::of(with_users(6_000));
    let mut paused = directory.clone();
    let mut follower = directory.clone();
    while documents.rewrites < 2 {
        documents.change(&mut directory, large_policy("large"));
    }
    assert!(documents.slots.len() > 240, "{}", documents.slots.len());
    documents.follow(&mut follower).expect("all pages are still there");
    assert!(change_log::is_closed(&follower));
    for _ in 0..20 {
        documents.change(&mut directory, large_policy("large"));
    }
    assert_eq!(documents.follow(&mut paused), Err(DirectoryError::Overtaken));
}

/// INV-USERS-2.
#[test]
fn a_lost_or_damaged_page_is_an_error_and_an_undone_one_ends_the_log() {
    let (mut documents, mut directory) = Documents::of(cluster());
    documents.change(&mut directory, put_user("first", Some("a long secret"), None));
    let earlier = documents.slots[&0].clone();
    documents.change(&mut directory, large_policy("undone"));
    documents.change(&mut directory, attach(user("alice"), &["undone"]));
    for slot in [0, 1] {
        let mut lost = documents.clone();
        lost.slots.remove(&slot);
        assert_eq!(lost.read().err(), Some(DirectoryError::LostPage));
        let mut damaged = documents.clone();
        damaged.slots.get_mut(&slot).expect("a page")[50] ^= 1;
        assert_eq!(damaged.read().err(), Some(DirectoryError::Damaged));
    }
    documents.slots.insert(0, earlier);
    let mut directory = documents.read().expect("read");
    documents.change(&mut directory, large_policy("other"));
    assert_eq!(caller(&directory, "alice", NOW), caller(&cluster(), "alice", NOW));
}

#[test]
fn a_new_cluster_secret_needs_a_rewrite_and_another_site_gets_no_log() {
    let (mut documents, mut directory) = Documents::of(cluster());
    documents.change(&mut directory, put_user("logged", Some("a long secret"), None));
    let new = SealingKeys { earlier: vec![keys().current], ..SealingKeys::of_secret(b"new") };
    let last = documents.last_page(&directory);
    assert!(
        change_log::append(
            &directory,
            &directory,
            last,
            &new,
            ClusterLevel::NEWEST,
            &mut random(2)
        )
        .is_none()
    );

    let mut sent = Directory::clone(&directory);
    change_log::detach(&mut sent);
    assert_eq!(to_bytes(&sent)[7], 1);
    let received = Directory::read(&to_bytes(&sent), &keys(), &[ROOT]).expect("read");
    assert_eq!(received.records(), directory.records());
}

/// Builds version 4 and a page of sign-ins as docs/internals/format/directory.md describes them.
#[test]
fn the_sign_in_log_of_release_0_4_is_read_and_then_replaced() {
    let mut old = cluster();
    let known = [("idp/ann".into(), ExternalUser::of_openid(&[], &Default::default()))];
    old.put_external(&known, NOW + SECOND, NOW).expect("stored");
    let mut stored = to_bytes(&old);
    stored.truncate(stored.len() - 16);
    stored[7] = 4;
    // The directory includes one entry of page 3.
    stored.extend([[9; 16].as_slice(), &[3, 1]].concat());
    stored.extend(xxh3_128(&stored).to_be_bytes());
    let mut page = Writer::from([b"HFSIGNS\x01".as_slice(), &[9; 16], &[3]].concat());
    for name in ["idp/removed", "idp/eve"] {
        let mut entry = Writer::new();
        entry.blob(name.as_bytes());
        entry.raw(b"\x01\x01\x05spare\x00\x00\x00");
        entry.varint(NOW + SECOND);
        entry.varint(NOW);
        page.blob(&entry.into_bytes());
    }
    let slots = [(3, page.into_bytes())].into();
    let mut documents = Documents { directory: stored, slots, ..Documents::default() };
    let names =
        |it: &Directory| it.external().users().map(|it| it.0.to_owned()).collect::<Vec<_>>();
    let read = documents.read().expect("read");
    assert_eq!(names(&read), ["idp/ann", "idp/eve"]);
    assert_eq!((change_log::open_slot(&read), to_bytes(&read)[7]), (None, 3));

    let mut directory = documents.rewrite(Directory::clone(&read));
    documents.change(&mut directory, Change::RemoveUser { user: "idp/ann".into() });
    assert_eq!(names(&documents.read().expect("read")), ["idp/eve"]);
}
