//! Publishes and unpublishes volumes. The kubelet retries both until they succeed.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use holdfast_model_client::{ModelClient, ModelError, ModelErrorKind, ModelProgress};
use holdfast_remote::HttpClient;
use holdfast_types::{amount::show_bytes, seam::Clock};
use parking_lot::Mutex;
use tonic::{Code, Status};

use crate::{
    messages::{NodePublishVolumeRequest, NodeUnpublishVolumeRequest},
    mounts::{MountTarget, PodMounts},
    volume::Volume,
};

/// The CSI node service.
pub(crate) struct NodeService {
    /// The lock keeps the removal of stale holds away from a volume that is being mounted.
    pub mounts: Arc<Mutex<PodMounts>>,
    pub pods_directory: PathBuf,
    pub cache_url: String,
    pub http: HttpClient,
    pub clock: Arc<dyn Clock>,
}

impl NodeService {
    /// Mounts the model, or reports the cache's progress once `wait` has passed.
    pub(crate) async fn publish(
        &self,
        request: NodePublishVolumeRequest,
        wait: Duration,
    ) -> Result<(), Status> {
        let target = self.target(&request.volume_id, &request.target_path)?;
        let volume = Volume::read(&request).map_err(Status::invalid_argument)?;
        // A restarted kubelet publishes the volumes of running pods again, maybe during an outage.
        if self.with_mounts(&target, |_, target| target.is_mounted()).await? {
            return Ok(());
        }
        let model = volume.source.to_string();
        let directory = self.request_directory(volume, wait).await?;
        self.with_mounts(&target, move |mounts, target| mounts.mount(&directory, target)).await?;
        tracing::info!("mounted {model} at {}", request.target_path);
        Ok(())
    }

    pub(crate) async fn unpublish(
        &self,
        request: NodeUnpublishVolumeRequest,
    ) -> Result<(), Status> {
        let target = self.target(&request.volume_id, &request.target_path)?;
        self.with_mounts(&target, PodMounts::unmount).await?;
        tracing::info!("unmounted {}", request.target_path);
        Ok(())
    }

    fn target(&self, volume_id: &str, path: &str) -> Result<MountTarget, Status> {
        if volume_id.is_empty() {
            return Err(Status::invalid_argument("the request has no volume ID"));
        }
        MountTarget::below(&self.pods_directory, path.as_ref()).ok_or_else(|| {
            Status::invalid_argument(format!(
                "the target path `{path}` is not below {}; set --kubelet-dir (cache.csi.kubeletDir \
                 in the chart) to the kubelet's --root-dir",
                self.pods_directory.display()
            ))
        })
    }

    async fn request_directory(&self, volume: Volume, wait: Duration) -> Result<PathBuf, Status> {
        let Volume { source, patterns, is_hub_cache, credentials } = volume;
        let client =
            ModelClient::new(self.http.clone(), &self.cache_url, credentials, self.clock.clone())
                .map_err(to_status)?;
        let latest = Mutex::new(None);
        let report = |progress: ModelProgress| *latest.lock() = Some(progress);
        let request = client.directory(&source, &patterns, &report);
        let Ok(outcome) = tokio::time::timeout(wait, request).await else {
            return Err(match latest.lock().take() {
                Some(progress) => Status::aborted(format!(
                    "the cache has fetched {} of {} of {source} and continues; the pod starts when \
                     it has finished",
                    show_bytes(progress.done_bytes),
                    show_bytes(progress.total_bytes)
                )),
                None => Status::unavailable(format!(
                    "no response for {source} from the cache at {}; check its log and the store",
                    self.cache_url
                )),
            });
        };
        let directory = outcome.map_err(to_status)?;
        if !is_hub_cache {
            return Ok(directory.path);
        }
        let missing = || format!("{source} has no Hugging Face layout; remove `layout`");
        directory.hub_cache.ok_or_else(|| Status::invalid_argument(missing()))
    }

    /// Runs `work` to its end, even if the kubelet cancels its call.
    async fn with_mounts<T: Send + 'static>(
        &self,
        target: &MountTarget,
        work: impl FnOnce(&PodMounts, &MountTarget) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        let mounts = self.mounts.clone();
        let target = target.clone();
        let done = holdfast_blocking::spawn(move || work(&mounts.lock(), &target)).await;
        let done = done.unwrap_or_else(|panic| Err(panic.into()));
        done.map_err(|error| Status::internal(error.to_string()))
    }
}

fn to_status(error: ModelError) -> Status {
    let code = match error.kind {
        ModelErrorKind::Invalid => Code::InvalidArgument,
        ModelErrorKind::Denied => Code::PermissionDenied,
        ModelErrorKind::NotFound => Code::NotFound,
        ModelErrorKind::NoSpace => Code::ResourceExhausted,
        ModelErrorKind::Unavailable => Code::Unavailable,
        ModelErrorKind::NotACache => Code::FailedPrecondition,
    };
    Status::new(code, error.message)
}
