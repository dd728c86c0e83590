//! Carries the revocations of a read-only site to the primary, and lists those that a former
//! primary loses (INV-SITE-10).

use holdfast_engine_api::StoreError;
use holdfast_services::site::{RevocationOutcome, SiteRevocation, SiteState};

use super::{local::LocalSite, refused};

/// At a site that takes the primary's users: returns the revocations that the primary must adopt.
/// Those that this site made as a primary belong to the state that it gave up, and become notes.
pub(super) async fn sort_out(
    site: &LocalSite,
    state: &SiteState,
) -> Result<Vec<SiteRevocation>, StoreError> {
    let entries = site.state().revocations.entries().await?;
    let (kept, lost): (Vec<_>, Vec<_>) = entries.into_iter().partition(|it| it.action.is_some());
    let notes =
        lost.iter().map(|it| format!("lost revocation, to repeat at the primary: {}", it.what));
    site.progress.add_notes(state.term, notes.collect()).await?;
    site.state().revocations.remove(&lost).await?;
    Ok(kept)
}

/// Applies the standby's revocations to the primary's users.
pub(super) async fn adopt(
    site: &LocalSite,
    state: &SiteState,
    entries: &[SiteRevocation],
) -> Result<(), StoreError> {
    let adopted = site.services.users.change_at_any_site(|directory, now| {
        Ok((SiteRevocation::apply_all(entries, directory, now), false))
    });
    let outcomes = Box::pin(adopted).await.map_err(|error| refused(error.to_string()))?;
    let note = |(entry, outcome): (&SiteRevocation, RevocationOutcome)| match outcome {
        RevocationOutcome::InEffect => None,
        RevocationOutcome::Applied => Some(format!("adopted from the other site: {}", entry.what)),
        RevocationOutcome::Unauthorized => Some(describe_unauthorized(entry)),
        RevocationOutcome::Failed => {
            Some(format!("not adopted, because the user directory is full: {}", entry.what))
        }
    };
    site.progress
        .add_notes(state.term, entries.iter().zip(outcomes).filter_map(note).collect())
        .await
}

/// At the standby, after it has stored the primary's users: removes the entries that need not be
/// applied on top of them any more.
pub(super) async fn settle(
    site: &LocalSite,
    state: &SiteState,
    entries: Vec<SiteRevocation>,
    outcomes: Vec<RevocationOutcome>,
) -> Result<(), StoreError> {
    let mut notes = Vec::new();
    let mut settled = Vec::new();
    for (entry, outcome) in entries.into_iter().zip(outcomes) {
        match outcome {
            RevocationOutcome::Applied | RevocationOutcome::Failed => continue,
            RevocationOutcome::Unauthorized => notes.push(describe_unauthorized(&entry)),
            RevocationOutcome::InEffect => {}
        }
        settled.push(entry);
    }
    site.progress.add_notes(state.term, notes).await?;
    site.state().revocations.remove(&settled).await
}

fn describe_unauthorized(SiteRevocation { what, author, .. }: &SiteRevocation) -> String {
    format!(
        "lost revocation, because the primary has removed or disabled its author {author}: {what}"
    )
}
