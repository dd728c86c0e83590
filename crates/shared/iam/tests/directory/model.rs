//! Compares random changes with a simple model.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_iam::directory::{
    Change, Directory, KeyUpdate, NewKey, Parent, Secret, UserOrGroup, export_import::export,
};
use holdfast_types::seam::{Random as _, SeededRandom};

use crate::support::*;

const USERS: [&str; 5] = ["ann", "ben", "cleo", "dan", ROOT];
const KEYS: [&str; 6] = ["key-1", "key-2", "key-3", "ann", "ASIAHF2", ROOT];
const GROUPS: [&str; 3] = ["red", "green", "a/b"];
const POLICIES: [&str; 4] = ["p1", "p2", "p3", "readonly"];
const SECRETS: [&str; 3] = ["first secret", "second secret", "short"];
const TEXTS: [&str; 3] = [PICTURES, NO_BOOKS, "{}"];

type Set = BTreeSet<String>;

#[derive(Clone, Default, PartialEq, Debug)]
struct Person {
    secret: String,
    is_enabled: bool,
    policies: Set,
}

#[derive(Clone, Default, PartialEq, Debug)]
struct Key {
    /// `None` for a key of root.
    parent: Option<String>,
    secret: String,
    is_enabled: bool,
    ends: u64,
    limit: String,
}

/// The whole directory as maps. Its methods return whether a change is allowed.
#[derive(Clone, Default, PartialEq, Debug)]
struct Model {
    people: BTreeMap<String, Person>,
    keys: BTreeMap<String, Key>,
    /// For each group: whether it is enabled, its members and its policies.
    groups: BTreeMap<String, (bool, Set, Set)>,
    policies: BTreeMap<String, String>,
}

impl Model {
    fn apply(&mut self, change: Change, now: u64) -> bool {
        match change {
            Change::PutUser { user, secret, is_enabled } => self.put_user(user, secret, is_enabled),
            Change::EnableUser { user, is_enabled } => {
                self.people.get_mut(&user).map(|person| person.is_enabled = is_enabled).is_some()
            }
            Change::RemoveUser { user } => {
                self.keys.retain(|_, key| key.parent.as_ref() != Some(&user));
                self.groups.values_mut().for_each(|group| group.1.retain(|member| *member != user));
                self.people.remove(&user).is_some()
            }
            Change::AddMembers { group, users } => {
                let is_right = users.iter().all(|user| self.people.contains_key(user));
                let is_right = is_right && !group.contains('/');
                if is_right {
                    let new = || (true, Set::new(), Set::new());
                    self.groups.entry(group).or_insert_with(new).1.extend(users);
                }
                is_right
            }
            Change::RemoveMembers { group, users } => {
                let is_right = users.iter().all(|user| self.people.contains_key(user));
                let Some(group) = self.groups.get_mut(&group).filter(|_| is_right) else {
                    return false;
                };
                group.1.retain(|member| !users.contains(member));
                true
            }
            Change::EnableGroup { group, is_enabled } => {
                self.groups.get_mut(&group).map(|group| group.0 = is_enabled).is_some()
            }
            Change::RemoveGroup { group } => {
                let is_empty = self.groups.get(&group).is_some_and(|group| group.1.is_empty());
                is_empty && self.groups.remove(&group).is_some()
            }
            Change::PutPolicy { policy, text } => {
                let is_right = policy != "readonly" && text != "{}";
                if is_right {
                    self.policies.insert(policy, text);
                }
                is_right
            }
            Change::RemovePolicy { policy } => {
                let people = self.people.values().map(|person| &person.policies);
                let mut all = people.chain(self.groups.values().map(|group| &group.2));
                !all.any(|held| held.contains(&policy)) && self.policies.remove(&policy).is_some()
            }
            change => self.attach(change.clone()) || self.change_key(change, now),
        }
    }

    fn put_user(&mut self, user: String, secret: Option<Secret>, is_enabled: Option<bool>) -> bool {
        let secret = secret.map(|secret| secret.reveal().to_owned());
        let is_new = !self.people.contains_key(&user);
        let is_taken = self.keys.contains_key(&user) || user == ROOT;
        if secret.as_deref() == Some("short") || (is_new && (secret.is_none() || is_taken)) {
            return false;
        }
        let new = Person { is_enabled: true, ..Person::default() };
        let person = self.people.entry(user).or_insert(new);
        person.secret = secret.unwrap_or(person.secret.clone());
        person.is_enabled = is_enabled.unwrap_or(person.is_enabled);
        true
    }

