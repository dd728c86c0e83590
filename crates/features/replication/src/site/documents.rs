//! The cluster documents that both sites have. Their secrets are encrypted with the link key for
//! sending, and then stored under the standby's cluster secret.
//!
//! The *link key* is the access key with which the two sites call each other. Here, a *revision* is
//! the ID of a document's last change.

use bytes::Bytes;
use holdfast_engine_api::{StoreError, api::Document};
use holdfast_iam::directory::{Directory, SealingKeys, change_log};
use holdfast_services::{
    events::targets,
    minio_origin,
    users::{self, fill},
};
use holdfast_types::{ClusterLevel, OperationId};

use super::{local::LocalSite, refused};

/// The names of the shared documents. The provisioning record is among them, because a restart
/// after a failover would otherwise restore removed users.
pub(super) const fn shared(site: &LocalSite) -> [&'static str; 3] {
    [users::DOCUMENT, targets::DOCUMENT, site.config.provisioning.name]
}

/// Whether [`read_for_link`] would return another revision than `sent`.
pub(super) async fn has_changed(
    site: &LocalSite,
    name: &str,
    sent: OperationId,
) -> Result<bool, StoreError> {
    if name == users::DOCUMENT {
        let (revision, _) = site.services.users.with_revision().await?;
        return Ok(revision != sent && revision != OperationId::NIL);
    }
    Ok(matches!(site.store.document(name, sent).await?, Document::Changed(..)))
}

/// As [`read`], for sending: the content is encrypted with the `link` keys. The entries of the
/// users' log are merged into their document, because each site has its own log.
pub(super) async fn read_for_link(
    site: &LocalSite,
    name: &str,
    link: &SealingKeys,
) -> Result<(OperationId, Vec<u8>), StoreError> {
    if name != users::DOCUMENT {
        let (revision, stored) = read(site, name).await?;
        let own_keys = site.services.users.keys().await?;
        return Ok((revision, reencrypt(site, name, stored.as_deref(), own_keys, link)?));
    }
    let (revision, directory) = site.services.users.with_revision().await?;
    let mut directory = Directory::clone(&directory);
    change_log::detach(&mut directory);
    let random = &mut |buffer: &mut [u8]| fill(&*site.random, buffer);
    // The other site has its own level, and may run the last release.
    Ok((revision, directory.to_bytes(link, ClusterLevel::FLOOR, random)))
}

/// A document's revision and content; nil and `None` if it was never written.
pub(super) async fn read(
    site: &LocalSite,
    name: &str,
) -> Result<(OperationId, Option<Bytes>), StoreError> {
    Ok(match site.store.document(name, OperationId::NIL).await? {
        Document::Changed(revision, bytes) => (revision, Some(bytes)),
        Document::Absent | Document::Unchanged => (OperationId::NIL, None),
    })
}

/// Encrypts a document other than the users again under other keys. A document that was never
/// written becomes an empty one.
pub(super) fn reencrypt(
    site: &LocalSite,
    name: &str,
    stored: Option<&[u8]>,
    from: &SealingKeys,
    to: &SealingKeys,
) -> Result<Vec<u8>, StoreError> {
    let random = &mut |buffer: &mut [u8]| fill(&*site.random, buffer);
    match name {
        targets::DOCUMENT => {
            Ok(targets::encrypt_all(&targets::decrypt_all(stored, from)?, to, &*site.random))
        }
        minio_origin::DOCUMENT => Ok(minio_origin::CONTENT.to_vec()),
        _ if name == site.config.provisioning.name => {
            let opened = stored.and_then(|sealed| from.open_value(name, sealed));
            let plain = opened.as_ref().map_or(&site.config.provisioning.empty, |(plain, _)| plain);
            Ok(to.seal_value(name, plain, random))
        }
        _ => Err(refused(format!("the document {name} is unknown; upgrade this site"))),
    }
}
