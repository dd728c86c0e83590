//! Seeded widenings of random shapes that are 60 to 90 % full, while clients write until they are
//! refused (INV-SPACE-2). Some have a dying disk, a huge key or a cancel. Each must be refused
//! beforehand, or end with the space and the tolerance of its plan, and with all objects.
//!
//! `WIDENING_SEEDS=1..100` and `--ignored` run other seeds.

use std::{ops::Range, time::Duration};

use futures::{FutureExt, TryStreamExt, future::join_all};
use holdfast_placement::{Layout, PoolChange, PoolPlan, PoolSpace, PoolSpec, parse_volumes};
use holdfast_types::{
    ClusterId, NodeIndex,
    seam::{Random, SeededRandom},
    view::{ClusterView, PoolView},
};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{shared_disks::SharedDisks, versions::set_versioning, *};
use crate::LargeKeys;

/// A huge key with a dying disk, a refusal, a growing key in two sets, and two cancels.
const SEEDS: [u64; 5] = [9, 12, 16, 23, 33];

/// Objects are too large to be stored with the extra parity of tiny ones.
const OBJECT_BYTES: Range<u64> = 24_000..56_000;

/// The old pool has space for about 300 objects.
const POOL_BYTES: u64 = 12_000_000;

const HUGE_KEY: &str = "8-huge";
const CLIENTS: usize = 8;

/// A move, or the repairs after it, end within this many seconds.
const SECONDS_MAX: usize = 600;

/// What a seed has chosen.
#[derive(Debug)]
struct Scenario {
    /// The nodes, and the drives in each, before and after.
    shapes: [(u64, u64); 2],
    parity: Option<u8>,
    percent: u64,
    /// Whether a third of the data are the versions of one key.
    has_huge_key: bool,
    /// Whether clients add versions to that key during the widening.
    grows_huge_key: bool,
    dying_disk: Option<usize>,
    ending: Ending,
    /// Whether the command has `--force`, without which most random shapes are refused.
    is_forced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// Clients compete with the move.
    Finish,
    /// Clients take all that they can get during a pause, and the move goes on.
    FinishAfterPause,
    /// The same, but the move is then cancelled.
    Cancel,
}

/// A version that was acknowledged.
struct Stored {
    key: String,
    version: VersionId,
    bytes: Bytes,
}

struct Run {
    scenario: Scenario,
    random: SeededRandom,
    cluster: Cluster,
    /// The layout with the new pool, which has no weight yet.
    joined: Layout,
    disks: Arc<SharedDisks>,
    disk_bytes: u64,
    engines: Vec<Arc<Engine>>,
    stored: Mutex<Vec<Stored>>,
}

#[test]
#[ignore = "long"]
fn widening_is_refused_beforehand_or_ends_as_planned() {
    let seeds = std::env::var("WIDENING_SEEDS").map_or(SEEDS.to_vec(), |range| {
        let (first, last) = range.split_once("..").expect("the seeds are FIRST..LAST");
        (first.parse::<u64>().unwrap()..=last.parse().unwrap()).collect()
    });
    for seed in seeds {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async { Run::new(seed).run().boxed_local().await });
    }
}

fn draw(random: &SeededRandom, range: Range<u64>) -> u64 {
    range.start + random.next_u64() % (range.end - range.start)
}

impl Scenario {
    fn draw(random: &SeededRandom) -> Self {
        let draw = |range| draw(random, range);
        let nodes = draw(1..6);
        let drives = draw(1..7);
        let more = draw(1..3);
        let grown = if draw(0..2) == 0 { (nodes + more, drives) } else { (nodes, drives + more) };
        let has_huge_key = draw(0..2) == 0;
        Self {
            shapes: [(nodes, drives), grown],
            parity: (draw(0..2) == 0).then(|| draw(1..4) as u8),
            // A fuller pool with a huge key is nearly always refused.
            percent: draw(60..if has_huge_key { 80 } else { 91 }),
            has_huge_key,
            is_forced: draw(0..5) > 0,
            grows_huge_key: draw(0..3) == 0,
            dying_disk: (draw(0..3) == 0).then(|| draw(0..100) as usize),
            ending: [Ending::Finish, Ending::FinishAfterPause, Ending::Cancel][draw(0..3) as usize],
        }
    }

