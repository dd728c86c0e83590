//! Goal: no wrong byte, no stale header and no wrong grant (INV-CACHE-3, INV-CACHE-4). Method:
//! change the store, and warm and damage the disk at random, and send every request both through
//! the cache and straight to the store.

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt as _,
    path::Path,
};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_remote::{Connector, HttpClient};
use holdfast_types::seam::{Random as _, SeededRandom};
use http::Request;

use crate::{
    rig::{MIB, Reply, Rig, noise, open, signed},
    store::{FLAVORS, Object},
};

const PATHS: [&str; 3] = ["/b/0", "/b/1", "/b/2"];
const USERS: [&str; 2] = ["ann", "bob"];
const SIZES: [usize; 4] = [900, MIB / 2, 2 * MIB + 1, 3 * MIB];
const OFFSETS: [usize; 6] = [0, 7, 800, MIB / 2, 700_001, 2 * MIB];

const COMPARED: [&str; 9] = [
    "content-length",
    "content-range",
    "content-type",
    "etag",
    "last-modified",
    "x-amz-checksum-crc32",
    "x-amz-meta-note",
    "x-amz-server-side-encryption",
    "x-amz-tagging-count",
];

struct Trial {
    rig: Rig,
    random: SeededRandom,
    noise: Bytes,
    client: HttpClient,
}

impl Trial {
    fn below(&self, limit: usize) -> usize {
        self.random.next_u64() as usize % limit
    }

    fn pick<T: Copy>(&self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// All objects of one size have the same ETag, as if their MD5 collided.
    fn overwrite(&self, path: &str) {
        let size = self.pick(&SIZES);
        let start = self.below(MIB);
        let object = Object {
            bytes: self.noise.slice(start..start + size),
            etag: format!("\"{size}\""),
            is_encrypted: self.below(4) == 0,
            ..Object::default()
        };
        self.rig.store.write(path, object);
    }

    fn change_store(&self) {
        let store = &self.rig.store;
        let path = self.pick(&PATHS);
        let old = store.state.lock().objects.get(path).cloned();
        match (self.below(8), old) {
            (0, _) => drop(store.state.lock().objects.remove(path)),
            (1 | 2, Some(old)) => {
                store.write(path, Object { note: self.below(1000).to_string(), ..old });
            }
            (3, Some(_)) => store.state.lock().objects.get_mut(path).unwrap().tag_count += 1,
            (4, _) => drop(store.state.lock().revoked.insert(self.pick(&USERS).to_owned())),
            (5, _) => store.state.lock().revoked.clear(),
            _ => self.overwrite(path),
        }
    }

    async fn damage_disk(&self) {
        self.rig.flush().await;
        let files = self.rig.files();
        for path in files.iter().filter(|_| self.below(3) == 0) {
            self.damage(path, &fs::read(&files[self.below(files.len())]).unwrap_or_default());
        }
    }

    fn damage(&self, path: &Path, other_file: &[u8]) {
        let file = OpenOptions::new().write(true).open(path).unwrap();
        let offset = self.below(file.metadata().unwrap().len() as usize + 1) as u64;
        match self.below(4) {
            0 => fs::remove_file(path).unwrap(),
            1 => file.set_len(offset).unwrap(),
            2 => file.write_all_at(b"garbage", offset).unwrap(),
            _ => file.write_all_at(other_file, 0).unwrap(),
        }
    }

    fn request(&self) -> Request<Bytes> {
        let first = self.pick(&OFFSETS);
        let range = match self.below(4) {
            0 => String::new(),
            1 => format!("bytes={first}-"),
            2 => format!("bytes=-{}", first + 1),
            _ => format!("bytes={first}-{}", first + self.pick(&OFFSETS)),
        };
        let etag = format!("\"{}\"", self.pick(&SIZES));
        let mut headers = Vec::new();
        headers.extend((!range.is_empty()).then_some(("range", range.as_str())));
        headers.extend((self.below(8) == 0).then_some(("if-match", etag.as_str())));
        headers.extend((self.below(8) == 0).then_some(("x-amz-checksum-mode", "ENABLED")));
        signed(self.pick(&USERS), self.pick(&PATHS), &headers)
    }

    /// Returns the status and the cache's result.
    async fn compare(&self, request: Request<Bytes>, context: &str) -> (u16, String) {
        let context = format!("{context}: {request:?}");
        let direct = open(&self.client, self.rig.nodes[0].address, request.clone()).await;
        let direct = Reply::read(direct).await.unwrap();
        let cached = self.rig.cache.send(request).await;
        assert_eq!(cached.status, direct.status, "{context}");
        assert!(cached.body == direct.body, "wrong bytes: {context}");
        for name in COMPARED {
            assert_eq!(cached.header(name), direct.header(name), "{name}: {context}");
        }
        (cached.status, cached.result().to_owned())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_equal_the_stores_whatever_changes_behind_the_cache() {
    let noise = noise(0, 4 * MIB);
    for flavor in FLAVORS {
        let mut outcomes = Vec::new();
        let mut disk_errors = 0;
        let mut warmed = 0;
        for seed in 0..4 {
            let mut trial = Trial {
                rig: Rig::start(flavor, 2).await,
                random: SeededRandom::new(seed),
                noise: noise.clone(),
                client: HttpClient::new(Connector::default()),
            };
            PATHS.iter().for_each(|path| trial.overwrite(path));
            for step in 0..300 {
                match trial.below(44) {
                    0 => trial.rig.restart().await,
                    1..=7 => trial.change_store(),
                    8..=13 => trial.damage_disk().await,
                    14..=18 => trial.rig.store.state.lock().now += 2,
                    19..=22 => {
                        warmed += u32::from(trial.rig.warm(trial.pick(&PATHS)).await.is_ok());
                    }
                    _ => {
                        let context = format!("{flavor:?}, seed {seed}, step {step}");
                        let all = (0..4).map(|_| trial.compare(trial.request(), &context));
                        outcomes.extend(join_all(all).await);
                    }
                }
            }
            disk_errors += trial.rig.disk.stats().errors;
        }
        for (status, result) in [(200, "hit"), (206, "hit"), (206, "miss"), (403, "pass")] {
            let count = outcomes.iter().filter(|it| it.0 == status && it.1 == result).count();
            assert!(count > 20, "{flavor:?}: only {count} times {status} {result}");
        }
        assert!(warmed > 20, "{flavor:?}: only {warmed} objects were warmed");
        assert!(disk_errors > 0, "{flavor:?}: no damage was found");
    }
}
