//! Runs every fuzz target on its seed inputs.

#![cfg(debug_assertions)]

use holdfast_fuzz::*;

/// A seed that stops at a checksum or signature would hide the code behind it from the fuzzer.
#[test]
fn every_seed_is_accepted() {
    let mut refused = Vec::new();
    let all =
        [MINIO_DRIVES, S3_ANONYMOUS, S3_SIGNED, IDENTITY, REMOTE, FABRIC, PEERS, SERVICES, ADMIN];
    for target in all {
        assert!(!target.run(b"nonsense"));
        let seeds = (target.seeds)().into_iter().filter(|seed| !target.run(seed));
        refused.extend(seeds.map(|seed| seed.escape_ascii().to_string()));
    }
    assert!(refused.is_empty(), "refused seeds:\n{}", refused.join("\n"));
}
