//! Decides which staged uploads are still needed.
//!
//! A Xet session leaves a *start marker* for the first chunk of its first files. Sessions that
//! share one form a *group*. A client is offered the pieces of its group, which lets it continue a
//! push that was interrupted, so pieces are freed for a whole group at once.
//!
//! A session has *finished* once it has a recipe or an end marker. A new session writes its start
//! marker, and then takes no offer from a group with a finished session. A finished session then
//! frees nothing while one of its group is still sending. At least one sees the other.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use holdfast_macros::dyn_async;

use super::{
    request::{PushResult, RepoPush},
    staging::{
        CHUNKS_PART, END, START_SUFFIX, SourceRange, StagedKind, StagedUpload, StagedUploads,
        StagedWriter,
    },
};

/// Clients start 8 files at once, and a repeated push starts with the same ones.
const START_MARKERS_MAX: usize = 16;

/// After this time, an unfinished piece counts as one whose node has stopped.
const SENDING_MICROS_MAX: u64 = 600_000_000;

/// The uploads of each session of a group.
type SessionGroup<'a> = BTreeMap<&'a str, Vec<&'a StagedUpload>>;

/// What a request is done with.
#[derive(Clone, Default)]
pub(super) struct FinishedWork {
    /// The sessions whose clients will send nothing more.
    pub(super) sessions: BTreeSet<String>,
    /// The IDs of recipes.
    pub(super) recipes: BTreeSet<String>,
}

impl FinishedWork {
    pub(super) fn of_session(session: &str) -> Self {
        Self { sessions: [session.to_owned()].into(), ..Self::default() }
    }

    /// A client commits only after it has sent all files of the session.
    pub(super) fn add_recipe(&mut self, recipe: &StagedUpload) {
        self.sessions.insert(recipe.session().to_owned());
        self.recipes.insert(recipe.id.to_string());
    }
}

/// Notes that a file of `session` starts with `chunk`. Returns whether another session has said so.
#[dyn_async]
pub(super) async fn join_group(push: &RepoPush, session: &str, chunk: &str) -> PushResult<bool> {
    let name = format!("{chunk}{START_SUFFIX}");
    let staged = StagedUploads::list(push, "").await?;
    let has_others = staged.named(&name).iter().any(|it| it.session() != session);
    let is_own = |it: &&StagedUpload| it.session() == session && it.kind() == StagedKind::Start;
    let own: Vec<&str> = staged.all().into_iter().filter(is_own).map(StagedUpload::name).collect();
    if (has_others || own.len() < START_MARKERS_MAX) && !own.contains(&&*name) {
        StagedWriter::create(push, session, &name).await?;
    }
    Ok(has_others)
}

/// The pieces of other sessions that `session` may use. `staged` must have its start marker.
pub(super) fn offered_pieces<'a>(
    staged: &'a StagedUploads<'_>,
    session: &str,
) -> Vec<&'a StagedUpload> {
    let group = group_of(staged, session);
    if group.values().any(|uploads| has_finished(uploads)) {
        return Vec::new();
    }
    let uploads = group.into_values().flatten();
    uploads.filter(|it| it.session() != session && it.kind() == StagedKind::Piece).collect()
}

/// The IDs of the pieces and markers that nothing needs once `work` is released.
#[dyn_async]
pub(super) async fn find_unneeded(
    staged: &StagedUploads<'_>,
    work: &FinishedWork,
) -> PushResult<BTreeSet<String>> {
    let mut unneeded = BTreeSet::new();
    let mut visited = BTreeSet::new();
    for session in &work.sessions {
        if visited.contains(session.as_str()) {
            continue;
        }
        let group = group_of(staged, session);
        visited.extend(group.keys().copied());
        if is_sending(staged, &group, work).await? {
            continue;
        }
        let uploads: Vec<&StagedUpload> = group.into_values().flatten().collect();
        let mut needed = BTreeSet::new();
        let mut has_recipes = false;
        for upload in &uploads {
            if upload.kind() == StagedKind::Recipe && !work.recipes.contains(&upload.id.to_string())
            {
                has_recipes = true;
                let ranges = staged.read_recipe(upload).await?.unwrap_or_default();
                needed.extend(ranges.iter().filter_map(SourceRange::piece).map(str::to_owned));
            }
        }
        for upload in uploads {
            let id = upload.id.to_string();
            let is_needed = match upload.kind() {
                StagedKind::Piece => needed.contains(&id),
                StagedKind::Recipe => true,
                StagedKind::Start | StagedKind::End => has_recipes,
            };
            unneeded.extend((!is_needed).then_some(id));
        }
    }
    Ok(unneeded)
}