    fn attach(&mut self, change: Change) -> bool {
        let (holder, named, how) = match change {
            Change::Attach { holder, policies } => (holder, policies, 1),
            Change::Detach { holder, policies } => (holder, policies, 2),
            Change::SetPolicies { holder, policies } => (holder, policies, 3),
            _ => return false,
        };
        let is_known = |policy: &String| policy == "readonly" || self.policies.contains_key(policy);
        if !named.iter().all(is_known) {
            return false;
        }
        let held = match holder {
            UserOrGroup::User(user) => {
                self.people.get_mut(&user).map(|person| &mut person.policies)
            }
            UserOrGroup::Group(group) => self.groups.get_mut(&group).map(|group| &mut group.2),
        };
        let Some(held) = held else { return false };
        let before = held.clone();
        match how {
            1 => held.extend(named),
            2 => held.retain(|policy| !named.contains(policy)),
            _ => *held = named.into_iter().collect(),
        }
        how == 3 || *held != before
    }

    fn change_key(&mut self, change: Change, now: u64) -> bool {
        match change {
            Change::AddKey(new) => {
                let parent = match &new.parent {
                    Parent::Root => None,
                    Parent::User(user) if self.people.contains_key(&**user) => {
                        Some(user.to_string())
                    }
                    _ => return false,
                };
                let name = new.access_key;
                let is_taken = self.keys.contains_key(&name) || self.people.contains_key(&name);
                let is_bad = name == ROOT || name.starts_with("ASIAHF");
                let limit = new.policy.unwrap_or_default();
                let (secret, ends) = (new.secret.reveal().to_owned(), new.expires_micros);
                let is_right = secret != "short" && limit != "{}" && (ends == 0 || ends > now);
                if !is_right || is_taken || is_bad {
                    return false;
                }
                let key = Key { parent, secret, is_enabled: new.is_enabled, ends, limit };
                self.keys.insert(name, key);
                true
            }
            Change::UpdateKey { access_key, update } => {
                let Some(key) = self.keys.get_mut(&access_key) else { return false };
                let secret = update.secret.map(|secret| secret.reveal().to_owned());
                let is_past = update.expires_micros.is_some_and(|ends| ends != 0 && ends <= now);
                let is_bad =
                    secret.as_deref() == Some("short") || update.policy.as_deref() == Some("{}");
                if is_past || is_bad {
                    return false;
                }
                key.secret = secret.unwrap_or(key.secret.clone());
                key.limit = update.policy.unwrap_or(key.limit.clone());
                key.ends = update.expires_micros.unwrap_or(key.ends);
                key.is_enabled = update.is_enabled.unwrap_or(key.is_enabled);
                true
            }
            Change::RemoveKey { access_key } => self.keys.remove(&access_key).is_some(),
            _ => false,
        }
    }

    /// The caller behind an access key: the name, the secret, the policies with their texts, and
    /// the key's own policy.
    fn caller(&self, access_key: &str, now: u64) -> Option<(String, String, Set, String)> {
        let key = self.keys.get(access_key);
        if key.is_some_and(|key| !key.is_enabled || (key.ends != 0 && key.ends <= now)) {
            return None;
        }
        let limit = key.map(|key| key.limit.clone()).unwrap_or_default();
        let name = match key {
            Some(Key { parent: None, secret, .. }) => {
                return Some((ROOT.to_owned(), secret.clone(), Set::new(), limit));
            }
            Some(Key { parent: Some(parent), .. }) => parent,
            None => access_key,
        };
        let person = self.people.get(name).filter(|person| person.is_enabled)?;
        let mut policies = person.policies.clone();
        for (is_enabled, members, of_group) in self.groups.values() {
            if *is_enabled && members.contains(name) {
                policies.extend(of_group.clone());
            }
        }
        let text = |name: String| format!("{name} {}", self.policies.get(&name).map_or("", |t| t));
        let secret = key.map_or(&person.secret, |key| &key.secret).clone();
        Some((name.to_owned(), secret, policies.into_iter().map(text).collect(), limit))
    }
}

/// The equivalent of [`Model::caller`] for the real directory.
fn caller_of(
    directory: &Directory,
    access_key: &str,
    now: u64,
) -> Option<(String, String, Set, String)> {
    let caller = directory.caller(access_key, now)?;
    let policies = caller.policies.iter().map(|named| {
        let text = if named.name == "readonly" { "" } else { named.policy.text() };
        format!("{} {text}", named.name)
    });
    let limit = caller.limit.map_or("", |limit| limit.text()).to_owned();
    Some((caller.user.to_owned(), caller.secret.to_owned(), policies.collect(), limit))
}

/// Generates random changes from a few names, so that they often collide.
struct Draw(SeededRandom);

