//! Nodes that fail, and a disk that loses data.

use std::fs;

use futures::future::join_all;
use http::Method;
use http_body_util::BodyExt as _;

use crate::{
    rig::{MIB, Reply, Rig, noise, signed, until},
    store::{CHUNK_BYTES, FLAVORS, Flavor},
};

#[tokio::test]
async fn a_stopped_node_and_a_frozen_node_fail_no_request() {
    let mut rig = Rig::start(Flavor::Holdfast, 3).await;
    let model = noise(1, 6000);
    rig.store.put("/b/k", &model);
    rig.nodes.pop();
    rig.store.state.lock().frozen.insert(rig.nodes[1].address);
    rig.cache.load("/b/k", &model, 100).await;
    for number in 0..10 {
        let mut request = signed("ann", &format!("/b/{number}"), &[]).map(|_| noise(2, 100_000));
        *request.method_mut() = Method::PUT;
        assert_eq!(rig.cache.send(request).await.status, 200);
    }
    let up = || rig.cache.proxy.stats().upstreams.iter().map(|it| it.1).collect::<Vec<_>>();
    assert_eq!((up(), rig.cache.proxy.outage()), (vec![true, false, false], None));
    rig.store.state.lock().frozen.clear();
    until("the node is back", || up() == [true, true, false]).await;
}

#[tokio::test]
async fn a_node_that_is_starting_fails_no_read_and_is_then_avoided() {
    let rig = Rig::start(Flavor::Holdfast, 2).await;
    let up = || rig.cache.proxy.stats().upstreams.iter().map(|it| it.1).collect::<Vec<_>>();
    until("both nodes are checked", || up() == [true, true]).await;
    let model = noise(1, 6000);
    rig.store.put("/b/k", &model);
    rig.store.state.lock().starting.insert(rig.nodes[1].address);
    rig.cache.load("/b/k", &model, 100).await;
    until("the node counts as down", || up() == [true, false]).await;
}

#[tokio::test]
async fn a_slow_node_is_avoided_for_a_while() {
    let rig = Rig::start(Flavor::Holdfast, 2).await;
    let model = noise(1, 6000);
    rig.store.put("/b/k", &model);
    let slow = rig.nodes[1].address;
    let take_share = || {
        let requests = std::mem::take(&mut rig.store.state.lock().requests);
        requests.iter().filter(|(node, _)| *node == slow).count()
    };
    rig.cache.load("/b/k", &model, 100).await;
    let usual = take_share();
    rig.store.state.lock().slow = Some((slow, rig.cache.clock.clone()));
    rig.cache.load("/b/k", &model, 100).await;
    assert_eq!(take_share(), 4);
    rig.store.state.lock().slow = None;
    rig.cache.clock.advance_micros(30_000_000);
    rig.cache.load("/b/k", &model, 100).await;
    assert_eq!(take_share(), usual);
}

/// INV-CACHE-4: without the store, not even cached data is served.
#[tokio::test]
async fn nothing_is_served_while_the_store_is_down() {
    let mut rig = Rig::start(Flavor::Holdfast, 1).await;
    rig.store.put("/b/k", &noise(3, 1000));
    rig.cache.get("/b/k", &[]).await;
    let address = rig.nodes.remove(0).address.to_string();
    tokio::task::yield_now().await;
    for (target, start) in [
        ("/b/k", "<?xml"),
        ("/v2/key-in-a-virtual-host", "<?xml"),
        ("/_hub/api/models/a/b", "{\"error\""),
        ("/v2/a/b/manifests/main", "{\"errors\":[{\"code\":\"UNAVAILABLE\""),
    ] {
        let reply = rig.cache.get(target, &[]).await;
        let text = String::from_utf8_lossy(&reply.body);
        assert_eq!(reply.status, 503);
        assert!(text.starts_with(start) && text.contains(&address), "{text}");
    }
    assert!(rig.cache.proxy.outage().is_some());
}