/// Deletes the recipes of `work`, and what nothing needs without them. What cannot be deleted now
/// expires.
#[dyn_async]
pub(super) async fn release(push: &RepoPush, work: &FinishedWork) {
    if !work.sessions.is_empty()
        && let Err(error) = try_release(push, work).await
    {
        tracing::debug!(error = %error.0, "cannot release the staged files of a push");
    }
}

/// Releases a session after a pause, in which its other requests end.
pub(super) fn release_later(push: &RepoPush, session: &str, pause: Duration) {
    let push = push.clone();
    let work = FinishedWork::of_session(session);
    tokio::spawn(async move {
        tokio::time::sleep(pause).await;
        release(&push, &work).await;
    });
}

/// Of two sessions of a group that finish at once, the later listing shows that both have.
async fn try_release(push: &RepoPush, work: &FinishedWork) -> PushResult<()> {
    let staged = StagedUploads::list(push, "").await?;
    let mut shared = BTreeSet::new();
    for upload in staged.all() {
        if upload.kind() == StagedKind::Start && staged.named(upload.name()).len() > 1 {
            shared.insert(upload.session());
        }
    }
    for marker in staged.named(END) {
        shared.remove(marker.session());
    }
    for session in &work.sessions {
        if shared.contains(session.as_str()) {
            StagedWriter::create(push, session, END).await?;
        }
    }
    staged.abort(Vec::from_iter(work.recipes.clone())).await;
    let staged = StagedUploads::list(push, "").await?;
    let unneeded = find_unneeded(&staged, work).await?;
    staged.abort(Vec::from_iter(unneeded)).await;
    Ok(())
}

fn group_of<'a>(staged: &'a StagedUploads<'_>, session: &str) -> SessionGroup<'a> {
    let mut group = SessionGroup::new();
    let mut waiting = vec![session];
    while let Some(next) = waiting.pop() {
        let uploads = staged.of_session(next);
        let Some(first) = uploads.first().copied().filter(|_| !group.contains_key(next)) else {
            continue;
        };
        for marker in uploads.iter().filter(|it| it.kind() == StagedKind::Start) {
            for other in staged.named(marker.name()) {
                waiting.push(other.session());
            }
        }
        group.insert(first.session(), uploads);
    }
    group
}

fn has_finished(uploads: &[&StagedUpload]) -> bool {
    uploads.iter().any(|it| matches!(it.kind(), StagedKind::Recipe | StagedKind::End))
}

/// Whether a session of the group is still at work. One that has sent nothing during the whole
/// transfer of a finished one counts as interrupted. If it was not, its commit may ask for another
/// push.
async fn is_sending(
    staged: &StagedUploads<'_>,
    group: &SessionGroup<'_>,
    work: &FinishedWork,
) -> PushResult<bool> {
    let mut began_micros = 0;
    let mut newest = Vec::new();
    for (session, uploads) in group {
        if work.sessions.contains(*session) || has_finished(uploads) {
            began_micros = uploads.last().map_or(0, |it| it.created_micros).max(began_micros);
        } else {
            newest.extend(uploads.first().copied());
        }
    }
    let bucket = staged.bucket;
    let recent_micros = bucket.clock.wall_micros().saturating_sub(SENDING_MICROS_MAX);
    for upload in newest {
        if upload.created_micros > began_micros {
            return Ok(true);
        }
        if upload.kind() == StagedKind::Piece && upload.created_micros > recent_micros {
            let parts = bucket.parts_of(&upload.key, upload.id).await?;
            if parts.last().is_none_or(|it| it.part.number != u32::from(CHUNKS_PART)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
