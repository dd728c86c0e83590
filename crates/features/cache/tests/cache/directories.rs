//! Goal: the guarantees of a model's directory (INV-CACHE-5). Method: a mock store that pauses,
//! breaks and changes, and a clock that the test advances.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _},
    path::Path,
};

use bytes::Bytes;
use holdfast_cache_api::{BOOT_ID_PATH, DIRECTORY_PATH, FailureKind, HubSnapshot};
use http_body_util::BodyExt as _;
use ring::digest::{SHA256, digest};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::{
    directory_rig::{DAY, DirectoryRig, MINUTE, Options, assert_has, outcome, own_key},
    rig::{MIB, noise, until},
    store::{FLAVORS, Flavor, Object},
};

const WITH_KEY: Options = Options { has_key: true, allows_plaintext: false };

/// Changes a byte as a failing disk does, which leaves the mtime alone.
fn corrupt(path: &Path, offset: u64) {
    fs::set_permissions(path, Permissions::from_mode(0o644)).unwrap();
    let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[!byte[0]], offset).unwrap();
    file.set_modified(modified).unwrap();
}

/// A rig of 10 MiB, and the models `/b/0/` to `/b/3/` of 4 MiB each.
async fn small_rig() -> DirectoryRig {
    let rig = DirectoryRig::start(Flavor::Holdfast, 10).await;
    for number in 0..4 {
        rig.store.put(&format!("/b/{number}/w"), &noise(number, 4 * MIB));
    }
    rig
}

#[tokio::test]
async fn directories_and_the_proxy_share_one_copy() {
    for flavor in FLAVORS {
        let mut rig = DirectoryRig::start(flavor, 64).await;
        let weights = noise(1, 9 * MIB + 5);
        rig.store.put("/b/m/sub/w", &weights);
        rig.store.put("/b/m/empty", &Bytes::new());
        rig.cache.get("/b/m/sub/w", &[("range", "bytes=0-2097151")]).await;
        until("the blocks are written", || rig.disk.stats().written_bytes > 2 << 20).await;
        rig.store.take_body_bytes();
        let path = rig.path("/b/m/").await;
        assert_has(&path, "sub/w", &weights);
        assert_has(&path, "empty", b"");
        assert!(rig.store.take_body_bytes() < 7 * MIB + 100, "cached blocks were fetched");
        let mode = |name| fs::metadata(path.join(name)).unwrap().mode() & 0o777;
        assert_eq!([mode("sub"), mode("sub/w"), mode("empty")], [0o555, 0o444, 0o444]);

        rig.restart(Options::default()).await;
        assert_eq!(rig.path("/b/m/").await, path);
        assert_eq!(rig.cache.load("/b/m/sub/w", &weights, 3_200_000).await, ["hit"]);
        assert_eq!(rig.disk.stats().files, 0);
        assert!((9 << 20..10 << 20).contains(&rig.disk.stats().used_bytes));

        let mut request = rig.request("bob", "/b/m/");
        let refs = vec!["main".to_owned(), "pr/1".to_owned()];
        request.hub = Some(HubSnapshot { folder: "models--a--b".into(), commit: "c".into(), refs });
        let ready = rig.ask(&request).await.unwrap();
        let hub = Path::new(ready.hub_cache.as_ref().unwrap());
        assert!(
            !ready.was_filled && hub.join("models--a--b/snapshots/c") == Path::new(&ready.path)
        );
        assert_has(hub, "models--a--b/refs/pr/1", b"c");
        let inode = |path: &Path| fs::metadata(path.join("sub/w")).unwrap().ino();
        assert_eq!(inode(Path::new(&ready.path)), inode(&path));
    }
}

