//! Merges the tags, ACL and lock of two copies of a version: the stored one, and one that another
//! store has sent.
//!
//! The values of each attribute have one total order, which compares the times of their changes
//! first. Both sides therefore end with the same value, in whatever order requests arrive
//! (INV-REPLICA-4). The functions below describe the special rules for compliance retentions, for
//! values without a change time, and for MinIO.

use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{ObjectAttributes, Replica, ReplicaSender, ReplicaState, Revision},
    attributes::AttributeTimes,
};
use holdfast_types::{Retention, RetentionMode};

use super::{VERSION_EXISTS, check_age};

/// Advances the change time of the attribute that a local revision sets. The new time is later than
/// the old one, even if the clock is behind.
pub(crate) fn raise_times(revision: &Revision, meta: &mut ObjectMeta, now_micros: u64) {
    let written = meta.modified_micros;
    let raise = |time: &mut u64| *time = now_micros.max(written.max(*time) + 1);
    let AttributeTimes { tags, acl, retention, legal_hold } = &mut meta.times;
    match revision {
        Revision::Tags(_) => raise(tags),
        Revision::Acl(_) => raise(acl),
        Revision::Retention { .. } => raise(retention),
        Revision::LegalHold(_) => raise(legal_hold),
        // An import does not know when the attributes changed. Raise the times only minimally, so
        // that later changes from the same source still win.
        Revision::Replica(_) => {
            for time in [tags, acl, retention, legal_hold] {
                *time = written.max(*time) + 1;
            }
        }
        _ => {}
    }
}

/// Applies [`Revision::Merge`] to `old`. Fails with [`VERSION_EXISTS`] if that changes nothing.
pub(crate) fn merged(
    old: &ObjectMeta,
    replica: &Replica,
    metadata: Option<&ObjectAttributes>,
    now_micros: u64,
) -> Result<ObjectMeta, StoreError> {
    check_age(replica.sender, now_micros)?;
    if replica.version.is_null() && !replica.describes(old) {
        return Err(StoreError::NoSuchVersion);
    }
    let mut meta = old.clone();
    // Headers and user metadata have no change time, so they are overwritten only in a replica,
    // never in the original.
    if let Some(sent) = metadata.filter(|_| old.origin.is_some()) {
        meta.headers.clone_from(&sent.headers);
        meta.user.clone_from(&sent.user);
    }
    if let Some(mut sent) = replica.state.clone() {
        if replica.sender.is_minio() {
            fill_missing_times(&mut sent, replica.modified_micros, old);
        }
        merge_tags_and_acl(&mut meta, &sent, replica.sender);
        merge_lock(&mut meta, &sent, replica.sender);
    }
    if meta == *old { Err(VERSION_EXISTS) } else { Ok(meta) }
}

/// Fills in the change times that MinIO left out. MinIO sends no time for an attribute that it
/// never had, and its releases of 2023 send no time with any change. A value that is sent without a
/// time replaces a stored change only if the value sets tags, extends the retention or turns on the
/// legal hold.
fn fill_missing_times(sent: &mut ReplicaState, written: u64, stored: &ObjectMeta) {
    let until = |retention: Option<Retention>| retention.map(|it| it.until_micros);
    let is_longer = until(sent.lock.retention) > until(stored.lock.retention);
    for (theirs, ours, wins) in [
        (&mut sent.times.tags, stored.times.tags, !sent.tags.is_empty()),
        (&mut sent.times.retention, stored.times.retention, is_longer),
        (&mut sent.times.legal_hold, stored.times.legal_hold, sent.lock.legal_hold == Some(true)),
    ] {
        if *theirs == 0 {
            *theirs = if wins { ours.max(written) } else { written };
        }
    }
}