    /// The layouts before the widening and with its new pool. `None` if the shapes are invalid, too
    /// large for a quick test, or would not survive the dying disk.
    fn layouts(&self, random: &SeededRandom) -> Option<[Layout; 2]> {
        let [old, new] = self.shapes.map(volumes);
        let before = Layout::plan(ClusterId(1), &[old], "http://node1:9000", random).ok()?;
        let joined = before.with_widening(0, &new, self.parity, random).ok()?.with_joined(1);
        let survives = joined.pools.iter().all(|pool| pool.tolerance().write_drives > 0);
        let is_small = new.endpoints.len() <= 24;
        (is_small && (survives || self.dying_disk.is_none())).then_some([before, joined])
    }
}

fn volumes((nodes, drives): (u64, u64)) -> PoolSpec {
    let range = |count: u64| if count == 1 { "1".to_owned() } else { format!("{{1...{count}}}") };
    let argument = format!("http://node{}:9000/mnt/d{}", range(nodes), range(drives));
    parse_volumes(&[argument]).unwrap().remove(0)
}

impl Run {
    fn new(seed: u64) -> Self {
        let random = SeededRandom::new(seed);
        let (scenario, [before, joined]) = loop {
            let scenario = Scenario::draw(&random);
            if let Some(layouts) = scenario.layouts(&random) {
                break (scenario, layouts);
            }
        };
        println!("seed {seed}: {scenario:?}");
        let disk_bytes = POOL_BYTES / before.pools[0].usable_bytes(|_| Some(1)).unwrap();
        let cluster = Cluster { layout: Arc::new(before), ..Cluster::of_layout(&joined) };
        let disks = SharedDisks::start(&cluster, &joined, disk_bytes);
        let stored = Mutex::default();
        Self { scenario, random, cluster, joined, disks, disk_bytes, engines: Vec::new(), stored }
    }

    async fn run(mut self) {
        self.start_nodes();
        self.fill().await;
        match self.widen().await {
            Ok(()) => self.end_widening().await,
            Err(why) => {
                println!("  refused: {why}");
                assert_eq!(self.admin().read_layout().await.unwrap().pools.len(), 1);
            }
        }
        self.read_all(self.admin()).await;
    }

    async fn end_widening(&self) {
        let pool = usize::from(self.scenario.ending != Ending::Cancel);
        let repaired = async {
            if let Some(disk) = self.scenario.dying_disk {
                sleep(Duration::from_secs(draw(&self.random, 1..30))).await;
                self.disks.kill(disk);
                sleep(Duration::from_secs(draw(&self.random, 10..120))).await;
                self.disks.replace(disk, self.admin()).await;
            }
        };
        let moved = async {
            if self.scenario.ending != Ending::Finish {
                self.fill_during_pause().await;
            }
            let clients = async {
                loop {
                    self.write_until_refused().await;
                    sleep(Duration::from_secs(2)).await;
                }
            };
            let is_moved = async || self.admin().moves.status().await.unwrap().is_done();
            tokio::select! {
                () = clients => {}
                () = self.wait_until("the move ends", is_moved) => {}
            }
        };
        tokio::join!(repaired.boxed_local(), moved.boxed_local());
        self.retire(1 - pool).await;
        self.check_pool(pool).await;
    }

    fn admin(&self) -> &Engine {
        &self.engines[0]
    }

    fn start_nodes(&mut self) {
        for node in self.engines.len()..self.cluster.layout.nodes.len() {
            let knobs = Knobs { window_registers: 30, ..Knobs::default() };
            let local = Some(NodeIndex(node as u16));
            self.engines.push(self.cluster.engine(local, self.random.next_u64(), knobs));
        }
    }

    async fn view(&self) -> ClusterView {
        self.admin().overview.cluster().await
    }

