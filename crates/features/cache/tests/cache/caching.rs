//! What is cached, and how often it crosses the link.

use std::{fs, os::unix::fs::FileExt as _};

use futures::future::join_all;
use holdfast_types::seam::{Random as _, SeededRandom};
use http_body_util::BodyExt as _;

use crate::{
    rig::{Cache, MEMORY, MIB, Reply, Rig, noise, signed, until},
    store::{FLAVORS, Flavor, Object, listen},
};

/// Signed, unaligned ranges fill the cache for the same ranges, for others, and after a restart.
#[tokio::test]
async fn unaligned_ranges_cross_the_link_once() {
    for flavor in FLAVORS {
        let mut rig = Rig::start(flavor, 1).await;
        let model = noise(1, 9 * MIB + 77);
        rig.store.put("/b/model", &model);
        assert_eq!(rig.cache.load("/b/model", &model, 1_300_001).await, ["miss"]);
        rig.flush().await;
        assert_eq!(rig.cache.load("/b/model", &model, 1_300_001).await, ["hit"]);
        assert_eq!(rig.cache.load("/b/model", &model, 200_900).await, ["hit"]);
        assert_eq!(rig.cache.fetched(), model.len());
        if flavor == Flavor::Holdfast {
            assert_eq!(rig.store.take_body_bytes(), model.len(), "a hit has no body");
        }
        rig.restart().await;
        assert_eq!(rig.cache.load("/b/model", &model, 2 * MIB).await, ["hit"]);
        assert_eq!(rig.cache.fetched(), 0);
    }
}

/// Long runs need more memory than the other tests have. Each range is read by a new cache, and
/// then again from its memory.
#[tokio::test]
async fn long_runs_deliver_unaligned_ranges_and_pass_a_corrupt_block() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    let model = noise(11, 9 * MIB + 77);
    rig.store.put("/b/model", &model);
    rig.warm("/b/model").await.unwrap();
    let memory = holdfast_cache::ProxyMemory { blocks_bytes: 64 << 20, ..MEMORY };
    let check = async |first: usize, last: usize| {
        let disk = Some(rig.disk.clone());
        let cache = Cache::start(listen().await, &[rig.nodes[0].address], memory, disk).await;
        for _ in 0..2 {
            let reply = cache.get("/b/model", &[("range", &format!("bytes={first}-{last}"))]).await;
            assert!(reply.body == model[first..=last], "{first}-{last}");
        }
        cache.fetched()
    };
    assert_eq!(check(0, model.len() - 1).await, 0);
    assert_eq!(check(600_001, 8 * MIB + 5).await, 0);
    let file = fs::OpenOptions::new().write(true).open(&rig.files()[0]).unwrap();
    file.write_all_at(b"garbage", 5 * MIB as u64).unwrap();
    assert!(check(1, model.len() - 2).await > 0);
}

/// A loader with tensor parallelism reads only its share of a file on each machine.
#[tokio::test]
async fn a_range_without_neighbours_is_kept_on_the_disk() {
    let mut rig = Rig::start(Flavor::Minio, 1).await;
    let model = noise(2, 4 * MIB);
    rig.store.put("/b/model", &model);
    for expected in ["miss", "hit", "hit"] {
        let reply = rig.cache.get("/b/model", &[("range", "bytes=70001-2000000")]).await;
        assert!(reply.body == model[70_001..=2_000_000]);
        assert_eq!(reply.result(), expected);
        rig.restart().await;
    }
}

/// A block is stored once as a whole, and at most once more in fragments.
#[tokio::test]
async fn random_ranges_take_at_most_twice_the_object_on_the_disk() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    let model = noise(9, 8 * MIB);
    rig.store.put("/b/model", &model);
    let random = SeededRandom::new(1);
    for _ in 0..400 {
        let first = random.next_u64() as usize % (model.len() - 300_000);
        let range = format!("bytes={first}-{}", first + 299_999);
        let reply = rig.cache.get("/b/model", &[("range", &range)]).await;
        assert!(reply.body == model[first..first + 300_000]);
        rig.flush().await;
    }
    let used = rig.disk.stats().used_bytes as usize;
    assert!(used < 2 * model.len() + MIB / 2, "{used} bytes");
}

