//! Checks whether a bucket on MinIO's drives has changed since its import was finished. A
//! comparison with the copy cannot show that, because clients may have changed the copy since.

use holdfast_minio_drives::{MinioDrives, MinioFingerprint};
use holdfast_types::view::ImportMarkView;

use super::{
    drives::blocking,
    report::{FindingSubject, ImportReport},
};

/// Reports that a pass skips a finished bucket. The command fails if the bucket is known to
/// have changed on the drives, and only warns otherwise.
pub(super) async fn check_finished(
    mark: &ImportMarkView,
    drives: Option<&MinioDrives>,
    report: &ImportReport,
) {
    let subject = FindingSubject::bucket(&mark.bucket);
    let unknown = "skipped, because its import is finished; later changes at the source are \
                   not copied, and `verify --bucket NAME` lists them";
    let Some(drives) = drives else { return report.warn(subject, unknown) };
    let now = read_fingerprint(drives, &mark.bucket).await;
    let change = match &mark.fingerprint {
        Some(hash) if *hash == now.hash => {
            let message = "skipped, because its import is finished and the source is unchanged";
            return report.warn(subject, message);
        }
        Some(_) => "has changed since this bucket was finished",
        None if now.newest_nanos / 1_000 > mark.started_micros => {
            "was written to after the import of this finished bucket began"
        }
        None => return report.warn(subject, unknown),
    };
    let message = format!(
        "the source {change}, so keep its drives. `verify --bucket NAME` lists the \
         differences; copy them with a client, or delete the bucket here and import it again"
    );
    report.problem(subject, &message);
}

/// Whether the cut-over has happened: a `finish` without `--bucket` has ended this import, and with
/// it the import of the users.
pub(super) const fn is_cut_over(mark: &ImportMarkView) -> bool {
    mark.is_finished && !mark.has_pending_users
}

pub(super) async fn read_fingerprint(drives: &MinioDrives, bucket: &str) -> MinioFingerprint {
    let drives = drives.clone();
    let bucket = bucket.to_owned();
    blocking(move || MinioFingerprint::of_bucket(&drives, &bucket)).await
}