    async fn fill(&self) {
        self.admin().store.buckets.create("b", "").await.unwrap();
        set_versioning(self.admin(), "Enabled").await.unwrap();
        while self.view().await.capacity().percent() < self.scenario.percent {
            for at in 0..3 {
                self.put(self.admin(), self.scenario.has_huge_key && at == 0).await.unwrap();
            }
        }
        sleep(Duration::from_secs(3)).await;
    }

    async fn put(&self, engine: &Engine, is_huge_key: bool) -> Result<u64, StoreError> {
        let number = self.random.next_u64();
        let key = if is_huge_key { HUGE_KEY.to_owned() } else { format!("{number:016x}") };
        let size = draw(&self.random, OBJECT_BYTES);
        let bytes = pattern(number, size as usize);
        let version = put_object(engine, &key, bytes.clone(), None).await?.version;
        self.stored.lock().push(Stored { key, version, bytes });
        Ok(size)
    }

    /// Returns the bytes that were written.
    async fn write_until_refused(&self) -> u64 {
        let client = |number: usize| async move {
            let engine = &self.engines[number % self.engines.len()];
            let mut written = 0;
            loop {
                match self.put(engine, self.scenario.grows_huge_key && number < CLIENTS / 2).await {
                    Ok(bytes) => written += bytes,
                    Err(StoreError::Full { .. } | StoreError::Overloaded { .. }) => return written,
                    Err(error) => panic!("{error}"),
                }
                sleep(Duration::from_millis(50)).await;
            }
        };
        join_all((0..CLIENTS).map(client)).await.iter().sum()
    }

    /// The checks and the steps of `pool widen`.
    async fn widen(&mut self) -> Result<(), String> {
        let view = self.view().await;
        let old = PoolSpace {
            usable_bytes: view.pools[0].usable_bytes,
            used_bytes: view.pools[0].stored_bytes(),
            ..PoolSpace::default()
        };
        let spaces = [old, PoolSpace { usable_bytes: self.planned_bytes(1), ..Default::default() }];
        let plan = PoolChange::TakeOver(1).plan(&self.joined, &spaces).unwrap();
        let Scenario { is_forced, ending, .. } = self.scenario;
        plan.check(&self.joined, &spaces, is_forced).map_err(|error| error.to_string())?;
        let keys = LargeKeys(self.admin().moves.clone());
        let gives_up_cancel = is_forced && ending != Ending::Cancel;
        let check = keys.check_widening(&self.joined, &spaces, &plan, gives_up_cancel).await;
        keys.reserve(&check.map_err(|error| error.to_string())?).await.unwrap();
        self.admin().moves.set_rate(POOL_BYTES / 40).await.unwrap();
        let change = |layout: &Layout| {
            let mut next = self.joined.clone();
            next.generation = layout.generation + 1;
            Ok(next)
        };
        self.cluster.layout = Arc::new(self.admin().change_layout(&change).await.unwrap());
        self.start_nodes();
        self.store_goal(&plan).await;
        Ok(())
    }

    fn planned_bytes(&self, pool: usize) -> u64 {
        self.joined.pools[pool].usable_bytes(|_| Some(self.disk_bytes)).unwrap()
    }

    async fn store_goal(&self, plan: &PoolPlan) {
        self.change_layout(|layout| layout.with_goal(plan.map.clone()).unwrap()).await;
    }

    async fn change_layout(&self, change: impl Fn(&Layout) -> Layout + Send + Sync) {
        self.admin().change_layout(&|layout: &Layout| Ok(change(layout))).await.unwrap();
        for engine in &self.engines {
            engine.read_layout().await.unwrap();
        }
    }

