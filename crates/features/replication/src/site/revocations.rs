//! Carries the revocations of a read-only site to the primary, and lists those that a former
//! primary loses (INV-SITE-10).
//!
//! A *revocation* is a change of the users that takes access away.

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_services::site::{RevocationOutcome, SiteRevocation, SiteState};
use holdfast_types::view::{LossKind, LossPage, LossView};
use tokio::time::timeout;

use super::{
    link::{LinkRequest, SitePeer},
    local::LocalSite,
    refused,
    rival::REPLY_TIMEOUT,
};

/// The other site's revocations, which are not in effect here after a promotion of this site.
///
/// # Errors
/// When the store does not respond.
#[dyn_async]
pub async fn promotion_losses(site: &LocalSite) -> Result<LossPage, StoreError> {
    let state = site.state().read().await?;
    let mut page = LossPage::default();
    if !state.is_paired() {
        return Ok(page);
    }
    let ask = Box::pin(async {
        let peer = SitePeer::new(site, state).await?;
        peer.call::<(Vec<SiteRevocation>, bool)>(site, LinkRequest::Revocations).await
    });
    let reply = timeout(REPLY_TIMEOUT, ask).await.ok().and_then(Result::ok);
    let (entries, is_complete) = reply.unwrap_or_default();
    for entry in entries {
        let period =
            if entry.is_lost_in_rejoin() { "" } else { ", until that site is the standby" };
        page.keys.push(LossView {
            bucket: String::new(),
            key: format!("revocation at the other site{period}: {}", entry.what),
            version: String::new(),
            outcome: LossKind::Reverted,
        });
    }
    if !is_complete {
        let text = "the other site's revocations are unknown, because it does not reply or has not \
                    finished its upgrade; users and sessions that were revoked there work here";
        page.unnamed.push(text.to_owned());
    }
    Ok(page)
}

/// At a site that takes the primary's users: returns the revocations that the primary must adopt.
/// The entries that this site logged as a primary are removed from the log. Each revocation that is
/// lost in this way becomes a note for the operator.
pub(super) async fn sort_out(
    site: &LocalSite,
    state: &SiteState,
) -> Result<Vec<SiteRevocation>, StoreError> {
    let entries = site.state().revocations.entries().await?;
    let (kept, lost): (Vec<_>, Vec<_>) = entries.into_iter().partition(|it| it.action.is_some());
    let notes = lost.iter().filter(|it| it.is_lost_in_rejoin());
    let notes = notes.map(|it| format!("lost revocation, to repeat at the primary: {}", it.what));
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
        let primary = directory.clone();
        Ok((SiteRevocation::apply_all(entries, &primary, directory, now), false))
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
/// applied on top of those users any more.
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
    let author = if author.is_empty() { "root" } else { author.as_str() };
    format!(
        "lost revocation, because the primary does not confirm the credentials or the permission \
         of its author {author}: {what}"
    )
}
