//! `HOLDFAST_IMPORT_FROM`: imports a stopped MinIO's drives before the node reports ready.
//!
//! `adminctl import` does the work, and can be killed and repeated. It records its progress in an
//! *import mark* on each bucket. The end of the import is recorded in a cluster document, because
//! the import marks disappear when clients delete the buckets.

use std::{env, fmt::Display, io, process::Stdio, time::Duration};

use holdfast_admin::{import_marks, provision};
use holdfast_engine_api::documents::DocumentFormat;
use holdfast_node::failure::FatalError;
use holdfast_providers::ldap;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, BufReader},
    process::Command,
};

use super::{
    Process, Running,
    minio_source::{MinioSourceState, find_deployment},
};

/// The document that exists once the import is finished, with MinIO's state if that was readable.
/// Earlier releases stored the value of `HOLDFAST_IMPORT_FROM` instead.
pub(crate) const FINISHED: DocumentFormat<Option<MinioSourceState>> =
    DocumentFormat::json("minio-import").replacing_corrupt(Option::default);

/// The time between two checks of whether an operator has run `adminctl import finish`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(PartialEq, Eq)]
enum ImportStage {
    NotStarted,
    Importing { source: String },
    Finished,
}

/// Runs the import, unless it is already finished or there is nothing to import. If the import is
/// incomplete, waits until an operator finishes it.
pub(super) async fn import_once(process: &Process, running: &Running) -> Result<(), FatalError> {
    let Some(drives) = &process.config.import_from else { return Ok(()) };
    let store = &running.engine.store;
    let record = FINISHED.read(&**store).await.map_err(store_failure)?;
    if record.exists() {
        return check_source(drives, record.content).await;
    }
    let Some(deployment) = find_deployment(drives).await.transpose() else {
        tracing::warn!(
            "nothing was imported, because MinIO has no buckets or users in {drives}; check that \
             HOLDFAST_IMPORT_FROM names the right volume"
        );
        return Ok(());
    };
    let deployment = deployment.as_deref().ok();
    if stage(running, deployment).await? != ImportStage::Finished {
        import(process, running, drives, deployment).await?;
    } else if deployment.is_some() && !run_step(process, "plan", drives).await? {
        return Err(changed_source(drives, "the log above has the differences"));
    }
    Box::pin(check_ldap_users(process, running)).await;
    let state = MinioSourceState::read(drives).await;
    let why_unchecked = state.as_ref().err().cloned();
    FINISHED.replace(&**store, &record, &state.ok()).await.map_err(store_failure)?;
    match why_unchecked {
        None => log_finished(),
        Some(why) => log_unchecked(drives, &why),
    }
    Ok(())
}

/// Fails if MinIO's data has changed since the import. Serving the imported data would ignore the
/// later writes and revoked permissions in MinIO. Importing again would undo the changes made in
/// Holdfast. Removed buckets and unreadable drives cause only a warning.
async fn check_source(drives: &str, imported: Option<MinioSourceState>) -> Result<(), FatalError> {
    let Some(imported) = imported else {
        log_unchecked(drives, "its state was not recorded");
        return Ok(());
    };
    tracing::info!("checking that MinIO's data in {drives} has not changed since its import");
    match MinioSourceState::read(drives).await {
        Ok(now) => match (now.describe_change(&imported), now.describe_removed(&imported)) {
            (None, None) => log_finished(),
            (None, Some(removed)) => log_removed(drives, &removed),
            (Some(change), _) => return Err(changed_source(drives, &change)),
        },
        Err(why) => log_unchecked(drives, &why),
    }
    Ok(())
}

fn log_finished() {
    tracing::info!("the import from MinIO is finished; HOLDFAST_IMPORT_FROM can be removed");
}

fn log_removed(drives: &str, removed: &str) {
    tracing::warn!(
        "imported buckets are gone from {drives}: {removed}; Holdfast keeps its copies. If you \
         deleted them on purpose, remove HOLDFAST_IMPORT_FROM"
    );
}

fn log_unchecked(drives: &str, why: &str) {
    let why = why.replace('\n', "; ");
    tracing::warn!(
        "cannot check whether {drives} has changed since the import: {why}; run `adminctl import \
         verify --drives` before you delete MinIO's data, and remove HOLDFAST_IMPORT_FROM"
    );
}

fn changed_source(drives: &str, change: &str) -> FatalError {
    FatalError::new(
        format!("MinIO's data in {drives} is not what was imported: {change}"),
        "keep MinIO's drives and this node's data volume, which may hold the only copy of later \
         writes. To serve this node's data without the changes, remove HOLDFAST_IMPORT_FROM. To \
         import the drives as they are now, start with a second, empty data volume",
    )
}

