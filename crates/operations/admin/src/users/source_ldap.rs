//! Determines how the MinIO that exported an archive of users (the *source*) used LDAP. The archive
//! does not record that.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use holdfast_iam::directory::{
    DistinguishedName,
    export_import::{ExportFiles, SourceLdap},
};
use holdfast_s3_gateway::{
    admin::error::{AdminResult, invalid},
    identity::LdapDirectory,
};

/// The most DNs that are looked up at once. Each lookup has its own connection to the LDAP server.
const LOOKUPS_AT_ONCE: usize = 16;

/// The facts that a running MinIO has reported about itself. `None` means unknown.
#[derive(Clone, Copy, Default)]
pub(crate) struct SourceReport {
    pub(crate) uses_ldap: Option<bool>,
    pub(crate) normalises_dns: Option<bool>,
}

/// Determines how the source used LDAP. If `report` does not say whether it did, this is guessed
/// from the DNs and users in the archive, and from whether this cluster has an LDAP server.
pub(super) async fn detect_source_ldap(
    files: &ExportFiles,
    report: SourceReport,
    server: Option<&dyn LdapDirectory>,
) -> AdminResult<SourceLdap> {
    let mut entries = Vec::new();
    for (mappings, is_group) in [(&files.federated_policies, false), (&files.group_policies, true)]
    {
        let dns = mappings.keys().filter_map(|name| DistinguishedName::parse(name));
        entries.extend(dns.map(|dn| (dn, is_group)));
    }
    let has_signs = server.is_some()
        || !entries.is_empty()
        || files.keys.values().any(|key| DistinguishedName::parse(&key.parent).is_some());
    let mut spellings = BTreeMap::new();
    if let Some(server) = server {
        for batch in entries.chunks(LOOKUPS_AT_ONCE) {
            let mut lookups = Vec::new();
            for (dn, is_group) in batch {
                lookups.push(look_up(server, dn, *is_group));
            }
            let found = try_join_all(lookups).await?;
            spellings.extend(found.into_iter().flatten().map(|dn| (dn.key(), dn.to_string())));
        }
    }
    Ok(SourceLdap {
        doubts_local_users: report.uses_ldap.unwrap_or(has_signs),
        doubts_ldap_keys: !report.uses_ldap.unwrap_or(server.is_some() || files.users.is_empty()),
        lacks_server: server.is_none(),
        normalises: report.normalises_dns,
        spellings,
    })
}

async fn look_up(
    server: &dyn LdapDirectory,
    dn: &DistinguishedName,
    is_group: bool,
) -> AdminResult<Option<DistinguishedName>> {
    let found = match is_group {
        true => server.find_group(dn).await,
        false => server.find_user(dn.as_str()).await.map(|user| user.map(|user| user.dn)),
    };
    found.map_err(|why| {
        let message =
            format!("cannot check the spelling of {dn}: {why}; repeat the import when LDAP works");
        invalid("InvalidRequest", message)
    })
}