fn merge_tags_and_acl(meta: &mut ObjectMeta, sent: &ReplicaState, sender: ReplicaSender) {
    let written = meta.modified_micros;
    // The sender's value always wins over a stored value without a change time. Such a value was
    // either never changed, or changed by a release that stored no times.
    let wins = |theirs: u64, ours: u64, wins_tie: bool| {
        ours <= written || theirs > ours || (theirs == ours && wins_tie)
    };
    // MinIO has no ACLs, and removes tags without advancing their time, so its tags win a tie. A
    // primary passes such a removal on to its standby with the same time, so an empty tag set also
    // wins a tie between Holdfast servers.
    let is_minio = sender.is_minio();
    if wins(sent.times.tags, meta.times.tags, is_minio || sent.tags < meta.tags) {
        meta.tags.clone_from(&sent.tags);
        meta.times.tags = sent.times.tags;
    }
    if !is_minio && wins(sent.times.acl, meta.times.acl, (sent.acl as u8) < meta.acl as u8) {
        meta.acl = sent.acl;
        meta.times.acl = sent.times.acl;
    }
}

/// Takes the retention and the legal hold of `sent` where they are newer. A compliance retention
/// has its own rule (see [`retention_rank`]). At equal times, the value from MinIO wins if MinIO is
/// the sender, and otherwise the stronger protection wins.
pub(crate) fn merge_lock(meta: &mut ObjectMeta, sent: &ReplicaState, sender: ReplicaSender) {
    let written = meta.modified_micros;
    let is_minio = sender.is_minio();
    let theirs = (sent.times.legal_hold.max(written), is_minio, sent.lock.legal_hold);
    if theirs > (meta.times.legal_hold.max(written), false, meta.lock.legal_hold) {
        meta.lock.legal_hold = sent.lock.legal_hold;
        meta.times.legal_hold = sent.times.legal_hold;
    }
    let theirs = retention_rank(sent.lock.retention, sent.times.retention.max(written), is_minio);
    if theirs > retention_rank(meta.lock.retention, meta.times.retention.max(written), false) {
        meta.lock.retention = sent.lock.retention;
        meta.times.retention = sent.times.retention;
    }
}

/// The sort key that decides between two retentions. A compliance retention ranks as if it had been
/// set at its retain-until date. It is therefore replaced only by a longer retention, or by a
/// change that was made after that date.
fn retention_rank(retention: Option<Retention>, time: u64, wins_tie: bool) -> impl Ord {
    let until = retention.map(|it| it.until_micros);
    let is_compliance = retention.is_some_and(|it| it.mode == RetentionMode::Compliance);
    let binding_until = until.filter(|_| is_compliance).unwrap_or(0);
    (time.max(binding_until), time, wins_tie, is_compliance, until)
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::attributes::Acl;
    use holdfast_types::ObjectLock;

    use super::*;

    /// Three values of each attribute, at three times.
    fn copies() -> Vec<ObjectMeta> {
        let retention = |mode| Some(Retention { mode, until_micros: 2 });
        let values = [
            (Acl::Private, None, None),
            (Acl::PublicRead, Some(true), retention(RetentionMode::Governance)),
            (Acl::AuthenticatedRead, Some(false), retention(RetentionMode::Compliance)),
        ];
        let at = |time| {
            values.map(|(acl, legal_hold, retention)| ObjectMeta {
                tags: [("acl".to_owned(), acl.name().to_owned())].into(),
                acl,
                lock: ObjectLock { retention, legal_hold },
                times: AttributeTimes { tags: time, acl: time, retention: time, legal_hold: time },
                ..ObjectMeta::default()
            })
        };
        (1..=3).flat_map(at).collect()
    }

    fn join(ours: &ObjectMeta, theirs: &ObjectMeta) -> ObjectMeta {
        let sender = ReplicaSender::Holdfast { read_micros: 0 };
        let mut meta = ours.clone();
        merge_tags_and_acl(&mut meta, &theirs.into(), sender);
        merge_lock(&mut meta, &theirs.into(), sender);
        meta
    }

    #[test]
    fn the_order_of_arrival_does_not_change_the_result() {
        let copies = copies();
        for a in &copies {
            for b in &copies {
                assert_eq!(join(a, b), join(b, a));
                for c in &copies {
                    assert_eq!(join(&join(a, b), c), join(a, &join(b, c)));
                }
            }
        }
    }
}
