//! Exports and imports all users, groups, policies and keys as an archive in MinIO's format.

use bytes::Bytes;
use holdfast_iam::directory::export_import::{EntryOutcome, ImportedEntry, ImportedKind};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use serde_json::{Value, json};

use super::ResponseForm;
use crate::{operations::Admin, users::import::ImportOptions};

pub(crate) async fn export(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<ResponseForm> {
    Ok(ResponseForm::Zip(admin.users.export(request).await?))
}

/// Imports an archive. Older clients read no report, so they get an error if an entry failed.
pub(crate) async fn import(
    admin: &Admin,
    request: &AdminRequest<'_>,
    call: &str,
    archive: &Bytes,
) -> AdminResult<ResponseForm> {
    let imported = admin.users.import(request, archive.clone(), ImportOptions::default()).await?;
    if call == "import-iam-v2" {
        return Ok(ResponseForm::Plain(report(imported)));
    }
    let mut failures = imported.iter().filter_map(|entry| match &entry.outcome {
        EntryOutcome::Failed(why) | EntryOutcome::Withheld(why) => {
            Some(format!("{} ({why})", entry.name))
        }
        _ => None,
    });
    let Some(first) = failures.next() else { return Ok(ResponseForm::Done) };
    let message = format!(
        "the import failed for {first} and {} more entries, and succeeded for the others; \
         `adminctl user import` lists the failures",
        failures.count()
    );
    Err(invalid("InvalidRequest", message))
}

/// The names of the imported entries, by outcome and kind. The reason for a failure is appended to
/// the name, because clients show only names, and cannot parse a report with any other field.
fn report(imported: Vec<ImportedEntry>) -> Value {
    let mut report = json!({ "added": {}, "skipped": {}, "removed": {}, "failed": {} });
    for ImportedEntry { kind, name, outcome } in imported {
        let kind = match kind {
            ImportedKind::Policy => "policies",
            ImportedKind::User => "users",
            ImportedKind::Group => "groups",
            ImportedKind::AccessKey => "serviceAccounts",
            ImportedKind::UserPolicies => "userPolicies",
            ImportedKind::GroupPolicies => "groupPolicies",
            ImportedKind::FederatedPolicies => "stsPolicies",
        };
        // MinIO lists the names of the attached policies for each user or group, but they are
        // unknown here.
        let entry = if kind.ends_with("Policies") { json!({ &name: [] }) } else { json!(name) };
        let (became, entry) = match outcome {
            EntryOutcome::Added | EntryOutcome::Updated => ("added", entry),
            EntryOutcome::Removed => ("removed", entry),
            // This is advice about an entry that is already listed. Clients cannot show advice, so
            // it appears only in the log.
            EntryOutcome::Narrowed(_) => continue,
            EntryOutcome::Skipped(_) | EntryOutcome::LeftOut(_) => ("skipped", entry),
            EntryOutcome::Failed(why) | EntryOutcome::Withheld(why) => {
                ("failed", json!({ "name": format!("{name} ({why})") }))
            }
        };
        match &mut report[became][kind] {
            Value::Array(entries) => entries.push(entry),
            none => *none = json!([entry]),
        }
    }
    report
}