#[tokio::test]
async fn a_download_skips_the_cached_middle_of_a_file() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    let model = noise(10, 34 * MIB);
    rig.store.put("/b/model", &model);
    rig.cache.get("/b/model", &[("range", &format!("bytes={}-{}", 8 * MIB, 32 * MIB - 1))]).await;
    rig.flush().await;
    assert!(rig.cache.get("/b/model", &[]).await.body == model);
    assert!(rig.cache.fetched() < model.len() + MIB);
}

/// Each in turn begins its fetch, which the store holds up until the other has begun too.
#[tokio::test]
async fn a_client_and_the_warmer_share_their_bytes() {
    for is_client_first in [false, true] {
        let rig = Rig::start(Flavor::Holdfast, 1).await;
        let model = noise(11, 3 * MIB);
        rig.store.put("/b/model", &model);
        rig.store.flows.send_replace(false);
        let has_begun = || rig.store.state.lock().body_bytes >= model.len();
        let load = async {
            until("the warmer's fetch", || is_client_first || has_begun()).await;
            assert!(rig.cache.get("/b/model", &[]).await.body == model);
        };
        let warm = async {
            until("the client's fetch", || !is_client_first || has_begun()).await;
            rig.warm("/b/model").await.unwrap();
        };
        let release = async {
            until("both", || has_begun() && rig.cache.proxy.stats().requests_active > 0).await;
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            rig.store.flows.send_replace(true);
        };
        tokio::join!(load, warm, release);
        assert!(rig.store.take_body_bytes() <= model.len() + 1, "{is_client_first}");
    }
}

#[tokio::test]
async fn a_missing_start_does_not_fetch_the_whole_file() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    let model = noise(8, 20 * MIB);
    rig.store.put("/b/model", &model);
    rig.cache.get("/b/model", &[("range", "bytes=1000-")]).await;
    rig.flush().await;
    let before = rig.cache.fetched();
    assert!(rig.cache.get("/b/model", &[]).await.body == model);
    assert!(rig.cache.fetched() - before < 9 * MIB);
}

/// The store sends one chunk of each body, and the rest only once every client has its first bytes.
#[tokio::test]
async fn concurrent_readers_share_one_fetch_and_get_bytes_at_once() {
    for flavor in FLAVORS {
        let rig = Rig::start(flavor, 2).await;
        let model = noise(3, 3 * MIB);
        rig.store.put("/b/model", &model);
        rig.store.flows.send_replace(false);
        let ranges = [("bytes=9-1500000", 9..1_500_001), ("bytes=1500001-", 1_500_001..3 * MIB)];
        let readers = ranges.iter().cycle().take(40).map(async |(header, range)| {
            let request = signed("ann", "/b/model", &[("range", header)]);
            let mut response = rig.cache.open(request).await;
            let first = response.body.frame().await.unwrap().unwrap().into_data().unwrap();
            (first, response, model.slice(range.clone()))
        });
        let mut readers = join_all(readers).await;
        assert_eq!(rig.store.state.lock().requests.len(), 40, "the store sees every request");
        // Any of these may have started a fetch.
        readers.drain(..10);
        rig.store.flows.send_replace(true);
        for (first, response, expected) in readers {
            let rest = Reply::read(response).await.unwrap().body;
            assert!([first, rest].concat() == expected);
        }
        assert_eq!(rig.cache.fetched(), model.len() - 9);
        assert!(flavor == Flavor::Minio || rig.store.take_body_bytes() == model.len() - 9);
    }
}

#[tokio::test]
async fn with_a_disk_readers_of_a_part_share_one_response_even_if_the_memory_is_too_small() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    let model = noise(12, 8 * MIB);
    rig.store.put("/b/model", &model);
    rig.store.flows.send_replace(false);
    let first = rig.cache.open(signed("ann", "/b/model", &[])).await;
    let second = rig.cache.open(signed("bob", "/b/model", &[])).await;
    assert_eq!(rig.store.take_body_bytes(), model.len());
    rig.store.flows.send_replace(true);
    for response in [first, second] {
        assert!(Reply::read(response).await.unwrap().body == model);
    }
}

