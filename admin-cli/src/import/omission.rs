//! Entries of a local source (MinIO's drives or a salvage) that are not imported, or whose state is
//! uncertain.

use holdfast_minio_drives::MinioError;

use super::{
    report::{FindingSubject, ImportReport},
    unknown::UnknownKind,
};

#[derive(Debug, Clone)]
pub(super) struct SourceOmission {
    pub(super) what: String,
    /// The value of `--accept-unknown` that allows this omission, if any does.
    pub(super) kind: Option<UnknownKind>,
}

impl From<MinioError> for SourceOmission {
    fn from(error: MinioError) -> Self {
        let kind = matches!(error, MinioError::Leftover(_)).then_some(UnknownKind::Leftovers);
        Self { what: error.to_string(), kind }
    }
}

impl SourceOmission {
    /// Reports the omission. Returns whether `--accept-unknown` allows it, which makes it a warning
    /// instead of a problem.
    pub(super) fn report(
        &self,
        report: &ImportReport,
        subject: FindingSubject<'_>,
        acceptable: &[UnknownKind],
    ) -> bool {
        let what = &self.what;
        match self.kind {
            Some(kind) if acceptable.contains(&kind) => {
                report.warn(subject, &format!("{what}; {}", kind.warning()));
                return true;
            }
            Some(kind) => report.problem(subject, &format!("{what}; {}", kind.problem())),
            None => report.problem(subject, what),
        }
        false
    }
}
