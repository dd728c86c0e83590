//! The pool's bodies, lanes and workers, and the order in which bodies are served.

use std::future::poll_fn;

use super::*;

/// Repeats a pattern, because unoptimised code is slow for each byte. Its length is a prime, so
/// slices differ.
fn body(len: usize, seed: usize) -> Bytes {
    let pattern: Vec<u8> = (0..4099).map(|at| (at * 7 + seed * 13 + at / 251) as u8).collect();
    Bytes::from(pattern.repeat(len.div_ceil(pattern.len()))).slice(..len)
}

/// A machine whose bodies always share lanes.
const fn packed(workers_max: usize, lanes_max: usize) -> HashMachine {
    HashMachine { workers_max, lanes_max, lone_workers_max: 0, packed_bodies_min: 0 }
}

fn pool_of(machine: HashMachine) -> &'static HashPool {
    Box::leak(Box::new(HashPool::new(machine)))
}

/// A worker that the test drives by hand.
fn worker_of(pool: &'static HashPool) -> HashWorker {
    HashWorker::new(pool, &mut pool.queue.lock())
}

/// Queues a pressed body without starting a thread.
fn list_pressed(pool: &HashPool) {
    let state = BodyState {
        hashes: Some(Box::new(Digester::new(None))),
        waiting: [body(BLOCK_BYTES, 1)].into(),
        waiting_bytes: BLOCK_BYTES,
        waker: Some(Waker::noop().clone()),
        ..BodyState::default()
    };
    pool.queue.lock().listed.push_back(Arc::new(Mutex::new(state)));
}

async fn upload(pool: &'static HashPool, body: Bytes) -> Box<Digester> {
    let pooled = PooledBody::within(pool, Box::new(Digester::new(None)));
    let mut rest = body;
    while !rest.is_empty() {
        poll_fn(|context| pooled.poll_room(context)).await.expect("room");
        pooled.push(&rest.split_to(rest.len().min(90_011)));
        tokio::task::yield_now().await;
    }
    poll_fn(|context| pooled.poll_finish(context)).await.expect("hashed")
}

/// Bodies that are hashed together get the same hashes as when hashed alone. Every upload finishes
/// although one body is dropped midway, and no worker is left running. The sizes cover every
/// threshold, in pools of one and three workers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_body_comes_home_with_its_own_hash() {
    for workers in [1, 3] {
        let pool = pool_of(packed(workers, 8));
        for count in [40, 1] {
            let given_up = PooledBody::within(pool, Box::new(Digester::new(None)));
            (0..20).for_each(|n| given_up.push(&body(100_000, n)));
            let len = |n: usize| [0, 200_000, 1 << 20, 3_000_000, 5_500_000][n % 5] + n;
            let bodies: Vec<Bytes> = (0..count).map(|n| body(len(n), n)).collect();
            let uploads = bodies.iter().map(|body| tokio::spawn(upload(pool, body.clone())));
            let uploads: Vec<_> = uploads.collect();
            drop(given_up);
            for (body, upload) in bodies.iter().zip(uploads) {
                let mut alone = Digester::new(None);
                alone.update(body);
                assert_eq!(upload.await.expect("it ends").finish(), alone.finish());
            }
        }
        while pool.queue.lock().workers > 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(pool.bodies.load(Relaxed), 0);
    }
}

/// A worker continues only while enough of its lanes are filled or an upload is waiting for it.
/// When it stops, unhashed bytes return to their bodies. The test drives the worker by hand.
#[tokio::test]
async fn a_worker_goes_on_in_company_or_for_who_is_pressed() {
    let pool = pool_of(packed(0, 8));
    let bodies: Vec<_> =
        (0..8).map(|_| PooledBody::within(pool, Box::new(Digester::new(None)))).collect();
    let begin = || worker_of(pool);
    let mut lanes = Vec::new();
    bodies[..5].iter().for_each(|ripe| ripe.push(&body(RIPE_BYTES, 1)));
    bodies[5].push(&body(RIPE_BYTES - 1, 2));
    assert!(!begin().fill(&mut lanes), "five of eight are too few");
    bodies[..6].iter().for_each(|ripe| ripe.push(&body(1, 3)));
    assert!(begin().fill(&mut lanes));
    assert_eq!(lanes.len(), 6);
    lanes.truncate(1);
    assert!(!begin().fill(&mut lanes), "one goes on, and is not pressed");
    let waiting = |body: &PooledBody| body.inner.lock().waiting_bytes;
    assert_eq!(waiting(&bodies[0]), RIPE_BYTES + 1, "its bytes are home again");
    bodies[0].push(&body(BACKLOG_BYTES_MAX, 4));
    assert!(!begin().fill(&mut lanes), "nor is it as long as nobody waits for room");
    let context = Context::from_waker(Waker::noop());
    assert!(bodies[0].poll_room(&context).is_pending());
    assert!(begin().fill(&mut lanes), "it waits for no company");
    assert_eq!(lanes.len(), 1);
    let backlog = pool.backlog_bytes();
    while waiting(&bodies[0]) + bodies[0].inner.lock().bytes_with_worker > backlog / 2 {
        assert!(bodies[0].inner.lock().is_pressed());
        let len = lanes[0].next_slice_len();
        assert!(lanes[0].advance(len, backlog, false));
    }
    assert!(!begin().fill(&mut lanes), "half of it is done");
}

