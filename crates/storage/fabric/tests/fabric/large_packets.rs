//! Paths that carry small packets and lose large ones, as when a switch port lacks jumbo frames.

use std::{io, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use holdfast_drive_api::{DriveRequest, node::Node};
use holdfast_fabric::{Connection, Dialer, RemoteNode, TcpDialer};
use holdfast_types::{DriveId, ErrorClass, view::PeerLink};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex, split},
    sync::watch,
};

use crate::rig::{DEADLINE, Server, client};

const JUMBO_BYTES: usize = 8000;

/// A network that holds back long writes in one direction, as TCP does while it retransmits.
struct NarrowPath {
    is_outbound: bool,
    is_narrow: watch::Receiver<bool>,
}

impl Dialer for NarrowPath {
    fn connect(&self, uri: http::Uri) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> {
        let outbound = self.is_outbound.then(|| self.is_narrow.clone());
        let inbound = (!self.is_outbound).then(|| self.is_narrow.clone());
        Box::pin(async move {
            let (from_peer, to_peer) = split(TcpDialer.connect(uri).await?);
            let (near, far) = duplex(1 << 20);
            let (from_client, to_client) = split(far);
            tokio::spawn(forward(from_client, to_peer, outbound));
            tokio::spawn(forward(from_peer, to_client, inbound));
            Ok(Box::new(near) as Box<dyn Connection>)
        })
    }
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut is_narrow: Option<watch::Receiver<bool>>,
) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 20];
    while let count @ 1.. = from.read(&mut buffer).await? {
        if let Some(is_narrow) = is_narrow.as_mut().filter(|_| count > JUMBO_BYTES) {
            let _ = is_narrow.wait_for(|is_narrow| !is_narrow).await;
        }
        to.write_all(&buffer[..count]).await?;
    }
    Ok(())
}

async fn wait_for(client: &RemoteNode, is_reached: impl Fn(&PeerLink) -> bool) {
    let reached = async {
        while !is_reached(&client.link_state()) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let outcome = tokio::time::timeout(DEADLINE, reached).await;
    assert!(outcome.is_ok(), "{:?}", client.link_state());
}

/// Small heartbeats pass on such a path, although every upload would hang.
#[tokio::test]
async fn a_link_that_loses_large_packets_is_down_until_they_pass() {
    let server = Server::start().await;
    let check = async |is_outbound| {
        let narrow = watch::Sender::new(true);
        let dialer = Arc::new(NarrowPath { is_outbound, is_narrow: narrow.subscribe() });
        let client = client(server.address, 5 + u64::from(is_outbound), |it| it.dialer = dialer);
        let call = || client.call(DEADLINE, vec![(DriveId(1), DriveRequest::Facts)]);
        wait_for(&client, |link| link.loses_large_packets).await;
        assert_eq!(call().await.remove(0).unwrap_err().class(), ErrorClass::Unavailable);
        narrow.send_replace(false);
        wait_for(&client, |link| link.is_up && !link.loses_large_packets).await;
        assert!(call().await[0].is_ok());
    };
    tokio::join!(check(true), check(false));
}