#[tokio::test]
async fn a_revocation_or_an_overwrite_counts_during_and_after_a_fill() {
    let rig = DirectoryRig::start(Flavor::Holdfast, 64).await;
    for kind in [FailureKind::Denied, FailureKind::Changed] {
        rig.store.put("/b/m/w", &noise(1, MIB));
        rig.store.take_body_bytes();
        rig.store.flows.send_replace(false);
        let response = rig.post(&rig.request("ann", "/b/m/")).await;
        until("the fill runs", || rig.store.state.lock().body_bytes > MIB).await;
        if kind == FailureKind::Denied {
            rig.store.state.lock().revoked.insert("ann".to_owned());
        } else {
            let old = rig.store.state.lock().objects["/b/m/w"].clone();
            rig.store.write("/b/m/w", Object { bytes: noise(2, MIB), ..old });
        }
        rig.store.flows.send_replace(true);
        assert_eq!(outcome(response).await.unwrap_err().kind, kind);
        rig.store.state.lock().revoked.clear();
    }
    assert_has(&rig.path("/b/m/").await, "w", &noise(2, MIB));
    rig.store.state.lock().revoked.insert("ann".to_owned());
    assert_eq!(rig.refusal("/b/m/").await.kind, FailureKind::Denied);
}

#[tokio::test]
async fn a_fill_outlasts_its_client_and_its_signature() {
    let rig = DirectoryRig::start(Flavor::Minio, 64).await;
    let weights = noise(1, 41 * MIB);
    rig.store.put("/b/m/w", &weights);
    rig.store.flows.send_replace(false);
    drop(rig.post(&rig.request("ann", "/b/m/")).await);
    until("four ranges run", || rig.store.state.lock().body_bytes > 32 * MIB).await;
    rig.store.state.lock().now += 2_000;
    rig.store.flows.send_replace(true);
    until("the fill has failed", || rig.models.stats().requests[2] == ("refused", 1)).await;
    assert_eq!(rig.partial_bytes(), 32 << 20);
    let mut expired = rig.request("ann", "/b/m/");
    expired.files[0].target = "/b/m/w?Expires=1&Signature=ann".to_owned();
    assert_eq!(rig.ask(&expired).await.unwrap_err().kind, FailureKind::Expired);

    rig.store.take_body_bytes();
    let (first, second) = tokio::join!(rig.path("/b/m/"), rig.path("/b/m/"));
    assert_eq!(first, second);
    assert_has(&first, "w", &weights);
    assert!(rig.store.take_body_bytes() < 10 * MIB);
}

#[tokio::test]
async fn a_broken_response_is_resumed() {
    let rig = DirectoryRig::start(Flavor::Holdfast, 64).await;
    rig.store.put("/b/m/w", &noise(1, MIB));
    rig.cache.get("/b/m/w", &[("range", "bytes=0-0")]).await;
    rig.store.state.lock().cut_after = Some(3);
    assert_has(&rig.path("/b/m/").await, "w", &noise(1, MIB));
    let state = rig.store.state.lock();
    assert!(state.body_bytes > MIB + 100, "no response was cut");
}

#[tokio::test]
async fn bytes_must_have_the_hubs_hash() {
    let rig = DirectoryRig::start(Flavor::Holdfast, 64).await;
    let bytes = noise(1, MIB);
    let etag = format!("\"{}\"", hex::encode(digest(&SHA256, &bytes)));
    rig.store.write(
        "/_hub/m/w",
        Object { bytes: noise(2, MIB), etag: etag.clone(), ..Object::default() },
    );
    assert!(rig.refusal("/_hub/m/").await.message.contains("do not have the hash"));
    assert_eq!(fs::read_dir(rig.root().join("files")).unwrap().count(), 0);
    rig.store.write("/_hub/m/w", Object { bytes: bytes.clone(), etag, ..Object::default() });
    assert_has(&rig.path("/_hub/m/").await, "w", &bytes);

    let md5_of_a = "\"0cc175b9c0f1b6a831c399e269772661\"";
    for (text, downloads) in [("a", 1), ("b", 2)] {
        let object = Object { bytes: text.into(), etag: md5_of_a.into(), ..Object::default() };
        rig.store.write("/b/m/w", object);
        rig.store.take_body_bytes();
        assert_has(&rig.path("/b/m/").await, "w", text.as_bytes());
        assert_eq!(rig.store.take_body_bytes(), 1 + downloads);
    }
}

