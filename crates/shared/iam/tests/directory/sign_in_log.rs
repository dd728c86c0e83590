//! The sign-in log, over a map in place of the cluster's documents.

use std::{collections::HashMap, sync::Arc};

use holdfast_iam::directory::{
    Change, Directory, DirectoryError, ExternalUser,
    sign_in_log::{self, LoggedSignIn},
};

use crate::support::*;

#[derive(Default)]
struct Documents {
    directory: Vec<u8>,
    slots: HashMap<u64, Vec<u8>>,
}

impl Documents {
    fn with_people(count: usize) -> Self {
        let mut directory = cluster();
        let people = (0..count).map(|at| sign_in(&format!("old{at}"), "spare"));
        let people: Vec<_> = people.map(|it| (it.name, it.user)).collect();
        directory.put_external(&people, NOW + SECOND, NOW).expect("stored");
        sign_in_log::start(&mut directory, 1);
        Self { directory: to_bytes(&directory), ..Self::default() }
    }

    fn slot(&self, directory: &Directory) -> &[u8] {
        self.slots
            .get(&sign_in_log::slot(directory).expect("it has a log"))
            .map_or(&[], Vec::as_slice)
    }

    fn follow(&self, directory: &mut Arc<Directory>) -> Result<(), DirectoryError> {
        loop {
            let number = sign_in_log::slot(directory);
            sign_in_log::apply(directory, self.slot(directory))?;
            if sign_in_log::slot(directory) == number {
                return Ok(());
            }
        }
    }

    fn read(&self) -> Arc<Directory> {
        let mut read = Arc::new(Directory::read(&self.directory, &keys(), &[ROOT]).expect("read"));
        self.follow(&mut read).expect("followed");
        read
    }

    /// Returns the bytes that were written; `None` if the log takes no more.
    fn append(&mut self, directory: &mut Arc<Directory>, entry: &LoggedSignIn) -> Option<usize> {
        let page = sign_in_log::extend(directory, self.slot(directory), entry)?;
        let bytes = page.len();
        self.slots.insert(sign_in_log::slot(directory)?, page);
        self.follow(directory).expect("followed");
        Some(bytes)
    }
}

fn sign_in(subject: &str, policy: &str) -> LoggedSignIn {
    let claims = [("jwt:name".to_owned(), "x".repeat(1_000))].into();
    let user = ExternalUser::of_openid(&strings(&[policy]), &claims);
    let name = format!("idp/{subject}");
    LoggedSignIn { name, user, sessions_end_micros: NOW + SECOND, now_micros: NOW }
}

#[test]
fn first_sign_ins_write_the_same_bytes_among_many_people_as_among_few() {
    let [few, many] = [100, 20_000].map(|count| {
        let mut documents = Documents::with_people(count);
        let mut directory = documents.read();
        let written = (0..20).map(|at| {
            documents.append(&mut directory, &sign_in(&at.to_string(), "spare")).expect("logged")
        });
        written.collect::<Vec<_>>()
    });
    assert_eq!(few, many);
    assert!(many.iter().all(|bytes| *bytes < 10_000), "{many:?}");
}

#[test]
fn a_rewrite_keeps_a_concurrent_sign_in_and_repeats_no_earlier_one() {
    let mut documents = Documents::with_people(1);
    let mut directory = documents.read();
    documents.append(&mut directory, &sign_in("ann", "spare")).expect("logged");
    let mut changed = Directory::clone(&directory);
    changed.change(Change::RemoveUser { user: "idp/ann".into() }, NOW).expect("removed");
    let demotion = sign_in("old0", "readonly");
    documents.append(&mut directory, &demotion).expect("logged");
    documents.directory = to_bytes(&changed);
    let read = documents.read();
    assert_eq!(read.external().users().collect::<Vec<_>>(), [("idp/old0", &demotion.user)]);
}

#[test]
fn the_ring_is_reused_only_after_a_rewrite() {
    let mut documents = Documents::with_people(0);
    let mut directory = documents.read();
    let mut paused = directory.clone();
    let mut count = 0;
    while documents.append(&mut directory, &sign_in(&count.to_string(), "spare")).is_some() {
        count += 1;
        assert!(count < 10_000, "the ring has no end");
    }
    assert_eq!(documents.read().external().users().count(), count);

    documents.directory = to_bytes(&directory);
    let mut directory = documents.read();
    documents.append(&mut directory, &sign_in("late", "spare")).expect("logged");
    assert_eq!(documents.read().external().users().count(), count + 1);
    assert_eq!(documents.follow(&mut paused), Err(DirectoryError::Overtaken));

    // Another site gets a format that the last release reads, and ignores the pages of this log.
    let mut sent = Directory::clone(&directory);
    sign_in_log::detach(&mut sent);
    assert_eq!(to_bytes(&sent)[7], 3);
    let mut other = cluster();
    sign_in_log::start(&mut other, 2);
    documents.directory = to_bytes(&other);
    assert_eq!(documents.read().external().users().count(), 0);
}
