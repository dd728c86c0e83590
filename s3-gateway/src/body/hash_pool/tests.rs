//! The pool's bodies, lanes and workers, and the order in which bodies are served.

use std::future::poll_fn;

use super::*;

fn body(len: usize, seed: usize) -> Bytes {
    (0..len).map(|at| (at * 7 + seed * 13 + at / 251) as u8).collect()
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
        let pool: &'static HashPool = Box::leak(Box::new(HashPool::new(workers, 8)));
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
    let pool: &'static HashPool = Box::leak(Box::new(HashPool::new(0, 8)));
    let bodies: Vec<_> =
        (0..8).map(|_| PooledBody::within(pool, Box::new(Digester::new(None)))).collect();
    let begin = || {
        pool.queue.lock().workers += 1;
        HashWorker { pool, counted: true, others_wait: false }
    };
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
    let pool: &'static HashPool = Box::leak(Box::new(HashPool::new(0, 2)));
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
    pool.queue.lock().workers += 1;
    let mut lanes = Vec::new();
    assert!(HashWorker { pool, counted: true, others_wait: false }.fill(&mut lanes));
    assert_eq!(ended.inner.lock().waiting_bytes, 0, "a worker has them");
}

/// The backlog allowed for each body shrinks as the number of bodies grows, but not below
/// `BACKLOG_BYTES_MIN`. The test pushes until the body is full, and hashes nothing.
#[tokio::test]
async fn many_bodies_let_less_wait() {
    let pool: &'static HashPool = Box::leak(Box::new(HashPool::new(0, 8)));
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
    let pool: &'static HashPool = Box::leak(Box::new(HashPool::new(0, 8)));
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
    let pool: &'static HashPool = Box::leak(Box::new(HashPool::new(0, 1)));
    let pooled = || PooledBody::within(pool, Box::new(Digester::new(None)));
    let (long, other) = (pooled(), pooled());
    long.push(&body(SLICE_BYTES + RIPE_BYTES, 1));
    pool.queue.lock().workers += 1;
    let mut worker = HashWorker { pool, counted: true, others_wait: false };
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
    let pool: &'static HashPool = Box::leak(Box::new(HashPool::new(0, 8)));
    let pooled = PooledBody::within(pool, Box::new(Digester::new(None)));
    pooled.push(&body(RIPE_BYTES, 1));
    let mut lane = HashLane::of(pooled.inner.clone()).expect("it has bytes");
    drop(pooled);
    while lane.advance(lane.next_slice_len(), pool.backlog_bytes(), false) {}
}

/// The fewer lanes a worker has, the more workers a machine gets. A small machine gets one.
#[test]
fn narrow_workers_are_more() {
    let of = |processors: usize| [16, 8, 1].map(|lanes| workers(processors, lanes));
    assert_eq!((of(64), of(8)), ([8, 16, 32], [1, 2, 4]));
    assert_eq!((of(2), of(1)), ([1; 3], [1; 3]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn few_bodies_have_a_worker_each_and_more_share_lanes() {
    let pool = HashPool { lone_bodies_max: 3, ..HashPool::new(1, 8) };
    let pool: &'static HashPool = Box::leak(Box::new(pool));
    let mut idle = Vec::new();
    for (count, shape) in [(1, (1, 1)), (3, (3, 1)), (4, (3, 1)), (12, (3, 4)), (40, (3, 8))] {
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

/// The rates are MB/s on a Neoverse N1: 660 for a scalar worker, and 170 for each NEON lane.
#[test]
fn another_upload_never_lowers_the_total_rate_on_arm64() {
    for processors in [8, 64, 80, 128] {
        let pool = HashPool::for_machine(processors, 16);
        let rate = |bodies: usize| -> usize {
            pool.bodies.store(bodies, Relaxed);
            let (workers, lanes) = pool.shape();
            let filled = (0..bodies).step_by(lanes).map(|taken| lanes.min(bodies - taken));
            filled.take(workers).map(|lanes| (lanes * 170).max(660)).sum()
        };
        let rates: Vec<usize> = (1..=512).map(rate).collect();
        // A worker's first lanes run as scalar code, so they add nothing, but never subtract.
        assert!(rates.is_sorted(), "{processors} processors: {rates:?}");
        assert_eq!(pool.shape().0, processors / 4, "512 uploads keep all workers");
    }
}
