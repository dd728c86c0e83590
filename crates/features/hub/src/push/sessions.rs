//! Decides which staged uploads are still needed.
//!
//! A Xet session leaves a *start marker* for the first chunk of its first files. Sessions that
//! share one form a *group*. A client is offered the pieces of its group, which lets it continue a
//! push that was interrupted, so pieces are freed for a whole group at once.
//!
//! A session has *finished* once it has a recipe or an end marker. A new session writes its start
//! marker, and then takes no offer from a group with a finished session. A finished session then
//! frees nothing while one of its group is still sending. At least one sees the other.
//!
//! A session has a *shard marker* while its recipes are written, and gets a *broken marker* when a
//! request breaks off. Only that marker or a long silence shows that its client was interrupted.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use holdfast_macros::dyn_async;

use super::{
    request::{PushResult, RepoPush},
    staging::{
        END, START_SUFFIX, SourceRange, StagedKind, StagedUpload, StagedUploads, StagedWriter,
    },
};

/// Clients start 8 files at once, and a repeated push starts with the same ones.
const START_MARKERS_MAX: usize = 16;

/// After this time without a new upload, a session's client or node counts as stopped.
const SILENCE_MAX: Duration = Duration::from_secs(600);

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
        if is_sending(staged, &group, work) {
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
                StagedKind::Start | StagedKind::Broken | StagedKind::End => has_recipes,
                StagedKind::Shard => false,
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
    if !work.sessions.is_empty() && !release_once(push, work).await {
        release_later(push, work.clone(), SILENCE_MAX);
    }
}

/// Releases `work` after a pause, in which other requests end.
pub(super) fn release_later(push: &RepoPush, work: FinishedWork, pause: Duration) {
    let push = push.clone();
    tokio::spawn(async move {
        tokio::time::sleep(pause).await;
        release_once(&push, &work).await;
    });
}

/// Returns whether nothing is left to do.
#[dyn_async]
async fn release_once(push: &RepoPush, work: &FinishedWork) -> bool {
    try_release(push, work).await.unwrap_or_else(|error| {
        tracing::debug!(error = %error.0, "cannot release the staged files of a push");
        false
    })
}

/// Of two sessions of a group that finish at once, the later listing shows that both have.
async fn try_release(push: &RepoPush, work: &FinishedWork) -> PushResult<bool> {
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
    Ok(!work.sessions.iter().any(|it| is_sending(&staged, &group_of(&staged, it), work)))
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

/// Whether a session of the group is still at work. An interrupted one has also sent nothing during
/// the whole transfer of a finished one.
fn is_sending(staged: &StagedUploads<'_>, group: &SessionGroup<'_>, work: &FinishedWork) -> bool {
    let now_micros = staged.bucket.clock.wall_micros();
    let is_recent = |it: &StagedUpload| {
        Duration::from_micros(now_micros.saturating_sub(it.created_micros)) < SILENCE_MAX
    };
    let mut began_micros = 0;
    let mut newest = Vec::new();
    for (session, uploads) in group {
        if uploads.iter().any(|it| it.kind() == StagedKind::Shard && is_recent(it)) {
            return true;
        }
        if work.sessions.contains(*session) || has_finished(uploads) {
            began_micros = uploads.last().map_or(0, |it| it.created_micros).max(began_micros);
        } else {
            newest.extend(uploads.first().copied());
        }
    }
    newest.into_iter().any(|it| {
        it.created_micros > began_micros || (is_recent(it) && it.kind() != StagedKind::Broken)
    })
}
