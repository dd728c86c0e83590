//! Exports this cluster's users as an archive, and imports those of another cluster.

use bytes::Bytes;
use holdfast_iam::directory::{
    ChangeError, Directory, Import, ImportedEntry, Parent,
    export_import::{self, EntryOutcome, ExportFiles, ImportUpdate, ImportedKind},
};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminError, AdminResult, denied, invalid},
};

use super::{
    UserAdmin, change_authorization, refusal,
    source_ldap::{self, SourceReport},
};
use crate::archive;

/// The size limit of an archive. It is large enough for a full user directory after compression.
pub(crate) const ARCHIVE_BYTES_MAX: usize = 32 << 20;

/// How an archive is imported.
#[derive(Default)]
pub(crate) struct ImportOptions {
    /// The names that the other cluster's root user had.
    pub(crate) roots: Vec<String>,
    /// Set if this repeats an earlier import, to apply the source's changes since then.
    pub(crate) update: Option<ImportUpdate>,
    /// Whether the import only reports what it would do.
    pub(crate) is_dry_run: bool,
    pub(crate) source: SourceReport,
}

impl UserAdmin {
    /// Exports all users, groups, policies and keys, with their secrets, as an archive. Root's
    /// access keys are included only for root, because they allow acting as root.
    pub(crate) async fn export(&self, request: &AdminRequest<'_>) -> AdminResult<Vec<u8>> {
        let permissions = &request.permissions;
        let directory = self.directory().await?;
        // The archive allows signing as any user in it, so a restricted key must not get it.
        change_authorization::check_unrestricted(permissions, &directory, "admin:ExportIAM")?;
        let is_root = change_authorization::caller_key_owner(permissions, &directory)
            == Some((Parent::Root, true));
        let make = move || {
            let mut files = export_import::export(&directory);
            files.keys.retain(|_, key| is_root || directory.parent(&key.parent) != Parent::Root);
            archive::write(&files.write())
        };
        archive::in_background(make).await
    }

    /// Imports another cluster's export, if the caller has the permission.
    pub(crate) async fn import(
        &self,
        request: &AdminRequest<'_>,
        archive: Bytes,
        ImportOptions { roots, update, is_dry_run, source }: ImportOptions,
    ) -> AdminResult<Vec<ImportedEntry>> {
        let permissions = &request.permissions;
        let directory = self.directory().await?;
        permissions.check("admin:ImportIAM").await?;
        change_authorization::check_unrestricted(permissions, &directory, "admin:ImportIAM")?;
        let mut import =
            Import { files: archive::in_background(move || read(&archive)).await??, roots };
        let is_root = change_authorization::caller_key_owner(permissions, &directory)
            == Some((Parent::Root, true));
        if !is_root && !import.roots.is_empty() {
            let why = "only root can assign imported access keys to root";
            return Err(denied(why));
        }
        if !is_root && update.is_some() {
            return Err(denied("only root can update imported users; pass --skip-users"));
        }
        if import.files.is_of_minio() {
            let server = self.ldap.as_deref();
            import.files.ldap =
                source_ldap::detect_source_ldap(&import.files, source, server).await?;
        } else {
            import.files.ldap.lacks_server = self.ldap.is_none();
        }
        let left_out = if is_root { Vec::new() } else { remove_root_keys(&mut import, &directory) };
        let change = |directory: &mut Directory, now: u64| -> Result<_, ChangeError> {
            // An import always counts as removing permissions, because its policies may deny
            // something to existing users.
            let imported = match update {
                Some(update) => directory.import_again(&import, update, now),
                None => directory.import(&import, now),
            };
            imported.map(|imported| (imported, true))
        };
        if is_dry_run {
            let tried = change(&mut Directory::clone(&directory), self.clock.wall_micros());
            let (mut imported, _) = tried.map_err(|error| refusal(error.into()))?;
            imported.extend(left_out);
            return Ok(imported);
        }
        self.replay_guard.admit_request(request).await?;
        let mut imported = self.users.change(change).await.map_err(refusal)?;
        let by = self.name_of(permissions, &directory);
        tracing::info!(by, "users imported: {} entries", imported.len());
        // Log the problems too, because older MinIO clients do not show the import's report.
        for ImportedEntry { kind, name, outcome } in &imported {
            if let (ImportedKind::Policy, EntryOutcome::Failed(why)) = (kind, outcome) {
                tracing::warn!(policy = name, "a policy was not carried over: {why}");
            } else if let EntryOutcome::Withheld(why) | EntryOutcome::Narrowed(why) = outcome {
                tracing::warn!(entry = name, "the import withheld access: {why}");
            }
        }
        imported.extend(left_out);
        Ok(imported)
    }
}

/// Removes the access keys that would belong to this cluster's root, and returns them as failures.
fn remove_root_keys(import: &mut Import, directory: &Directory) -> Vec<ImportedEntry> {
    let keys = std::mem::take(&mut import.files.keys);
    let (of_root, others) =
        keys.into_iter().partition(|(_, key)| directory.parent(&key.parent) == Parent::Root);
    import.files.keys = others;
    let left_out = |(name, _)| {
        let outcome = EntryOutcome::Failed("only root can import root's access keys".to_owned());
        ImportedEntry { kind: ImportedKind::AccessKey, name, outcome }
    };
    std::collections::BTreeMap::into_iter(of_root).map(left_out).collect()
}

fn read(archive: &[u8]) -> AdminResult<ExportFiles> {
    let unreadable = |why: String| -> AdminError {
        invalid(
            "InvalidRequest",
            format!("cannot read the archive: {why}; create it with mc admin cluster iam export"),
        )
    };
    let mut files = ExportFiles::default();
    let entries = archive::read(archive).map_err(|why| unreadable(why.to_owned()))?;
    // Require at least one known file. Otherwise, an unrelated archive would be read as the export
    // of a cluster without users.
    let known = files.write();
    if !entries.iter().any(|(path, _)| known.iter().any(|(known, _)| known == path)) {
        return Err(unreadable("it has no users or policies in iam-assets/".to_owned()));
    }
    for (path, bytes) in entries {
        files.read(&path, &bytes).map_err(|error| unreadable(error.to_string()))?;
    }
    if archive::is_own(archive) {
        files.dialects.get_or_insert_default();
    }
    Ok(files)
}
