//! One socket in the kubelet's registry serves the registration, and CSI's identity and node
//! services.

use std::{convert::Infallible, fs, io, path::PathBuf, sync::Arc, time::Duration};

use holdfast_macros::dyn_async;
use holdfast_remote::{Connector, HttpClient};
use holdfast_types::seam::Clock;
use http::{Request, Response};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use prost::Message;
use tokio::net::{UnixListener, UnixStream};
use tonic::{Status, body::Body, server::Grpc};
use tonic_prost::ProstCodec;

use crate::{
    authority::{self, FRAME_BYTES_MAX},
    messages::{GetPluginInfoResponse, NodeGetInfoResponse, RegistrationInfo, RegistrationStatus},
    mounts::PodMounts,
    node::NodeService,
};

/// The kubelet's time limit for a mount, which also applies to a call without one.
const CALL_TIMEOUT_MAX: Duration = Duration::from_mins(2);
/// The pause after a failed `accept`, which usually lacks a descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// The settings of the plugin.
pub struct CsiSettings {
    /// The name of the `CSIDriver`.
    pub driver_name: String,
    /// The name of this machine in Kubernetes.
    pub node_name: String,
    /// The kubelet's `--root-dir`.
    pub kubelet_directory: PathBuf,
    /// The cache's directory, at the same path as the cache sees it.
    pub cache_directory: PathBuf,
    /// The cache's URL.
    pub cache_url: String,
}

/// A plugin that listens. Dropping it removes the socket, which deregisters it. The mounts stay.
pub struct CsiPlugin {
    listener: UnixListener,
    socket: PathBuf,
    services: Arc<PluginServices>,
}

struct PluginServices {
    driver_name: String,
    node_name: String,
    node: NodeService,
}

impl CsiPlugin {
    /// Releases the directories of volumes that are no longer mounted, and creates the socket. The
    /// umask must keep other users from it.
    ///
    /// # Errors
    /// If the socket cannot be created.
    pub fn bind(
        settings: CsiSettings,
        connector: Connector,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let CsiSettings { driver_name, node_name, kubelet_directory, cache_directory, cache_url } =
            settings;
        let pods_directory = kubelet_directory.join("pods");
        let mounts = PodMounts { cache_directory, pods_directory: pods_directory.clone() };
        mounts.release_stale_holds();
        let socket = kubelet_directory.join(format!("plugins_registry/{driver_name}.sock"));
        // A killed plugin leaves its socket behind. If that remains, `bind` reports it.
        let _ = fs::remove_file(&socket);
        let listener = UnixListener::bind(&socket)?;
        tracing::info!("the CSI plugin listens on {}", socket.display());
        let mounts = Arc::new(Mutex::new(mounts));
        let http = HttpClient::new(connector);
        let node = NodeService { mounts, pods_directory, cache_url, http, clock };
        Ok(Self {
            listener,
            socket,
            services: Arc::new(PluginServices { driver_name, node_name, node }),
        })
    }