#[tokio::test]
async fn readers_of_a_fetch_that_breaks_share_the_next_one() {
    for flavor in FLAVORS {
        let rig = Rig::start(flavor, 1).await;
        let model = noise(4, 3 * MIB);
        rig.store.put("/b/k", &model);
        rig.store.state.lock().cut_after = Some(30);
        rig.store.flows.send_replace(false);
        let open = |_| rig.cache.open(signed("ann", "/b/k", &[("range", "bytes=5-")]));
        let responses = join_all((0..8).map(open)).await;
        rig.store.take_body_bytes();
        rig.store.flows.send_replace(true);
        for reply in join_all(responses.into_iter().map(Reply::read)).await {
            assert!(reply.unwrap().body == model[5..]);
        }
        assert_eq!(rig.store.take_body_bytes(), model.len() - 5);
    }
}

#[tokio::test]
async fn a_fetch_that_stalls_on_a_healthy_node_is_started_again() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    let model = noise(4, 3 * MIB);
    rig.store.put("/b/k", &model);
    rig.store.state.lock().stall_after = Some(30);
    let reading = Reply::read(rig.cache.open(signed("ann", "/b/k", &[])).await);
    let reply = tokio::time::timeout(std::time::Duration::from_secs(30), reading).await;
    assert!(reply.unwrap().unwrap().body == model);
}

#[tokio::test]
async fn a_fetch_that_crawls_at_the_end_of_a_load_is_started_again() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    let model = noise(4, 2 * MIB);
    // The first chunks of each body take `seconds`. Returns how many bodies were fetched again.
    let load = async |name: &str, files: usize, seconds: u64| {
        rig.store.flows.send_replace(false);
        let mut begun = Vec::new();
        for number in 0..files {
            let path = format!("/b/{name}{number}");
            rig.store.put(&path, &model);
            let mut response = rig.cache.open(signed("ann", &path, &[])).await;
            let mut length = 0;
            while length < CHUNK_BYTES {
                length += response.body.frame().await.unwrap().unwrap().into_data().unwrap().len();
            }
            begun.push(response);
        }
        rig.cache.clock.advance_micros(seconds * 1_000_000);
        rig.store.flows.send_replace(true);
        for reply in join_all(begun.into_iter().map(Reply::read)).await {
            assert!(reply.unwrap().body == model[CHUNK_BYTES..]);
        }
        let requests = std::mem::take(&mut rig.store.state.lock().requests);
        requests.iter().filter(|(_, it)| it.headers.contains_key("range")).count()
    };
    assert_eq!(load("alone", 1, 1).await, 0);
    assert_eq!(load("fast", 4, 0).await, 0);
    assert_eq!(load("last", 1, 1).await, 1);
    assert_eq!(load("all-slow", 4, 1).await, 0);
}

/// A response never continues with the bytes of another version.
#[tokio::test]
async fn a_fetch_that_breaks_after_an_overwrite_aborts_the_response() {
    for flavor in FLAVORS {
        let rig = Rig::start(flavor, 1).await;
        rig.store.put("/b/k", &noise(5, MIB));
        rig.store.state.lock().cut_after = Some(3);
        rig.store.flows.send_replace(false);
        let response = rig.cache.open(signed("ann", "/b/k", &[])).await;
        rig.store.put("/b/k", &noise(6, MIB));
        rig.store.flows.send_replace(true);
        assert!(Reply::read(response).await.is_err());
    }
}

/// INV-CACHE-3.
#[tokio::test]
async fn corrupt_files_are_fetched_and_written_again() {
    let mut rig = Rig::start(Flavor::Holdfast, 1).await;
    let model = noise(7, 6 * MIB);
    rig.store.put("/b/k", &model);
    rig.cache.load("/b/k", &model, MIB).await;
    rig.restart().await;
    for file in rig.files() {
        fs::write(&file, vec![1; fs::read(&file).unwrap().len()]).unwrap();
    }
    for _ in 0..2 {
        rig.cache.load("/b/k", &model, MIB).await;
        rig.restart().await;
    }
    assert!(rig.disk.stats().errors > 0);
    assert_eq!(rig.cache.load("/b/k", &model, MIB).await, ["hit"]);
    assert_eq!(rig.cache.fetched(), 0);
}
