//! Callers that a node refuses.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_drive_api::{DriveRequest, node::Node};
use holdfast_fabric::{
    LocalNodeInfo, RemoteConfig,
    server::AuthenticatedPeer,
    wire::{
        auth::{CallKey, Stamp, sign},
        frame::message_frame,
    },
};
use holdfast_proto::{
    PROTOCOL_MAX, PROTOCOL_MIN, protocol_of_level,
    v1::{
        self,
        control_server::{Control, ControlServer},
    },
};
use holdfast_types::{ClusterId, ClusterLevel, DriveId, ErrorClass, limits, seam::ManualClock};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
    service::TowerToHyperService,
};
use prost::Message;
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};
use tonic::{
    Request, Response, Status,
    body::Body,
    transport::{Channel, Endpoint},
};
use tower::{Service, ServiceExt};

use crate::rig::{CLUSTER, DEADLINE, NOW_MICROS, SECRET, Server, client};

/// Calls with a client whose configuration `change` has modified, and checks that nothing reaches
/// the drives. Returns the error message.
async fn reported(change: impl FnOnce(&mut RemoteConfig)) -> String {
    let server = Server::start().await;
    let client = client(server.address, 7, change);
    let results = client.call(DEADLINE, vec![(DriveId(1), DriveRequest::Facts)]).await;
    assert_eq!(server.node.calls.load(Ordering::SeqCst), 0);
    let error = results[0].as_ref().expect_err("refused");
    assert_eq!(error.class(), ErrorClass::Unavailable, "nothing was sent");
    error.to_string()
}

#[tokio::test]
async fn another_secret_is_refused() {
    let why =
        reported(|config| config.key = CallKey::of_secret(b"the secret of that cluster")).await;
    assert!(why.contains("HOLDFAST_CLUSTER_SECRET"), "{why}");
}

#[tokio::test]
async fn a_clock_beyond_the_bound_is_refused_either_way() {
    let skew = limits::CLOCK_SKEW_MICROS_MAX + 1_000_000;
    for wall in [NOW_MICROS + skew, NOW_MICROS - skew] {
        let why = reported(|config| config.clock = Arc::new(ManualClock::at(wall))).await;
        assert!(why.contains("clocks") && why.contains("11 s"), "{why}");
    }
}

#[tokio::test]
async fn another_cluster_is_refused_and_none_is_not() {
    let here = |cluster| {
        let here = LocalNodeInfo {
            name: "stranger".to_owned(),
            cluster,
            layout_generation: 1,
            ..LocalNodeInfo::default()
        };
        watch::Sender::new(here).subscribe()
    };
    let why = reported(|config| config.here = here(Some(ClusterId(78)))).await;
    assert!(why.contains("belongs to cluster") && why.contains(&CLUSTER.to_string()), "{why}");
    let server = Server::start().await;
    let client = client(server.address, 7, |config| config.here = here(None));
    assert_eq!(client.peer().await.expect("let in").cluster, CLUSTER);
}

/// Sends a hand-built request to the server, like one that was captured or forged.
async fn raw(server: &Server, path: &str, stamp: Stamp, key: &CallKey, frame: &Bytes) -> Status {
    let endpoint = Endpoint::from_shared(format!("http://{}", server.address)).expect("a URL");
    let mut channel = endpoint.connect_lazy();
    let mut request = http::Request::new(Body::new(Full::new(frame.clone())));
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = http::Uri::try_from(path).expect("a path");
    let grpc = http::HeaderValue::from_static("application/grpc");
    request.headers_mut().insert("content-type", grpc);
    sign(key, path, stamp, &frame[5..], request.headers_mut());
    let answer = channel.ready().await.expect("connected").call(request).await.expect("answered");
    Status::from_header_map(answer.headers()).unwrap_or_else(|| Status::ok(""))
}

pub const HANDSHAKE: &str = "/holdfast.fabric.v1.Control/Handshake";

