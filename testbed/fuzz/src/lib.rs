//! The targets of coverage-guided fuzzing (`docs/internals/fuzzing.md`). Each one gives bytes to a
//! family of parsers in this process, and panics if they misbehave. None opens a socket.

#![cfg(debug_assertions)]

mod admin;
mod fabric;
mod identity;
mod input;
mod minio_drives;
mod node;
mod peers;
mod remote;
mod s3;
mod s3_request;
mod services;
mod store;

use std::{env, fs, path::PathBuf};

use holdfast_types::mutant::{CountingAllocator, peak_allocated_bytes};

use crate::input::text_seeds;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// The memory that a target may use for each byte of input. Deflate expands a byte about 1,000
/// times, and a growing buffer briefly needs three times its content.
const MEMORY_FACTOR: usize = 4096;

/// A family of parsers.
pub struct Target {
    /// Returns whether the parsers accepted the input.
    parse: fn(&[u8]) -> bool,
    /// Returns the valid inputs from which the fuzzer starts.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The memory that it may use for any input.
    memory_mib: usize,
}

/// The files on MinIO's drives. The reader holds a few blocks of up to 16 MiB.
pub const MINIO_DRIVES: Target =
    Target { parse: minio_drives::parse, seeds: minio_drives::seeds, memory_mib: 64 };

/// S3 requests from a client without a secret key.
pub const S3_ANONYMOUS: Target = Target {
    parse: s3::send_anonymous,
    seeds: || text_seeds(include_str!("../seeds/s3_anonymous.txt")),
    memory_mib: 8,
};

/// S3 requests with valid signatures.
pub const S3_SIGNED: Target = Target {
    parse: s3::send_signed,
    seeds: || text_seeds(include_str!("../seeds/s3_signed.txt")),
    memory_mib: 8,
};

/// Policies, exported users, tokens and LDAP DNs.
pub const IDENTITY: Target =
    Target { parse: identity::parse, seeds: identity::seeds, memory_mib: 2 };

/// Responses of other servers, the hub's documents, and zip archives. The zip library reserves
/// memory for the entries that an archive claims to have: up to 16 MiB for 65,535.
pub const REMOTE: Target = Target { parse: remote::parse, seeds: remote::seeds, memory_mib: 18 };

/// Messages between nodes.
pub const FABRIC: Target = Target { parse: fabric::parse, seeds: fabric::seeds, memory_mib: 2 };

/// Messages between caches, and to their tracker.
pub const PEERS: Target = Target { parse: peers::parse, seeds: peers::seeds, memory_mib: 2 };

/// The small parsers of the hub, the console, notifications, providers, tracing and the import.
pub const SERVICES: Target =
    Target { parse: services::parse, seeds: services::seeds, memory_mib: 2 };

/// The admin APIs, the console, site messages, and the responses of replication's destinations.
pub const ADMIN: Target = Target { parse: admin::parse, seeds: admin::seeds, memory_mib: 16 };

impl Target {
    /// Parses one input, and returns whether it was accepted.
    ///
    /// # Panics
    /// If a parser panics, breaks a property, or uses too much memory.
    pub fn run(&self, input: &[u8]) -> bool {
        let mut is_accepted = false;
        let used = peak_allocated_bytes(|| is_accepted = (self.parse)(input));
        let limit = (self.memory_mib << 20) + MEMORY_FACTOR * input.len();
        assert!(used <= limit, "{} bytes of input used {used} bytes of memory", input.len());
        is_accepted
    }

    /// Writes the seed inputs into `FUZZ_SEED_DIRECTORY`, if that variable is set.
    pub fn write_seeds(&self) {
        let Some(directory) = env::var_os("FUZZ_SEED_DIRECTORY").map(PathBuf::from) else { return };
        for (index, seed) in (self.seeds)().iter().enumerate() {
            fs::write(directory.join(format!("seed-{index}")), seed).expect("it is writable");
        }
    }
}