async fn import(
    process: &Process,
    running: &Running,
    drives: &str,
    deployment: Option<&str>,
) -> Result<(), FatalError> {
    tracing::info!("importing MinIO's data from {drives}; clients get 503 until that is finished");
    let has_copied = run_step(process, "run", drives).await?;
    let reached = stage(running, deployment).await?;
    if has_copied || reached != ImportStage::NotStarted {
        forget_provisioning(process, running).await?;
    }
    let source = match reached {
        // MinIO had no buckets.
        ImportStage::NotStarted if has_copied => return Ok(()),
        ImportStage::NotStarted => {
            return Err(FatalError::new(
                format!("cannot import MinIO's data from {drives}; the log above has the cause"),
                "fix that and start the node again, or remove HOLDFAST_IMPORT_FROM",
            ));
        }
        ImportStage::Importing { source } => source,
        ImportStage::Finished => return Ok(()),
    };
    if has_copied && run_step(process, "finish", drives).await? {
        return Ok(());
    }
    tracing::error!(
        "the import from MinIO is incomplete, so the node is not ready. Fix the problems above and \
         restart it, or accept them with `adminctl import finish --force {source}`"
    );
    while let ImportStage::Importing { .. } = stage(running, deployment).await? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Makes provisioning apply its file again. An earlier start may have applied the file, and the
/// import has just replaced the settings that came from the file.
async fn forget_provisioning(process: &Process, running: &Running) -> Result<(), FatalError> {
    let Some((_, Ok(manifest))) = &process.config.provision.file else { return Ok(()) };
    let admin = running.router.admin().expect("S3 is opened before the import");
    let forgotten = provision::forget_applied(&admin, manifest).await;
    forgotten.map_err(|error| store_failure(error.message()))
}

/// Refreshes the LDAP users, because imported access keys have the groups that MinIO last saw, and
/// their owners may have left since.
async fn check_ldap_users(process: &Process, running: &Running) {
    let users = running.router.gateway().expect("S3 is opened before the import").users();
    if let Some(client) = process.ldap_client() {
        ldap::refresh_once(&client, users).await;
    } else if let Ok(directory) = users.directory().await
        && directory.external().users().any(|(_, user)| user.to_ldap().is_some())
    {
        tracing::warn!(
            "MinIO had LDAP users, but HOLDFAST_LDAP_SERVER_ADDR is not set; they cannot sign in, \
             and their access keys are disabled"
        );
    }
}

/// Derives the stage from the import marks of `deployment`, which is MinIO's deployment ID. If the
/// ID is unknown, the marks of all imports that read MinIO's drives are used.
async fn stage(running: &Running, deployment: Option<&str>) -> Result<ImportStage, FatalError> {
    let mut marks = import_marks(&*running.engine.store).await.map_err(store_failure)?;
    marks.retain(|mark| match deployment {
        Some(_) => mark.identity.deployment_id.as_deref() == deployment,
        None => mark.source.starts_with("drives:"),
    });
    // After `finish --bucket`, the users and the other buckets are still to be imported.
    Ok(match marks.iter().find(|mark| !mark.is_finished || mark.has_pending_users) {
        Some(mark) => ImportStage::Importing { source: mark.source.clone() },
        None if marks.is_empty() => ImportStage::NotStarted,
        None => ImportStage::Finished,
    })
}

/// Runs one command of `adminctl import` against this node, and returns whether it succeeded.
async fn run_step(process: &Process, step: &str, drives: &str) -> Result<bool, FatalError> {
    let failure = |error: io::Error| {
        FatalError::new(
            format!("cannot run adminctl for HOLDFAST_IMPORT_FROM: {error}"),
            "install adminctl in the same directory as holdfastd",
        )
    };
    let config = &process.config;
    let mut child = Command::new(env::current_exe().map_err(failure)?.with_file_name("adminctl"))
        .args(["import", step, "--exit-with-parent", "--workers", "8", "--drives"])
        .args(drives.split_whitespace())
        // Clear the environment, so that neither HOLDFAST_ENDPOINT nor a proxy variable can send
        // the data to another server.
        .env_clear()
        .env("HOLDFAST_ADDRESS", config.listen.to_string())
        .env("HOLDFAST_DOMAIN", config.domains.join(","))
        .env("HOLDFAST_ROOT_USER", &process.root.user)
        .env("HOLDFAST_ROOT_PASSWORD", &process.root.password)
        .envs(config.certs_dir.iter().map(|dir| ("HOLDFAST_CERTS_DIR", dir)))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(failure)?;
    let stdout = log_lines(step, child.stdout.take().expect("stdout is piped"));
    let stderr = log_lines(step, child.stderr.take().expect("stderr is piped"));
    let (status, (), ()) = tokio::try_join!(child.wait(), stdout, stderr).map_err(failure)?;
    if !status.success() {
        tracing::warn!("`adminctl import {step}` ended with {status}");
    }
    Ok(status.success())
}

async fn log_lines(step: &str, output: impl AsyncRead + Unpin) -> io::Result<()> {
    let mut lines = BufReader::new(output).lines();
    while let Some(line) = lines.next_line().await? {
        if ["problem:", "warning:", "adminctl:"].iter().any(|start| line.starts_with(start)) {
            tracing::warn!("import {step}: {line}");
        } else {
            tracing::info!("import {step}: {line}");
        }
    }
    Ok(())
}

fn store_failure(error: impl Display) -> FatalError {
    FatalError::new(
        format!("cannot access the state of the import from MinIO: {error}"),
        "check the drives and start the node again",
    )
}