    /// Clients get about the free space that the status shows.
    async fn fill_during_pause(&self) {
        sleep(Duration::from_secs(draw(&self.random, 2..30))).await;
        self.admin().moves.set_paused(true).await.unwrap();
        sleep(Duration::from_secs(10)).await;
        let moved = self.admin().moves.status().await.unwrap().bytes_moved;
        let promised = self.view().await.capacity().usable_free_bytes;
        let written = self.write_until_refused().await;
        println!("  {moved} bytes have moved, {promised} were free, and {written} were written");
        // A growing key and a dying disk use up more than the bytes that are written.
        if !self.scenario.grows_huge_key && self.scenario.dying_disk.is_none() {
            let slack = POOL_BYTES / 25 * self.joined.pools[1].sets.len() as u64;
            assert!(written.abs_diff(promised) < slack);
        }
        if self.scenario.ending == Ending::Cancel {
            let view = self.view().await;
            let stored: u64 = view.pools.iter().map(PoolView::stored_bytes).sum();
            let space = |pool: &PoolView| PoolSpace {
                usable_bytes: stored + pool.usable_free_bytes,
                used_bytes: pool.stored_bytes(),
                ..PoolSpace::default()
            };
            let spaces: Vec<_> = view.pools.iter().map(space).collect();
            let layout = self.admin().read_layout().await.unwrap();
            let plan = PoolChange::TakeOver(0).plan(&layout, &spaces).unwrap();
            plan.check(&layout, &spaces, false).unwrap();
            self.store_goal(&plan).await;
        }
        self.admin().moves.set_paused(false).await.unwrap();
    }

    async fn wait_until(&self, what: &str, is_reached: impl AsyncFn() -> bool) {
        for _ in 0..SECONDS_MAX / 2 {
            if is_reached().await {
                return;
            }
            sleep(Duration::from_secs(2)).await;
        }
        let view = self.view().await;
        let status = self.admin().moves.status().await;
        panic!("timeout until {what}: {status:?}\n{:?}\n{:?}", view.pools, view.sets);
    }

    async fn retire(&self, pool: usize) {
        let moves = &self.admin().moves;
        let registry = self.joined.pools[1 - pool].sets[0].index;
        let is_empty = async || {
            moves.move_registry(registry).await.is_ok()
                && moves.prove_empty(pool).await.is_ok_and(|proof| proof.left == 0)
        };
        self.wait_until("the pool is empty", is_empty).await;
        self.change_layout(|layout| layout.with_emptied(pool).unwrap()).await;
        self.disks.release(&self.joined, pool);
    }

    /// The pool that remains has its planned size, and survives the planned failures.
    async fn check_pool(&self, pool: usize) {
        let is_repaired = async || {
            let view = self.view().await;
            view.sets.iter().all(|set| set.drives_rebuilding == 0 && set.space.reencode_bytes == 0)
        };
        self.wait_until("the repairs end", is_repaired).await;
        sleep(Duration::from_secs(10)).await;
        let view = self.view().await;
        let of_set = |index| view.capacity_of(|set| set.set == index).usable_bytes;
        let usable: u64 = view.sets.iter().map(|set| of_set(set.set)).sum();
        assert_eq!(usable, self.planned_bytes(pool));
        assert_eq!(view.capacity().usable_reserved_bytes, 0);
        let tolerance = self.joined.pools[pool].tolerance();
        assert_eq!(view.pools[0].tolerance, tolerance);
        println!("  pool {pool} remains, {} % full; it {tolerance}", view.capacity().percent());

        let layout = self.admin().read_layout().await.unwrap();
        let set_down = |is_down| {
            for set in layout.remaining_sets(pool) {
                let mut slots = set.drives.clone();
                // Whole nodes fail first.
                slots.sort_by_key(|slot| slot.node);
                for slot in &slots[..usize::from(tolerance.parity)] {
                    self.cluster.nodes[slot.node.get()].set_down(slot.drive, is_down);
                }
            }
        };
        set_down(true);
        self.read_all(self.engines.last().unwrap()).await;
        set_down(false);
    }

    async fn read_all(&self, engine: &Engine) {
        let count = self.stored.lock().len();
        for at in 0..count {
            let (key, version, expected) = {
                let Stored { key, version, bytes } = &self.stored.lock()[at];
                (Bytes::from(key.clone()), Some(*version), bytes.clone())
            };
            let get = GetObject { bucket: "b".to_owned(), key, version, ..GetObject::default() };
            let read = engine.store.get_object(get).await.unwrap();
            let chunks: Vec<Bytes> = read.body.try_collect().await.unwrap();
            assert!(chunks.concat() == expected, "object {at} differs");
        }
    }
}