impl Draw {
    fn below(&self, end: usize) -> usize {
        (self.0.next_u64() % end as u64) as usize
    }

    fn one(&self, of: &[&str]) -> String {
        of[self.below(of.len())].to_owned()
    }

    fn some(&self, of: &[&str]) -> Vec<String> {
        (0..self.below(3)).map(|_| self.one(of)).collect()
    }

    fn maybe<T>(&self, value: T) -> Option<T> {
        (self.below(2) == 0).then_some(value)
    }

    fn holder(&self) -> UserOrGroup {
        if self.below(2) == 0 {
            UserOrGroup::User(self.one(&USERS))
        } else {
            UserOrGroup::Group(self.one(&GROUPS))
        }
    }

    fn end(&self, now: u64) -> u64 {
        [0, now, now + 20][self.below(3)]
    }

    fn change(&self, now: u64) -> Change {
        let is_enabled = self.below(4) > 0;
        let secret = Secret::new(self.one(&SECRETS));
        match self.below(16) {
            0 | 1 => Change::PutUser {
                user: self.one(&USERS),
                secret: self.maybe(secret),
                is_enabled: self.maybe(is_enabled),
            },
            2 => Change::EnableUser { user: self.one(&USERS), is_enabled },
            3 => Change::RemoveUser { user: self.one(&USERS) },
            4 | 5 => Change::AddMembers { group: self.one(&GROUPS), users: self.some(&USERS) },
            6 => Change::RemoveMembers { group: self.one(&GROUPS), users: self.some(&USERS) },
            7 => Change::EnableGroup { group: self.one(&GROUPS), is_enabled },
            8 => Change::RemoveGroup { group: self.one(&GROUPS) },
            9 => Change::PutPolicy { policy: self.one(&POLICIES), text: self.one(&TEXTS) },
            10 => Change::RemovePolicy { policy: self.one(&POLICIES) },
            11 => Change::Attach { holder: self.holder(), policies: self.some(&POLICIES) },
            12 => Change::Detach { holder: self.holder(), policies: self.some(&POLICIES) },
            13 => Change::SetPolicies { holder: self.holder(), policies: self.some(&POLICIES) },
            14 => Change::AddKey(NewKey {
                secret,
                expires_micros: self.end(now),
                is_enabled,
                policy: self.maybe(self.one(&TEXTS)),
                ..key(self.parent(), &self.one(&KEYS), None)
            }),
            _ => self.change_of_key(now, is_enabled),
        }
    }

    fn parent(&self) -> Parent {
        if self.below(4) == 0 { Parent::Root } else { Parent::user(&self.one(&USERS)) }
    }

    fn change_of_key(&self, now: u64, is_enabled: bool) -> Change {
        if self.below(3) == 0 {
            return Change::RemoveKey { access_key: self.one(&KEYS) };
        }
        let policy = self.one(&[PICTURES, NO_BOOKS, "", "{}"]);
        let new = KeyUpdate {
            secret: self.maybe(Secret::new(self.one(&SECRETS))),
            policy: self.maybe(policy),
            expires_micros: self.maybe(self.end(now)),
            is_enabled: self.maybe(is_enabled),
            ..KeyUpdate::default()
        };
        update(&self.one(&KEYS), new)
    }
}

/// After each random change, every caller has the same policies as in the model, and a refused
/// change has no effect. The directory is regularly stored and read back.
#[test]
fn random_changes_beside_the_model() {
    let (mut accepted, mut refused) = (0, 0);
    for seed in 0..10 {
        let draw = Draw(SeededRandom::new(seed));
        let (mut directory, mut model) = (Directory::new(&[ROOT]), Model::default());
        for now in NOW..NOW + 1_000 {
            let change = draw.change(now);
            let reported = format!("seed {seed}, {change:?}");
            let before = model.clone();
            let files = export(&directory);
            let is_accepted = model.apply(change.clone(), now);
            let done = directory.change(change, now);
            assert_eq!(done.is_ok(), is_accepted, "{reported}: {done:?}");
            if is_accepted {
                accepted += 1;
            } else {
                refused += 1;
                model = before;
                assert!(
                    export(&directory) == files,
                    "{reported} was refused, and changed something"
                );
            }
            if now % 100 == 0 {
                directory =
                    Directory::read(&to_bytes(&directory), &keys(), &[ROOT]).expect(&reported);
            }
            for name in USERS.iter().chain(&KEYS) {
                let expected = model.caller(name, now);
                assert_eq!(caller_of(&directory, name, now), expected, "{name} after {reported}");
            }
        }
    }
    assert!(accepted > 2_500 && refused > 2_500, "{accepted} accepted, {refused} refused");
}