    /// Serves until the future is dropped.
    #[dyn_async]
    pub async fn serve(&self) {
        loop {
            match self.listener.accept().await {
                Ok((stream, _)) => {
                    tokio::spawn(serve_connection(stream, self.services.clone()));
                }
                Err(error) => {
                    tracing::warn!("cannot accept a connection: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

impl Drop for CsiPlugin {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.socket);
    }
}

async fn serve_connection(stream: UnixStream, services: Arc<PluginServices>) {
    let (from_client, to_client) = stream.into_split();
    let (repaired, to_server) = tokio::io::simplex(FRAME_BYTES_MAX.into());
    let service = service_fn(move |request| {
        let services = services.clone();
        async move { Ok::<_, Infallible>(services.route(request).await) }
    });
    let mut server = http2::Builder::new(TokioExecutor::new());
    server.max_frame_size(u32::from(FRAME_BYTES_MAX));
    let stream = TokioIo::new(tokio::io::join(repaired, to_client));
    tokio::select! {
        _ = authority::copy_frames(from_client, to_server) => {}
        _ = server.serve_connection(stream, service) => {}
    }
}

impl PluginServices {
    async fn route(&self, request: Request<Incoming>) -> Response<Body> {
        let name = self.driver_name.clone();
        let method = request.uri().path().to_owned();
        match method.as_str() {
            "/pluginregistration.Registration/GetInfo" => {
                let kind = "CSIPlugin".to_owned();
                let supported_versions = vec!["1.0.0".to_owned()];
                reply(request, RegistrationInfo { kind, name, supported_versions }).await
            }
            "/pluginregistration.Registration/NotifyRegistrationStatus" => {
                unary(request, |status: RegistrationStatus| {
                    log_registration(&status);
                    std::future::ready(Ok(()))
                })
                .await
            }
            "/csi.v1.Identity/GetPluginInfo" => {
                let vendor_version = env!("CARGO_PKG_VERSION").to_owned();
                reply(request, GetPluginInfoResponse { name, vendor_version }).await
            }
            // An empty response means ready, and no optional capability.
            "/csi.v1.Identity/Probe"
            | "/csi.v1.Identity/GetPluginCapabilities"
            | "/csi.v1.Node/NodeGetCapabilities" => reply(request, ()).await,
            "/csi.v1.Node/NodeGetInfo" => {
                reply(request, NodeGetInfoResponse { node_id: self.node_name.clone() }).await
            }
            "/csi.v1.Node/NodePublishVolume" => {
                // The rest of the time is for the mount and the response.
                let wait = call_timeout(&request).unwrap_or(CALL_TIMEOUT_MAX) * 3 / 4;
                unary(request, |message| self.node.publish(message, wait)).await
            }
            "/csi.v1.Node/NodeUnpublishVolume" => {
                unary(request, |message| self.node.unpublish(message)).await
            }
            _ => Status::unimplemented("this driver has only inline volumes").into_http(),
        }
    }
}

fn log_registration(status: &RegistrationStatus) {
    if status.plugin_registered {
        tracing::info!("the kubelet has registered the plugin");
    } else {
        tracing::warn!("the kubelet cannot register the plugin, and will retry: {}", status.error);
    }
}

/// The `grpc-timeout` header, up to [`CALL_TIMEOUT_MAX`].
fn call_timeout(request: &Request<Incoming>) -> Option<Duration> {
    let text = request.headers().get("grpc-timeout")?.to_str().ok()?;
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "n" => Duration::from_nanos(1),
        "u" => Duration::from_micros(1),
        "m" => Duration::from_millis(1),
        "S" => Duration::from_secs(1),
        "M" => Duration::from_mins(1),
        _ => return None,
    };
    Some((unit * count.parse::<u32>().ok()?).min(CALL_TIMEOUT_MAX))
}

/// Answers a method whose request does not matter.
async fn reply<Out: Message + 'static>(request: Request<Incoming>, message: Out) -> Response<Body> {
    unary(request, |()| std::future::ready(Ok(message))).await
}

async fn unary<In, Out, Handled>(
    request: Request<Incoming>,
    handle: impl FnOnce(In) -> Handled,
) -> Response<Body>
where
    In: Message + Default + 'static,
    Out: Message + 'static,
    Handled: Future<Output = Result<Out, Status>>,
{
    let method = request.uri().path().to_owned();
    let method = method.as_str();
    let mut handle = Some(handle);
    let service = tower::service_fn(move |request: tonic::Request<In>| {
        let handled = handle.take().expect("a unary call has one message")(request.into_inner());
        async move {
            let log = |status: &Status| tracing::warn!("{method}: {}", status.message());
            handled.await.inspect_err(log).map(tonic::Response::new)
        }
    });
    Grpc::new(ProstCodec::<Out, In>::default()).unary(service, request).await
}
