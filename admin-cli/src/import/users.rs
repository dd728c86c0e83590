//! Imports users, groups, policies and access keys through MinIO's export archive. The archive
//! contains secret keys, and is never written to a file.

use bytes::Bytes;
use holdfast_minio_drives::MinioIdentities;
use holdfast_types::view::ImportedView;
use serde_json::Value;

use super::{
    drives::unreadable,
    omission::SourceOmission,
    report::{FindingSubject, ImportReport, PassMode},
    server::ImportSource,
    unknown::UnknownKind,
};
use crate::client::{Client, ClientError, routes};

const EXPORT_PATH: &str = "/minio/admin/v3/export-iam";

/// The first MinIO version that is assumed to normalise LDAP distinguished names (DNs). MinIO began
/// to do that in the spring of 2024, and its versions are dates.
const NORMALISES_DNS_SINCE: &str = "2024-03";

pub(super) struct UsersPass<'a> {
    pub(super) source: &'a ImportSource,
    pub(super) destination: &'a Client,
    pub(super) report: &'a ImportReport,
    /// The names that the source's root user may have.
    pub(super) roots: Vec<&'a str>,
    /// When the import began. Older users are the destination's own.
    pub(super) since_micros: u64,
    pub(super) acceptable: &'a [UnknownKind],
    pub(super) prunes: bool,
    /// Whether differences are only reported because the *cut-over* (a `finish` without `--bucket`)
    /// has happened. It is always false for `verify` and with `--update-users`.
    pub(super) is_finished: bool,
}

impl UsersPass<'_> {
    pub(super) async fn run(&self) {
        let subject = FindingSubject::default();
        if !self.source.is_minio {
            let message = "users are not imported, because the source is not MinIO";
            return self.report.warn(subject, message);
        }
        match self.entries().await {
            Ok(entries) if self.is_finished => entries.iter().for_each(|it| self.record_late(it)),
            Ok(entries) => entries.iter().for_each(|entry| self.record(entry)),
            Err(error) => {
                let message = format!("cannot import the users: {error}; --skip-users omits them");
                self.report.problem(subject, &message);
            }
        }
    }

    async fn entries(&self) -> Result<Vec<ImportedView>, ClientError> {
        let archive = self.export().await?;
        let info = match self.source.drives() {
            Some(_) => Value::Null,
            None => self.source.minio_info("info").await?,
        };
        // Start with a dry run, so that the real import can be skipped if nothing differs. A real
        // import takes some seconds to reach every node.
        let tried = self.send(archive.clone(), &info, true).await?;
        if self.report.mode != PassMode::Run || self.is_finished || !tried.iter().any(is_change) {
            return Ok(tried);
        }
        if removed(&tried).next().is_some() {
            let again = self.send(self.export().await?, &info, true).await?;
            if removed(&tried).ne(removed(&again)) {
                let message = "two exports of the source differ, so repeat the pass";
                return Err(ClientError::Import(message.to_owned()));
            }
        }
        self.send(archive, &info, false).await
    }

    async fn export(&self) -> Result<Bytes, ClientError> {
        let Some(drives) = self.source.drives() else {
            return Ok(self.source.get(EXPORT_PATH, &[]).await?);
        };
        let password = self.destination.permanent_keys().map_or("", |keys| &keys.secret_key);
        let identities = MinioIdentities::read(drives, password).map_err(unreadable)?;
        let mut is_complete = true;
        for error in &identities.leftovers {
            let subject = FindingSubject::default();
            is_complete &=
                SourceOmission::from(error.clone()).report(self.report, subject, self.acceptable);
        }
        // If a group or policy is lost, a user could have more permissions than at the source.
        if !is_complete {
            return Err(ClientError::Import("some entries may be lost".to_owned()));
        }
        Ok(holdfast_archive::write_foreign(&identities.files).into())
    }

    async fn send(
        &self,
        archive: Bytes,
        info: &Value,
        is_dry_run: bool,
    ) -> Result<Vec<ImportedView>, ClientError> {
        let since = self.since_micros.to_string();
        let mut query = vec![("since", since.as_str())];
        query.extend(self.roots.iter().map(|root| ("root", *root)));
        query.extend(ldap_parameters(info));
        query.extend(self.prunes.then_some(("prune", "true")));
        query.extend(is_dry_run.then_some(("dry-run", "true")));
        self.destination.fetch(routes::USERS_IMPORT, &query, &archive).await?.parse()
    }

    /// After the cut-over both sides may change, so only a missing entry is a problem.
    fn record_late(&self, entry: &ImportedView) {
        let ImportedView { kind, name, outcome, .. } = entry;
        let message = format!(
            "{kind} {name}: not {outcome}, because the import is finished; pass --update-users to \
             `run`, or --skip-users"
        );
        if outcome == "added" {
            self.report.problem(FindingSubject::default(), &message);
        } else if is_change(entry) {
            self.report.warn(FindingSubject::default(), &message);
        }
    }

    fn record(&self, entry: &ImportedView) {
        let ImportedView { kind, name, outcome, why, is_left_out } = entry;
        let subject = FindingSubject::default();
        if is_change(entry) {
            self.report.difference(subject, &format!("{kind} {name}: not {outcome} yet"));
            self.report.count_identity();
        } else if outcome == "failed" {
            self.report.problem(subject, &format!("{kind} {name}: {why}"));
        } else if outcome == "withheld" {
            self.report.warn(subject, &format!("{kind} {name}: {why}"));
        } else if *is_left_out == Some(true) {
            self.report.warn(subject, &format!("{kind} {name}: not imported, because {why}"));
        }
    }
}

/// The query parameters that describe the source's use of LDAP. A parameter is left out if MinIO's
/// server information does not show its value.
fn ldap_parameters<'a>(info: &Value) -> Vec<(&'a str, &'a str)> {
    let word = |is_true: bool| if is_true { "true" } else { "false" };
    let mut parameters = Vec::new();
    if let Some(services) = info.get("services") {
        let status = services["ldap"]["status"].as_str().unwrap_or_default();
        parameters.push(("ldap", word(!status.is_empty())));
    }
    if let Some(date) = info["servers"][0]["version"].as_str().filter(|it| it.starts_with("20")) {
        parameters.push(("normalises-dns", word(date >= NORMALISES_DNS_SINCE)));
    }
    parameters
}

fn removed(entries: &[ImportedView]) -> impl Iterator<Item = (&String, &String)> {
    entries.iter().filter(|entry| entry.outcome == "removed").map(|it| (&it.kind, &it.name))
}

fn is_change(entry: &ImportedView) -> bool {
    matches!(entry.outcome.as_str(), "added" | "updated" | "removed")
}