/// The model is larger than the memory and the sockets' buffers, and there is no disk.
#[tokio::test]
async fn a_reader_that_pauses_delays_no_other_and_continues_later() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    let cache = Cache::start(listen().await, &[rig.nodes[0].address], MEMORY, None).await;
    let model = noise(4, 32 * MIB);
    rig.store.put("/b/model", &model);
    rig.store.flows.send_replace(false);
    let paused = cache.open(signed("ann", "/b/model", &[])).await;
    let eager = cache.open(signed("bob", "/b/model", &[])).await;
    rig.store.flows.send_replace(true);
    assert!(Reply::read(eager).await.unwrap().body == model);
    assert!(Reply::read(paused).await.unwrap().body == model);
    assert!(cache.fetched() < 2 * model.len(), "only the rest is fetched again");
    assert!(cache.proxy.stats().memory.used_bytes <= MEMORY.blocks_bytes);
}

#[tokio::test]
async fn requests_beyond_the_memory_wait_for_a_slot() {
    let rig = Rig::start(Flavor::Holdfast, 1).await;
    let memory = holdfast_cache::ProxyMemory { requests: 2, ..MEMORY };
    let cache = Cache::start(listen().await, &[rig.nodes[0].address], memory, None).await;
    let model = noise(5, MIB);
    rig.store.put("/b/model", &model);
    rig.store.flows.send_replace(false);
    let release = async {
        until("two requests", || rig.store.state.lock().requests.len() >= 2).await;
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        assert_eq!(rig.store.state.lock().requests.len(), 2);
        rig.store.flows.send_replace(true);
    };
    let (replies, ()) = tokio::join!(join_all((0..8).map(|_| cache.get("/b/model", &[]))), release);
    assert!(replies.iter().all(|reply| reply.body == model));
}

/// Each of these gets the store's own status and headers, although the object is cached.
#[tokio::test]
async fn conditions_and_options_get_the_stores_response() {
    for flavor in FLAVORS {
        let rig = Rig::start(flavor, 1).await;
        rig.store.put("/b/k", &noise(6, MIB));
        rig.cache.get("/b/k", &[]).await;
        let rows: [(&str, &[(&str, &str)], u16, &str); 12] = [
            ("/b/k", &[], 200, "hit"),
            ("/b/k?x-id=GetObject", &[("if-match", "\"0\"")], 200, "hit"),
            ("/b/k", &[("if-match", "\"other\"")], 412, "pass"),
            ("/b/k", &[("if-none-match", "\"0\"")], 304, "pass"),
            ("/b/k", &[("if-none-match", "")], 200, "hit"),
            ("/b/k", &[("if-range", "\"0\"")], 200, "pass"),
            ("/b/k", &[("x-amz-server-side-encryption-customer-key", "k")], 200, "pass"),
            ("/b/k", &[("range", "bytes=2000000-")], 416, "pass"),
            ("/b/k?partNumber=1", &[], 200, "pass"),
            ("/b/k?response-content-type=a", &[], 200, "pass"),
            ("/b/k?versionId=1", &[], 200, "hit"),
            ("/b/k", &[("x-amz-checksum-mode", "ENABLED")], 200, "hit"),
        ];
        for (target, headers, status, result) in rows {
            let reply = rig.cache.get(target, headers).await;
            assert_eq!((reply.status, reply.result()), (status, result), "{target} {headers:?}");
        }
        let reply = rig.cache.get("/b/k", &[("x-amz-checksum-mode", "ENABLED")]).await;
        assert_eq!((reply.result(), reply.header("x-amz-checksum-crc32")), ("hit", Some("1")));
        assert_eq!(rig.cache.get("/b/k", &[]).await.header("x-amz-checksum-crc32"), None);
    }
}

#[tokio::test]
async fn an_encrypted_object_is_not_readable_on_the_disk() {
    let secret = noise(7, 9 * MIB + 5);
    for (flavor, is_encrypted) in FLAVORS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut rig = Rig::start(flavor, 1).await;
        let etag = "\"e\"".to_owned();
        let object = Object { bytes: secret.clone(), etag, is_encrypted, ..Object::default() };
        rig.store.write("/b/k", object);
        rig.store.state.lock().now += 10;
        rig.cache.load("/b/k", &secret, 1_300_001).await;
        rig.flush().await;
        assert_eq!(rig.cache.load("/b/k", &secret, 1_300_001).await, ["hit"]);
        assert_eq!(rig.cache.fetched(), secret.len());
        let has_plaintext = |file| fs::read(file).unwrap().starts_with(&secret[..32]);
        assert_eq!(rig.files().into_iter().any(has_plaintext), !is_encrypted);
        rig.restart().await;
        assert_eq!(rig.cache.load("/b/k", &secret, 2 * MIB).await == ["hit"], !is_encrypted);
    }
}