#[tokio::test]
async fn a_hub_file_is_checked_under_its_s3_name_too() {
    for flavor in FLAVORS {
        let rig = DirectoryRig::start(flavor, 64).await;
        let hub_hash = Some(hex::encode(digest(&SHA256, &noise(1, MIB))));
        // The last object was edited, and has kept its metadata.
        for (seed, is_damaged, downloads) in [(1, false, 1), (1, true, 2), (2, false, 2)] {
            let bytes = noise(seed, MIB);
            let etag = "\"multipart-2\"".to_owned();
            let object = Object { bytes, etag, hub_hash: hub_hash.clone(), ..Object::default() };
            rig.store.write("/hub/m/w", object);
            rig.store.state.lock().now += 10;
            // Holdfast then describes the file with a 304.
            rig.cache.get("/hub/m/w", &[("range", "bytes=0-0")]).await;
            rig.store.state.lock().is_next_damaged = is_damaged;
            rig.store.take_body_bytes();
            assert_has(&rig.path("/hub/m/").await, "w", &noise(seed, MIB));
            assert_eq!(rig.store.take_body_bytes() / MIB, downloads);
        }
    }
}

#[tokio::test]
async fn stalled_requests_hold_up_no_other() {
    let rig = small_rig().await;
    let mut stalled = Vec::new();
    let longest = format!("content-length: {}", 32 * MIB);
    let chunked = "transfer-encoding: chunked";
    for (framing, sent) in [(&longest[..], MIB), (&longest[..], 0), (chunked, 0)] {
        let mut stream = TcpStream::connect(rig.server.address).await.unwrap();
        let head = format!(
            "POST {DIRECTORY_PATH} HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\n{framing}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 100");
        stream.write_all(&vec![b' '; sent]).await.unwrap();
        stalled.push(stream);
    }
    let mut request = rig.request("ann", "/b/0/");
    let file = request.files.remove(0);
    for number in 0..300 {
        request.files.push(file.clone());
        request.files[number].path = format!("{:x<250}/{number:x<250}", "");
    }
    assert_eq!(rig.ask(&request).await.map(drop).map_err(|it| it.message), Ok(()));
    assert_eq!(rig.models.stats().requests.iter().map(|it| it.1).sum::<u64>(), 1);
}

#[tokio::test]
async fn unusable_requests_are_refused_before_the_store_is_asked() {
    let rig = small_rig().await;
    let long = "x".repeat(256);
    let deep = "x/".repeat(64) + "x";
    let singles =
        ["", "/a", "a/", "a//b", "..", "a/../b", "./a", "a\0", long.as_str(), deep.as_str()];
    let mut cases: Vec<_> = singles.iter().map(|path| vec![*path]).collect();
    cases.extend([vec![], vec!["a", "a"], vec!["a", "a.txt", "a/b"]]);
    for paths in cases {
        let mut request = rig.request("ann", "/b/0/");
        let file = request.files.remove(0);
        for path in &paths {
            request.files.push(file.clone());
            (*path).clone_into(&mut request.files.last_mut().unwrap().path);
        }
        assert_eq!(rig.ask(&request).await.unwrap_err().kind, FailureKind::Invalid, "{paths:?}");
    }
    for target in ["http://localhost/b/0/w", "*", "/b/0/w?acl", "/b/0/w?partNumber=1", "/b/0/w#a"] {
        let mut request = rig.request("ann", "/b/0/");
        target.clone_into(&mut request.files[0].target);
        assert_eq!(rig.ask(&request).await.unwrap_err().kind, FailureKind::Invalid, "{target}");
    }
    for [folder, commit, name] in [["..", "c", "main"], ["m", "a/b", "main"], ["m", "c", "../x"]] {
        let mut request = rig.request("ann", "/b/0/");
        let refs = vec![name.to_owned()];
        request.hub = Some(HubSnapshot { folder: folder.into(), commit: commit.into(), refs });
        assert_eq!(rig.ask(&request).await.unwrap_err().kind, FailureKind::Invalid);
    }
    assert!(rig.store.state.lock().requests.is_empty());
}