pub fn handshake(protocol: u32) -> Bytes {
    message_frame(&v1::HandshakeRequest {
        protocol_min: protocol,
        protocol_max: protocol,
        wall_micros: NOW_MICROS,
        nonce: Bytes::from(vec![9; 16]),
        name: "old node".to_owned(),
        ..Default::default()
    })
}

#[tokio::test]
async fn other_protocol_versions_are_refused_by_name() {
    let server = Server::start().await;
    let stamp = Stamp { time_micros: NOW_MICROS, session: 0, number: 0 };
    let refused = raw(&server, HANDSHAKE, stamp, &CallKey::of_secret(SECRET), &handshake(99)).await;
    assert_eq!(refused.code(), tonic::Code::Unimplemented);
    assert!(refused.message().contains("old node"), "{}", refused.message());
    assert!(refused.message().contains("99"), "{}", refused.message());
}

#[tokio::test]
async fn a_replayed_handshake_is_refused() {
    let server = Server::start().await;
    let key = CallKey::of_secret(SECRET);
    let stamp = Stamp { time_micros: NOW_MICROS, session: 0, number: 0 };
    let first = raw(&server, HANDSHAKE, stamp, &key, &handshake(PROTOCOL_MAX)).await;
    assert_eq!(first.code(), tonic::Code::Ok);
    let second = raw(&server, HANDSHAKE, stamp, &key, &handshake(PROTOCOL_MAX)).await;
    assert_eq!(second.code(), tonic::Code::PermissionDenied);
    assert!(second.message().contains("is a replay"), "{}", second.message());
}

/// Only a caller with a session's key counts as a peer. A handshake is not enough, because it can
/// be captured and replayed to another node, and a peer's connection may stay open and needs no
/// client permit.
#[tokio::test]
async fn a_handshake_alone_makes_no_peer() {
    let server = Server::start().await;
    let secret = CallKey::of_secret(SECRET);
    let ask = async |path: &str, stamp: Stamp, key: &CallKey, frame: Bytes| {
        let mut request = http::Request::post(path).body(Full::new(frame.clone())).expect("valid");
        sign(key, path, stamp, &frame[5..], request.headers_mut());
        let answer = server.service.clone().oneshot(request).await.expect("answered");
        assert!(Status::from_header_map(answer.headers()).is_none(), "{path} is accepted");
        answer
    };
    let stamp = Stamp { time_micros: NOW_MICROS, session: 0, number: 0 };
    let greeted = ask(HANDSHAKE, stamp, &secret, handshake(PROTOCOL_MAX)).await;
    assert!(greeted.extensions().get::<AuthenticatedPeer>().is_none());
    let reply = greeted.into_body().collect().await.expect("whole").to_bytes();
    let reply = v1::HandshakeReply::decode(&reply[5..]).expect("a reply");
    let key = secret.of_session(&[9; 16], &reply.nonce);
    let session = u128::from_be_bytes(reply.session[..].try_into().expect("an id"));
    let stamp = Stamp { session, number: 1, ..stamp };
    let path = "/holdfast.fabric.v1.Control/Exchange";
    let opened = ask(path, stamp, &key, Bytes::from_static(&[0; 5])).await;
    assert!(opened.extensions().get::<AuthenticatedPeer>().is_some());
}

const UPGRADE_FIX: &str = "upgrade the cluster through 0.5, or stop all nodes";

#[tokio::test]
async fn a_caller_from_before_the_previous_release_is_refused_with_the_fix() {
    let stamp = Stamp { time_micros: NOW_MICROS, session: 0, number: 0 };
    let secret = CallKey::of_secret(SECRET);
    for protocol in 3..PROTOCOL_MIN {
        let server = Server::start().await;
        let refused = raw(&server, HANDSHAKE, stamp, &secret, &handshake(protocol)).await;
        let why = refused.message();
        assert!(why.starts_with("old node runs a release before 0.5"), "{why}");
        assert!(why.contains(UPGRADE_FIX), "{why}");
    }
}

/// A node of a release that is too old accepts the handshake if it supports the cluster's level.
#[derive(Clone)]
struct OldNode;

