//! Users, groups, policies and access keys, by way of MinIO's export archive. The archive contains
//! secret keys, and is never written to a file.

use holdfast_types::view::ImportedView;

use super::{
    report::{FindingSubject, ImportReport, PassMode},
    source::ImportSource,
};
use crate::client::{Client, ClientError};

const IMPORT_PATH: &str = "/minio/admin/holdfast/v1/users/import";

pub(super) struct UsersPass<'a> {
    pub(super) source: &'a ImportSource,
    pub(super) destination: &'a Client,
    pub(super) report: &'a ImportReport,
    /// The names that the source's root user may have.
    pub(super) roots: Vec<&'a str>,
    /// When the import began. Older users are the destination's own.
    pub(super) since_micros: u64,
    pub(super) prunes: bool,
}

impl UsersPass<'_> {
    pub(super) async fn run(&self) {
        let subject = FindingSubject::default();
        if !self.source.is_minio {
            let message = "users are not imported, because the source is not MinIO";
            return self.report.warn(subject, message);
        }
        match self.entries().await {
            Ok(entries) => entries.iter().for_each(|entry| self.record(entry)),
            Err(error) => {
                let message = format!("cannot import the users: {error}; --skip-users omits them");
                self.report.problem(subject, &message);
            }
        }
    }

    async fn entries(&self) -> Result<Vec<ImportedView>, ClientError> {
        let archive = self.source.get("/minio/admin/v3/export-iam", &[]).await?;
        let since = self.since_micros.to_string();
        let send = async |is_dry_run: bool| -> Result<Vec<ImportedView>, ClientError> {
            let mut query = vec![("since", since.as_str())];
            query.extend(self.roots.iter().map(|root| ("root", *root)));
            query.extend(self.prunes.then_some(("prune", "true")));
            query.extend(is_dry_run.then_some(("dry-run", "true")));
            let entries = self.destination.order(IMPORT_PATH, &query, archive.clone()).await?;
            Ok(serde_json::from_slice(&entries)?)
        };
        // A change takes some seconds to reach every node, so it is made only if there is one.
        let tried = send(true).await?;
        let changes = self.report.mode == PassMode::Run && tried.iter().any(is_change);
        if changes { send(false).await } else { Ok(tried) }
    }

    fn record(&self, entry: &ImportedView) {
        let ImportedView { kind, name, outcome, why } = entry;
        let subject = FindingSubject::default();
        if is_change(entry) {
            self.report.difference(subject, &format!("{kind} {name}: not {outcome} yet"));
            self.report.count_identity();
        } else if outcome == "failed" {
            self.report.problem(subject, &format!("{kind} {name}: {why}"));
        } else if why.contains("identity provider") {
            self.report.warn(subject, &format!("{kind} {name}: not imported, because {why}"));
        }
    }
}

fn is_change(entry: &ImportedView) -> bool {
    matches!(entry.outcome.as_str(), "added" | "updated" | "removed")
}
