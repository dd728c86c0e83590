//! What passes through, and where it goes.

use std::collections::BTreeSet;

use bytes::Bytes;
use http::{Method, Response};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::{
    rig::{Cache, MEMORY, MIB, Rig, noise, signed, until},
    store::{Flavor, listen, serve, whole},
};

/// Opens a connection and sends a request head.
async fn send_head(rig: &Rig, line: &str, user: &str, path: &str, rest: &str) -> TcpStream {
    let request = signed(user, path, &[]);
    let signature = request.headers()["authorization"].to_str().unwrap();
    let head = format!(
        "{line} HTTP/1.1\r\nhost: localhost:9000\r\nauthorization: {signature}\r\n{rest}\r\n"
    );
    let mut stream = TcpStream::connect(rig.cache.server.address).await.unwrap();
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    head
}

#[tokio::test]
async fn uploads_of_any_size_pass_through() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    for size in [0, 1000, 3 * MIB] {
        let bytes = noise(1, size);
        let mut request = signed("ann", "/b/k", &[]).map(|_| bytes.clone());
        *request.method_mut() = Method::PUT;
        assert_eq!(rig.cache.send(request).await.status, 200);
        assert!(rig.cache.get("/b/k", &[]).await.body == bytes);
    }
}

#[tokio::test]
async fn a_client_is_asked_for_its_body_only_if_the_store_wants_it() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    rig.store.state.lock().revoked.insert("eve".to_owned());
    let rest = "expect: 100-continue\r\ntransfer-encoding: chunked\r\n";
    let mut refused = send_head(&rig, "PUT /b/k", "eve", "/b/k", rest).await;
    let head = read_head(&mut refused).await;
    assert!(head.starts_with("HTTP/1.1 403") && head.contains("connection: close"), "{head}");
    let mut accepted = send_head(&rig, "PUT /b/k", "ann", "/b/k", rest).await;
    assert!(read_head(&mut accepted).await.starts_with("HTTP/1.1 100"));
    accepted.write_all(b"2\r\nab\r\n1\r\nc\r\n0\r\n\r\n").await.unwrap();
    assert!(read_head(&mut accepted).await.starts_with("HTTP/1.1 200"));
    assert_eq!(rig.cache.get("/b/k", &[]).await.body, "abc");
}

/// The other server is a second node of the mock, which the cache was not given.
#[tokio::test]
async fn no_request_and_no_redirect_leads_to_another_server() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    let other = rig.store.node().await;
    let location = format!("http://{}/b/k", other.address);
    let reply = rig.cache.get(&format!("/b/k?redirect={location}"), &[]).await;
    assert_eq!((reply.status, reply.header("location")), (307, Some(location.as_str())));
    for (line, status) in [
        (format!("GET {location}"), "403"),
        (format!("GET //{}/b/k", other.address), "403"),
        (format!("CONNECT {}", other.address), "400"),
    ] {
        let head = read_head(&mut send_head(&rig, &line, "ann", "/b/k", "").await).await;
        assert_eq!(&head[9..12], status, "{line}");
    }
    let requests = &rig.store.state.lock().requests;
    assert_eq!(requests.len(), 3);
    assert!(requests.iter().all(|(node, _)| *node == rig.nodes[0].address));
}

#[tokio::test]
async fn all_caches_send_a_range_to_the_same_node() {
    let rig = Rig::start(Flavor::Minio, 3).await;
    let reversed: Vec<_> = rig.nodes.iter().rev().map(|node| node.address).collect();
    let second = Cache::start(listen().await, &reversed, MEMORY, None).await;
    until("the nodes are up", || second.proxy.stats().upstreams.iter().all(|it| it.1)).await;
    let model = Bytes::from(vec![1; 6000]);
    rig.store.put("/b/k", &model);
    rig.cache.load("/b/k", &model, 100).await;
    second.load("/b/k", &model, 100).await;
    let nodes: Vec<_> = rig.store.state.lock().requests.iter().map(|(node, _)| *node).collect();
    assert_eq!(nodes[..60], nodes[60..]);
    assert_eq!(nodes.iter().collect::<BTreeSet<_>>().len(), 3);
}

/// The balancer has a rule for its own address, and for the host `known`.
#[tokio::test]
async fn a_balancer_that_does_not_know_the_clients_host_is_named() {
    let balancer = serve(listen().await, |request| async move {
        let host = request.headers()["host"].to_str().unwrap();
        let is_routed = host.starts_with("127.") || host == "known";
        let exists = is_routed && request.uri().path() != "/b/absent";
        whole(Response::builder().status(if exists { 200 } else { 404 }), "")
    });
    let balancer = balancer.await;
    let cache = Cache::start(listen().await, &[balancer.address], MEMORY, None).await;
    until("the cache is ready", || cache.proxy.outage().is_none()).await;
    let reply = cache.get("/b/k", &[]).await;
    let text = String::from_utf8_lossy(&reply.body);
    assert!(reply.status == 502 && text.contains("the host localhost:9000"), "{text}");
    assert!(cache.proxy.outage().is_some_and(|it| it.contains("load balancer")));
    for (path, status) in [("/b/absent", 404), ("/b/k", 200)] {
        let mut request = signed("ann", path, &[]);
        request.headers_mut().insert("host", "known".parse().unwrap());
        assert_eq!(cache.send(request).await.status, status);
    }
    assert_eq!(cache.proxy.outage(), None);
}

#[tokio::test]
async fn a_cache_that_is_its_own_upstream_says_so() {
    let listener = listen().await;
    let address = listener.local_addr().unwrap();
    let cache = Cache::start(listener, &[address], MEMORY, None).await;
    assert_eq!(cache.get("/b/k", &[]).await.status, 508);
    until("the log's reason", || cache.proxy.outage().is_some_and(|it| it.contains("leads back")))
        .await;
}