#[tonic::async_trait]
impl Control for OldNode {
    async fn handshake(
        &self,
        request: Request<v1::HandshakeRequest>,
    ) -> Result<Response<v1::HandshakeReply>, Status> {
        let nonce = Bytes::from(vec![9; 16]);
        let proof = CallKey::of_secret(SECRET).proof(&request.get_ref().nonce, &nonce);
        Ok(Response::new(v1::HandshakeReply {
            protocol: PROTOCOL_MIN - 1,
            wall_micros: NOW_MICROS,
            session: nonce.clone(),
            nonce,
            proof: Bytes::copy_from_slice(&proof),
            ..Default::default()
        }))
    }

    type ExchangeStream = stream::Empty<Result<v1::SealedFrame, Status>>;

    async fn exchange(
        &self,
        _: Request<tonic::Streaming<v1::SealedFrame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        Err(Status::internal("the caller went on after the handshake"))
    }
}

#[tokio::test]
async fn a_node_from_before_the_previous_release_is_not_called_and_the_error_has_the_fix() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind loopback");
    let address = listener.local_addr().expect("bound");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = TowerToHyperService::new(ControlServer::new(OldNode));
            tokio::spawn(async move {
                let server = auto::Builder::new(TokioExecutor::new());
                let _ = server.serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    let old = client(address, 7, |_| {});
    let error = old.peer().await.expect_err("refused");
    assert_eq!(error.class(), ErrorClass::Unavailable, "nothing was sent");
    assert!(old.is_incompatible());
    let why = error.to_string();
    assert!(why.contains(&format!("{address} runs a release before 0.5")), "{why}");
    assert!(why.contains(UPGRADE_FIX), "{why}");
}

/// INV-LEVEL-2: the previous release gets a session only at the levels that it supports.
#[tokio::test]
async fn the_previous_release_is_admitted_up_to_its_own_level() {
    let stamp = Stamp { time_micros: NOW_MICROS, session: 0, number: 0 };
    let secret = CallKey::of_secret(SECRET);
    for level in [ClusterLevel::FLOOR, ClusterLevel(ClusterLevel::FLOOR.0 + 1)] {
        let server = Server::start().await;
        server.level.raise(level);
        let status = raw(&server, HANDSHAKE, stamp, &secret, &handshake(PROTOCOL_MIN)).await;
        if protocol_of_level(level) <= PROTOCOL_MIN {
            assert_eq!(status.code(), tonic::Code::Ok, "{status}");
        } else {
            assert!(status.message().contains(&format!("is at level {level}")), "{status}");
        }
        assert_eq!(server.client().peer().await.is_ok(), level <= ClusterLevel::NEWEST);
    }
}

/// INV-LEVEL-1: release 0.5 reads the level from these numbers, and adopts it.
#[test]
fn a_handshake_announces_each_level_with_its_released_number() {
    let numbers = [1, 2, 3, 4, 5, 6, 7].map(ClusterLevel).map(protocol_of_level);
    assert_eq!(numbers, [3, 4, 5, 6, 7, 8, 9]);
}

/// INV-LEVEL-1: a node that has missed the raise learns of it before the first call of a peer.
#[tokio::test]
async fn a_handshake_passes_the_level_on() {
    let server = Server::start().await;
    for (seed, level) in (7..).zip((1..=ClusterLevel::NEWEST.0).map(ClusterLevel)) {
        let peer = client(server.address, seed, |config| {
            config.here.borrow().level.raise(level);
        });
        peer.peer().await.expect("a session");
        assert_eq!(server.level.get(), level);
    }
}

/// A signature with the cluster secret does not open a call or stream. These need a session, so
/// they cannot be replayed to another node, or to the same node after a restart.
#[tokio::test]
async fn calls_and_streams_without_a_session_are_refused() {
    let server = Server::start().await;
    let stamp = Stamp { time_micros: NOW_MICROS, session: 5, number: 1 };
    let frame = message_frame(&v1::CallRequest { deadline_micros: 1, ..Default::default() });
    for method in
        ["Control/Exchange", "Bulk/Upload", "Bulk/ReadShards", "Startup/Commit", "Startup/No"]
    {
        let path = format!("/holdfast.fabric.v1.{method}");
        let refused = raw(&server, &path, stamp, &CallKey::of_secret(SECRET), &frame).await;
        assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{method}");
    }
    assert_eq!(server.node.calls.load(Ordering::SeqCst), 0);
}

/// Sends an unauthenticated request whose body arrives byte by byte and never ends. The request
/// stays open only as long as `channel` lives.
async fn held_open(channel: &mut Channel, path: &str, key: &CallKey, bytes: usize) -> Held {
    let begun = Bytes::from_static(&[0, 0, 0, 0x0f, 0]).into_iter().chain([7; 1000]).take(bytes);
    let pieces = begun.map(|byte| Ok::<_, Status>(Frame::data(Bytes::from(vec![byte]))));
    let body = StreamBody::new(stream::iter(pieces.collect::<Vec<_>>()).chain(stream::pending()));
    let mut request = http::Request::new(Body::new(body));
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = http::Uri::try_from(path).expect("a path");
    request.headers_mut().insert("content-type", "application/grpc".parse().expect("a value"));
    let stamp = Stamp { time_micros: NOW_MICROS, session: 5, number: 1 };
    sign(key, path, stamp, b"what the stranger never sends", request.headers_mut());
    let answering = channel.ready().await.expect("connected").call(request);
    tokio::spawn(answering)
}

type Held = JoinHandle<Result<http::Response<Body>, tonic::transport::Error>>;

fn connect(server: &Server) -> Channel {
    Endpoint::from_shared(format!("http://{}", server.address)).expect("a URL").connect_lazy()
}

/// A caller without a session is refused on its headers, before it has sent any of its body. Its
/// body therefore takes none of the memory that is meant for the calls of peers.
#[tokio::test]
async fn unauthenticated_request_is_refused_before_its_body() {
    let server = Server::start().await;
    let (mut channel, key) = (connect(&server), CallKey::of_secret(b"a guess"));
    for method in ["Control/Exchange", "Bulk/Upload", "Bulk/ReadShards", "Startup/Propose"] {
        let path = format!("/holdfast.fabric.v1.{method}");
        let answer = held_open(&mut channel, &path, &key, 0).await;
        let answer = tokio::time::timeout(DEADLINE, answer).await.expect("not waited for");
        let answer = answer.expect("answered").expect("answered");
        let status = Status::from_header_map(answer.headers()).expect("refused");
        assert_eq!(status.code(), tonic::Code::PermissionDenied, "{method}");
    }
}

/// A node must read handshakes from any client. A peer can still connect and call while
/// unauthenticated clients keep more incomplete handshakes open than the node's limits allow.
#[tokio::test]
async fn handshakes_held_open_keep_no_peer_out() {
    let server = Server::start().await;
    let key = CallKey::of_secret(b"a guess");
    let mut channels: Vec<_> = (0..5).map(|_| connect(&server)).collect();
    let mut held = Vec::new();
    for channel in &mut channels {
        for _ in 0..1000 {
            held.push(held_open(channel, HANDSHAKE, &key, 7).await);
        }
    }
    let client = server.client();
    let answers = client.call(DEADLINE, vec![(DriveId(1), DriveRequest::Facts)]).await;
    assert!(answers[0].is_ok(), "{answers:?}");
    let still_open = held.iter().filter(|answer| !answer.is_finished()).count();
    assert!(still_open > 0, "the strangers are still there");
}

/// A clock that jumps after the handshake is detected at the next call.
#[tokio::test]
async fn a_clock_that_runs_away_later_is_noticed() {
    let server = Server::start().await;
    let client = server.client();
    let ask = vec![(DriveId(1), DriveRequest::Facts)];
    assert!(client.call(DEADLINE, ask.clone()).await[0].is_ok());
    server.clock.advance_micros(limits::CLOCK_SKEW_MICROS_MAX + 1);
    let error = client.call(DEADLINE, ask).await.remove(0).expect_err("refused");
    assert!(error.to_string().contains("clocks"), "{error}");
}