#[tokio::test]
async fn encrypted_objects_need_consent() {
    let mut rig = DirectoryRig::start(Flavor::Holdfast, 64).await;
    let object = Object {
        bytes: noise(1, MIB),
        is_encrypted: true,
        etag: "\"1\"".into(),
        ..Object::default()
    };
    rig.store.write("/b/m/w", object);
    assert_eq!(rig.refusal("/b/m/").await.kind, FailureKind::Encrypted);
    assert!(rig.store.take_body_bytes() < 100);
    rig.restart(Options { allows_plaintext: true, has_key: false }).await;
    let path = rig.path("/b/m/").await;
    assert_has(&path, "w", &noise(1, MIB));
    rig.advance(11 * MINUTE).await;
    rig.restart(Options::default()).await;
    assert_eq!(rig.refusal("/b/m/").await.kind, FailureKind::Encrypted);
    assert!(!path.exists());
    assert_eq!(fs::read_dir(rig.root().join("files")).unwrap().count(), 0);
}

#[tokio::test]
async fn a_model_that_does_not_fit_fetches_and_evicts_nothing() {
    let rig = small_rig().await;
    let [old, _open] = [rig.path("/b/0/").await, rig.path("/b/1/").await];
    rig.advance(11 * MINUTE).await;
    rig.path("/b/1/").await;
    for (mib, why) in [(11, "the cache has 10"), (7, "not pinned, in use")] {
        rig.store.put("/b/large/w", &noise(9, mib * MIB));
        rig.store.take_body_bytes();
        let refusal = rig.refusal("/b/large/").await;
        assert!(
            refusal.kind == FailureKind::NoSpace && refusal.message.contains(why),
            "{refusal:?}"
        );
        assert!(rig.store.take_body_bytes() < 100 && old.exists());
    }
}

#[tokio::test]
async fn a_directory_in_use_is_not_evicted_even_after_a_restart() {
    let mut rig = small_rig().await;
    let first = rig.ask(&rig.request("ann", "/b/0/")).await.unwrap();
    let second = rig.path("/b/1/").await;
    rig.restart(Options::default()).await;
    assert_eq!(rig.refusal("/b/2/").await.kind, FailureKind::NoSpace);

    let hold = rig.root().join("holds/volume");
    let boot_id = fs::read_to_string(BOOT_ID_PATH).unwrap();
    fs::write(&hold, format!("{} {boot_id}", first.id)).unwrap();
    let open = File::open(second.join("w")).unwrap();
    rig.advance(9 * DAY).await;
    rig.restart(Options::default()).await;
    assert_eq!(rig.refusal("/b/2/").await.kind, FailureKind::NoSpace);

    drop(open);
    let third = rig.path("/b/2/").await;
    assert!(!second.exists() && Path::new(&first.path).exists());
    fs::write(&hold, format!("{} 00000000-0000-0000-0000-000000000000", first.id)).unwrap();
    rig.path("/b/3/").await;
    assert!(third.exists() && !Path::new(&first.path).exists() && !hold.exists());
}

#[tokio::test]
async fn a_fill_that_must_evict_waits_for_the_pins() {
    let rig = DirectoryRig::start_without_pins(Flavor::Holdfast, 6).await;
    rig.store.put("/b/0/w", &noise(0, 4 * MIB));
    rig.store.put("/b/1/w", &noise(1, 4 * MIB));
    let old = rig.path("/b/0/").await;
    rig.advance(9 * MINUTE).await;
    let mut response = rig.post(&rig.request("ann", "/b/1/")).await;
    for _ in 0..3 {
        let line = response.body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert!(str::from_utf8(&line).unwrap().contains("progress"), "{line:?}");
    }
    assert!(old.exists());
    rig.advance(2 * MINUTE).await;
    assert_has(Path::new(&outcome(response).await.unwrap().path), "w", &noise(1, 4 * MIB));
}

