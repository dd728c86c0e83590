//! Measures the cryptography that one PUT and one GET do, on one core:
//! `cargo run --release -p holdfast-crypt --example cipher_cost`.

use std::{hint::black_box, time::Instant};

use bytes::Bytes;
use holdfast_crypt::{
    Envelope, Key, ObjectName,
    stream::{self, Decryptor, Encryptor},
};

const OBJECT: ObjectName<'_> = ObjectName { bucket: 1, key: b"photos/2026/cat.jpg" };

struct Stored {
    envelope: Envelope,
    header: Vec<u8>,
    checksum: Vec<u8>,
}

fn put(ring_key: &Key, mut body: &[u8], mut write: impl FnMut(Bytes)) -> Stored {
    let key = Key::generate();
    let envelope = Envelope::default().wrap(ring_key, OBJECT, &key);
    let mut encryptor = Encryptor::new(&key, b"body", Some(body.len() as u64));
    let header = encryptor.header().to_vec();
    while let Some(segment) = encryptor.push(&mut body) {
        write(segment);
    }
    write(encryptor.finish());
    black_box(key.keyed_etag("d41d8cd98f00b204e9800998ecf8427e"));
    Stored { envelope, header, checksum: stream::encrypt(&key, b"checksum", b"AAAAAAAAAAA=") }
}

fn get(ring_key: &Key, stored: &Stored, mut body: &[u8], size: u64) {
    let key = stored.envelope.open(ring_key, OBJECT).expect("the key is right");
    black_box(stream::decrypt(&key, b"checksum", &stored.checksum)).expect("it is intact");
    let decryptor = Decryptor::new(&key, b"body", &stored.header, size, 0..size);
    let mut decryptor = decryptor.expect("the header is valid");
    while black_box(decryptor.push(&mut body)).expect("it is intact").is_some() {}
}

/// The median in microseconds, which other processes hardly disturb.
fn median_micros(rounds: usize, mut work: impl FnMut()) -> f64 {
    let time = |_| {
        let start = Instant::now();
        work();
        start.elapsed()
    };
    let mut times: Vec<_> = (0..rounds).map(time).collect();
    times.sort_unstable();
    times[rounds / 2].as_secs_f64() * 1e6
}

fn main() {
    let ring_key = Key::generate();
    for (size, rounds) in [(100, 20_000), (10 << 10, 20_000), (1 << 20, 500)] {
        let body = vec![7; size];
        let mut encrypted = Vec::new();
        let stored = put(&ring_key, &body, |segment| encrypted.extend_from_slice(&segment));
        let put = median_micros(rounds, || drop(put(&ring_key, &body, |it| drop(black_box(it)))));
        let get = median_micros(rounds, || get(&ring_key, &stored, &encrypted, size as u64));
        let per_gb = |micros: f64| micros * 1e3 / size as f64;
        println!(
            "{size:>8} bytes: PUT {put:7.1} us, {:6.2} s/GB; GET {get:7.1} us, {:6.2} s/GB",
            per_gb(put),
            per_gb(get)
        );
    }
}
