//! Requests that arrive while the drive rebuilds a corrupt range.

use holdfast_drive::{drive::run_jobs, value::LOCATION_SPACE};
use holdfast_drive_api::{DriveRequest, Purge, Read, ShardSource, Verify};
use holdfast_register::{HolderMask, KeyExtent};
use holdfast_types::{
    ScrubOrder, VersionId,
    seam::{Random as _, SeededRandom},
};

use super::{
    Object, Rig, SET_SIZE, SHARD, accept, install,
    locations::{COMPOSED, MADE, Threads, corrupt_block, indexed, last, parts_of, tombstone},
    made_of, object, options, patient, scope, settle,
};

const OBJECTS: u64 = 700;

/// The first number of the objects that are written during the recount.
const MEANWHILE: u64 = 1_000_000;

fn source_of(rig: &Rig, object: &Object) -> ShardSource {
    if object.entry.geometry.has_data() { rig.source(object) } else { ShardSource::NoData }
}

/// A random request that a client or the healer might send.
fn any_request(rig: &Rig, random: &SeededRandom, newest: &mut Vec<Object>) -> DriveRequest {
    let below = |end: u64| random.next_u64() % end;
    let n = 1 + below(OBJECTS);
    let known = match below(4) {
        0 if !newest.is_empty() => newest[below(newest.len() as u64) as usize].clone(),
        1 => made_of(COMPOSED + 1 + n % MADE, &parts_of(1 + n % MADE)),
        2 => parts_of(1 + n % MADE)[0].clone(),
        _ => last(n).unwrap_or_else(|| tombstone(&object(n, 100), n + super::locations::LATER)),
    };
    let (scope, key, version) = (scope(), known.key.clone(), VersionId::NULL);
    match below(8) {
        0 | 1 => {
            let next = MEANWHILE + newest.len() as u64;
            let newer = match below(3) {
                0 => tombstone(&known, next),
                1 => Object { key, ..object(next, 100) },
                _ => Object { key, ..made_of(next, &parts_of(1 + n % MADE)) },
            };
            newest.push(newer.clone());
            accept(&newer, source_of(rig, &newer))
        }
        2 => settle(&known, HolderMask::full(SET_SIZE)),
        3 => settle(&known, HolderMask::full(SET_SIZE).without(SHARD.0)),
        4 => install(&known, source_of(rig, &known)),
        5 => {
            let operation = known.entry.operation;
            DriveRequest::Verify(Verify { scope, key, version, operation, shard: SHARD })
        }
        6 => DriveRequest::Purge(Purge { scope, key, version, ballot: known.entry.ballot }),
        _ => DriveRequest::Read(Read {
            scope,
            key,
            extent: KeyExtent::Front,
            inline: true,
            known: None,
        }),
    }
}

/// A drive keeps serving while it recounts the locations in a corrupt range, and ends with correct
/// counts. Two blocks of locations are corrupted, and random requests arrive between the steps of
/// the drive's threads.
#[test]
fn a_count_goes_on_beside_requests() {
    let mut layers = Rig::two_layers(patient(), OBJECTS);
    corrupt_block(&layers.sim, LOCATION_SPACE..=LOCATION_SPACE, 0);
    layers.reopen();
    let seeds = std::env::var("HOLDFAST_SEQUENCES").ok().and_then(|text| text.parse().ok());
    for seed in 0..seeds.unwrap_or(9) {
        let random = SeededRandom::new(seed);
        let mut rig = Rig { sim: layers.sim.fork(), clock: layers.clock.clone(), ..Rig::new() };
        // Short segments fill quickly, so runs are written and merged during the recount.
        rig.options = match seed % 3 {
            0 => patient(),
            1 => options(),
            _ => indexed(),
        };
        rig.reopen();
        let (mut newest, mut threads) = (Vec::new(), Threads::default());
        rig.scrub(ScrubOrder::Start);
        let later = random.next_u64() % 400;
        for request in 0..400 {
            if request == later {
                corrupt_block(&rig.sim, LOCATION_SPACE..=LOCATION_SPACE, 2);
            }
            rig.uploads_all = random.next_u64().is_multiple_of(2);
            let request = any_request(&rig, &random, &mut newest);
            rig.only(request);
            threads.steps(
                &mut rig,
                (random.next_u64() % 6) as u32,
                random.next_u64().is_multiple_of(2),
            );
            let facts = rig.drive.facts();
            assert!(facts.state.serves(), "seed {seed}: {}", facts.reason);
        }
        while threads.steps(&mut rig, 100, false) {}
        for round in 0..20 {
            // Objects that were completed from lost parts are found by a later pass.
            if round >= 10 && !rig.ranges().is_empty() {
                rig.delete_objects_without_shards();
            }
            run_jobs(&mut rig.drive);
            // Long enough for unclaimed uploads to expire.
            rig.clock.advance_micros(3_600_000_000);
        }
        assert_eq!(rig.ranges(), [], "seed {seed}");
        rig.drive.audit().unwrap();
        rig.drive.audit_blocks().unwrap();
    }
}
