//! A client in a process with several runtimes.

use std::{io, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use holdfast_drive_api::{DriveRequest, node::Node as _};
use holdfast_fabric::{Connection, Dialer, RemoteConfig, RemoteNode, TcpDialer};
use holdfast_types::{DriveId, ErrorClass};
use parking_lot::Mutex;
use tokio::runtime::{self, Builder, Handle};

use crate::rig::{DEADLINE, Server, config};

/// Records the runtime of every connection, and can refuse those of one runtime.
#[derive(Default)]
struct RecordingDialer {
    dialed: Mutex<Vec<runtime::Id>>,
    refused: Mutex<Option<runtime::Id>>,
}

impl RecordingDialer {
    fn count(&self, runtime: &Handle) -> usize {
        self.dialed.lock().iter().filter(|id| **id == runtime.id()).count()
    }
}

impl Dialer for RecordingDialer {
    fn connect(&self, uri: http::Uri) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> {
        let runtime = Handle::current().id();
        self.dialed.lock().push(runtime);
        if *self.refused.lock() == Some(runtime) {
            return Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) });
        }
        TcpDialer.connect(uri)
    }
}

/// Calls from `runtime`, and returns the class of the error.
async fn call_from(runtime: &Handle, client: &RemoteNode) -> Option<ErrorClass> {
    let client = client.clone();
    let call = async move { client.call(DEADLINE, vec![(DriveId(1), DriveRequest::Facts)]).await };
    let results = runtime.spawn(call).await.expect("the call does not panic");
    results[0].as_ref().err().map(holdfast_drive_api::DriveError::class)
}

async fn until(mut is_done: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !is_done().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(DEADLINE, waiting).await.expect("the condition holds in time");
}

#[test]
fn a_runtime_gets_its_own_connections_and_never_depends_on_them() {
    let start = || Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let [first, second] = [start(), start()];
    let other = second.handle();
    first.block_on(async {
        let server = Server::start().await;
        let address = server.address;
        let dialer = Arc::new(RecordingDialer::default());
        let config = RemoteConfig { dialer: dialer.clone(), ..config(address, 100) };
        let client = RemoteNode::start_with_runtimes(config, std::slice::from_ref(other));
        assert_eq!(call_from(first.handle(), &client).await, None);
        assert_eq!(dialer.count(other), 0, "an idle runtime opens nothing");

        // Every call succeeds, once, while the runtime cannot connect and while it connects.
        let mut calls = 1;
        let mut call_until_dialed = async |connections: usize| {
            let goal = dialer.count(other) + connections;
            until(async || {
                assert_eq!(call_from(other, &client).await, None);
                calls += 1;
                dialer.count(other) >= goal
            })
            .await;
        };
        *dialer.refused.lock() = Some(other.id());
        call_until_dialed(2).await;
        *dialer.refused.lock() = None;
        call_until_dialed(3).await;
        assert_eq!(server.node.seen.lock().len(), calls);

        server.kill().await;
        until(async || call_from(other, &client).await == Some(ErrorClass::Unavailable)).await;
        let goal = dialer.count(other) + 3;
        let _server = Server::start_at(address, 2).await;
        until(async || call_from(other, &client).await.is_none() && dialer.count(other) >= goal)
            .await;
    });
}