/// An upload that has sent its last bytes gets a lane in its turn, however many bytes other uploads
/// have queued. Here it is the second of five waiting uploads, and there are two lanes.
#[tokio::test]
async fn who_has_ended_is_not_passed_over() {
    let pool = pool_of(packed(0, 2));
    let pooled = || PooledBody::within(pool, Box::new(Digester::new(None)));
    let (ended, others) = (pooled(), [pooled(), pooled(), pooled(), pooled()]);
    let context = Context::from_waker(Waker::noop());
    others[0].push(&body(BACKLOG_BYTES_MAX + 1, 1));
    assert!(others[0].poll_room(&context).is_pending());
    ended.push(&body(RIPE_BYTES, 1));
    assert!(ended.poll_finish(&context).is_pending());
    for other in &others[1..] {
        other.push(&body(BACKLOG_BYTES_MAX + 1, 1));
        assert!(other.poll_room(&context).is_pending());
    }
    let mut lanes = Vec::new();
    assert!(worker_of(pool).fill(&mut lanes));
    assert_eq!(ended.inner.lock().waiting_bytes, 0, "a worker has them");
}

/// The backlog allowed for each body shrinks as the number of bodies grows, but not below
/// `BACKLOG_BYTES_MIN`. The test pushes until the body is full, and hashes nothing.
#[tokio::test]
async fn many_bodies_let_less_wait() {
    let pool = pool_of(packed(0, 8));
    let piece = body(64 << 10, 1);
    for (bodies, each) in [(1, BACKLOG_BYTES_MAX), (32, 1 << 20), (128, BACKLOG_BYTES_MIN)] {
        let pooled = || PooledBody::within(pool, Box::new(Digester::new(None)));
        let all: Vec<PooledBody> = (0..bodies).map(|_| pooled()).collect();
        let context = Context::from_waker(Waker::noop());
        while all[0].poll_room(&context).is_ready() {
            all[0].push(&piece);
        }
        assert_eq!(all[0].inner.lock().waiting_bytes, each + piece.len(), "of {bodies}");
    }
}

/// A worker that dies does not leave uploads waiting for ever.
#[tokio::test]
async fn a_lane_that_is_lost_says_so() {
    let pool = pool_of(packed(0, 8));
    let pooled = PooledBody::within(pool, Box::new(Digester::new(None)));
    pooled.push(&body(BACKLOG_BYTES_MAX, 2));
    let mut lane = HashLane::of(pooled.inner.clone()).expect("it has bytes");
    lane.hashes = None;
    drop(lane);
    assert!(poll_fn(|context| pooled.poll_finish(context)).await.is_err());
}

/// With more bodies than lanes, a body that keeps receiving data gives up its lane to a waiting
/// one.
#[tokio::test]
async fn lanes_are_given_up_when_others_wait() {
    let pool = pool_of(packed(0, 1));
    let pooled = || PooledBody::within(pool, Box::new(Digester::new(None)));
    let (long, other) = (pooled(), pooled());
    long.push(&body(SLICE_BYTES + RIPE_BYTES, 1));
    let mut worker = worker_of(pool);
    let mut lanes = Vec::new();
    assert!(worker.fill(&mut lanes) && !worker.others_wait);
    other.push(&body(RIPE_BYTES, 2));
    long.push(&body(RIPE_BYTES, 3));
    assert!(worker.fill(&mut lanes) && worker.others_wait);
    let backlog = pool.backlog_bytes();
    let lane = &mut lanes[0];
    while lane.advance(lane.next_slice_len(), backlog, worker.others_wait) {}
    assert_eq!(long.inner.lock().waiting_bytes, RIPE_BYTES, "it waits for its next turn");
    lanes.clear();
    assert!(worker.fill(&mut lanes));
    assert!(Arc::ptr_eq(&lanes[0].body, &other.inner));
}

/// Regression test: dropping an upload made the worker that was hashing it panic, which failed
/// every other body in that worker's lanes.
#[tokio::test]
async fn a_body_may_be_given_up_while_it_is_hashed() {
    let pool = pool_of(packed(0, 8));
    let pooled = PooledBody::within(pool, Box::new(Digester::new(None)));
    pooled.push(&body(RIPE_BYTES, 1));
    let mut lane = HashLane::of(pooled.inner.clone()).expect("it has bytes");
    drop(pooled);
    while lane.advance(lane.next_slice_len(), pool.backlog_bytes(), false) {}
}