#[tokio::test]
async fn a_pinned_model_counts_once_and_does_not_expire() {
    let rig = small_rig().await;
    let object = own_key(&rig.cache).look_up("b", "0/w").await.unwrap().unwrap();
    rig.disk.pin("pin", &[object.body]).unwrap();
    let [pinned, other] = [rig.path("/b/0/").await, rig.path("/b/1/").await];
    assert!(rig.disk.has_body(object.body));
    assert_eq!(rig.disk.verify(&object.body.whole_stripe(0)).await, Ok(true));
    rig.advance(9 * DAY).await;
    rig.models.upkeep().await;
    assert!(pinned.exists() && !other.exists());
    rig.disk.retain_pins(|_| false);
    rig.models.upkeep().await;
    assert!(!pinned.exists() && !rig.disk.has_body(object.body));
    assert_eq!(rig.disk.stats().used_bytes, 0);
}

#[tokio::test]
async fn blocks_and_directories_make_way_for_each_other() {
    let rig = small_rig().await;
    rig.cache.get("/b/2/w", &[]).await;
    until("the blocks are written", || rig.disk.stats().written_bytes > 4 << 20).await;
    let first = rig.path("/b/0/").await;
    rig.advance(MINUTE).await;
    let second = rig.path("/b/1/").await;
    assert!(rig.disk.stats().files == 0 && rig.disk.stats().used_bytes <= 10 << 20);
    rig.advance(2 * DAY).await;
    rig.cache.get("/b/3/w", &[]).await;
    rig.models.upkeep().await;
    assert!(!first.exists() && second.exists());
}

#[tokio::test]
async fn the_slow_pass_repairs_an_open_file_with_either_key() {
    for has_key in [false, true] {
        let mut rig = small_rig().await;
        let path = rig.path("/b/0/").await;
        let open = File::open(path.join("w")).unwrap();
        corrupt(&path.join("w"), 3_000_000);
        rig.store.take_body_bytes();
        if has_key {
            rig.restart(WITH_KEY).await;
        } else {
            rig.advance(DAY).await;
            rig.models.upkeep().await;
        }
        let mut bytes = vec![0; 4 * MIB];
        open.read_exact_at(&mut bytes, 0).unwrap();
        assert!(bytes == noise(0, 4 * MIB) && rig.store.take_body_bytes() < MIB);
        let problem = rig.disk.problem().unwrap();
        assert!(problem.contains(r#""w" of "/b/0/" was corrupt"#), "{problem}");
        assert_eq!(rig.models.stats().repaired_files, 1);
        rig.advance(60 * MINUTE).await;
        assert_eq!(rig.disk.last_repair(), Some(problem));
        rig.advance(DAY).await;
        assert_eq!(rig.disk.last_repair(), None);
    }
}

#[tokio::test]
async fn damage_without_a_key_is_reported_until_a_hand_out_repairs_it() {
    let mut rig = small_rig().await;
    let path = rig.path("/b/0/").await;
    corrupt(&path.join("w"), 3_000_000);
    assert!(rig.cache.get("/b/0/w", &[]).await.body == noise(0, 4 * MIB));
    rig.restart(Options::default()).await;
    assert!(rig.disk.problem().unwrap().contains("cannot be repaired"));
    assert_eq!(rig.models.stats().damaged_files, 1);
    assert_eq!(rig.path("/b/0/").await, path);
    assert_has(&path, "w", &noise(0, 4 * MIB));

    fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    fs::remove_file(path.join("w")).unwrap();
    for file in fs::read_dir(rig.root().join("files")).unwrap() {
        fs::remove_file(file.unwrap().path()).unwrap();
    }
    assert_eq!(rig.path("/b/0/").await, path);
    assert_has(&path, "w", &noise(0, 4 * MIB));
}