/// The fewer lanes a worker has, the more workers a machine gets. A small machine gets one.
#[test]
fn narrow_workers_are_more() {
    let of = |cores: usize| [16, 8, 1].map(|lanes| HashMachine::new(cores, lanes, 150).workers_max);
    assert_eq!((of(64), of(8)), ([16, 16, 32], [2, 2, 4]));
    assert_eq!((of(2), of(1)), ([1; 3], [1; 3]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn few_bodies_have_a_worker_each_and_more_share_lanes() {
    let pool = pool_of(HashMachine::new(12, 16, 150));
    let mut idle = Vec::new();
    for (count, shape) in [(1, (1, 1)), (3, (3, 1)), (4, (3, 1)), (5, (3, 8)), (48, (3, 16))] {
        idle.resize_with(count, || PooledBody::within(pool, Box::new(Digester::new(None))));
        assert_eq!(pool.shape(), shape);
    }
    drop(idle);
    // The bodies end one after the other, so the pool changes its shape while it hashes.
    let bodies: Vec<Bytes> = (1..=13).map(|n| body(n * 300_007, n)).collect();
    let uploads = bodies.iter().map(|body| tokio::spawn(upload(pool, body.clone())));
    for (body, hashes) in bodies.iter().zip(futures::future::join_all(uploads).await) {
        let mut alone = Digester::new(None);
        alone.update(body);
        assert_eq!(hashes.expect("it ends").finish(), alone.finish());
    }
}

/// The rates are MB/s on a Neoverse N1: 660 for a lone body, 275 for each of 8 NEON lanes, and 170
/// for each of 16.
#[test]
fn another_upload_never_lowers_the_total_rate_on_arm64() {
    for processors in [8, 64, 80, 128] {
        let machine = HashMachine::new(processors, 16, 250);
        let rate = |bodies: usize| -> usize {
            let (workers, lanes) = machine.shape(bodies);
            let filled = (0..bodies).step_by(lanes).map(|taken| lanes.min(bodies - taken));
            let lane_rate = if lanes > FAST_LANES { 170 } else { 275 };
            filled.take(workers).map(|lanes| (lanes * lane_rate).max(660)).sum()
        };
        let rates: Vec<usize> = (1..=512).map(rate).collect();
        // A worker's first lanes run as scalar code, so they add nothing, but never subtract.
        assert!(rates.is_sorted(), "{processors} processors: {rates:?}");
        assert_eq!(machine.shape(512).0, processors / 4, "512 uploads keep all workers");
    }
}

/// Uploads get pressed one after the other, which must not give each a worker of its own. NEON
/// needs five lanes, and AVX2 has eight. Only a few uploads on many cores are hashed alone.
#[test]
fn many_uploads_fill_the_vector_lanes() {
    let arm64 = HashMachine::new(128, 16, 250);
    let x86 = HashMachine::new(2, 8, 150);
    let cases = [
        (arm64, 100, [vec![8; 12], vec![4]].concat()),
        (arm64, 20, vec![1; 20]),
        (x86, 32, vec![8]),
    ];
    for (machine, uploads, expected) in cases {
        let pool = pool_of(machine);
        pool.bodies.store(uploads, Relaxed);
        let mut workers = Vec::new();
        for _ in 0..uploads {
            list_pressed(pool);
            if pool.lacks_worker(&pool.queue.lock(), true) {
                workers.push((worker_of(pool), Vec::new()));
            }
            assert!(workers.iter_mut().all(|(worker, lanes)| worker.fill(lanes)));
        }
        let filled: Vec<usize> = workers.iter().map(|(_, lanes)| lanes.len()).collect();
        assert_eq!(filled, expected);
    }
}

/// A worker with few bodies ends, although they are pressed, once the other worker has room for
/// them. The last worker goes on.
#[test]
fn half_empty_workers_merge() {
    let pool = pool_of(packed(2, 8));
    pool.bodies.store(11, Relaxed);
    (0..11).for_each(|_| list_pressed(pool));
    let [mut first, mut second] = [worker_of(pool), worker_of(pool)];
    let [mut many, mut few] = [Vec::new(), Vec::new()];
    assert!(first.fill(&mut many) && second.fill(&mut few));
    many.truncate(6);
    assert!(first.fill(&mut many) && second.fill(&mut few), "nine bodies need two workers");
    few.truncate(2);
    assert!(!second.fill(&mut few));
    many.truncate(1);
    assert!(first.fill(&mut many));
    drop(first);
    let queue = pool.queue.lock();
    assert_eq!((queue.workers, queue.lanes_in_use), (0, 0));
}
