//! The runners of several nodes, in virtual time, with a worker whose behaviour the tests set.

use std::{sync::Arc, time::Duration};

use holdfast_jobs::{PeerWorkers, Worker, WorkerError, WorkerPeers, WorkerRunner, WorkerScope};
use holdfast_macros::dyn_async;
use holdfast_types::seam::ManualClock;
use parking_lot::Mutex;

const NAME: &str = "probe";
const NODES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behaviour {
    Works,
    Fails,
    Panics,
    Hangs,
    Busy,
    Blocked,
    Offline,
    Silent,
    OlderRelease,
}

struct TestCluster {
    clock: ManualClock,
    runners: [Arc<WorkerRunner>; NODES],
    behaviours: Mutex<[Behaviour; NODES]>,
    rounds: Mutex<[u32; NODES]>,
}

struct TestNode(Arc<TestCluster>, usize);

#[dyn_async]
impl Worker for TestNode {
    fn name(&self) -> &'static str {
        NAME
    }

    fn scope(&self) -> WorkerScope {
        WorkerScope::OneNode
    }

    fn pause(&self) -> Duration {
        Duration::from_secs(1)
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        self.0.rounds.lock()[self.1] += 1;
        while self.0.behaviour(self.1) == Behaviour::Busy {
            tokio::time::sleep(Duration::from_secs(20)).await;
        }
        if self.0.behaviour(self.1) == Behaviour::Hangs {
            tokio::time::sleep(Duration::from_secs(100)).await;
        }
        match self.0.behaviour(self.1) {
            Behaviour::Fails => Err(WorkerError::Failed("no route".to_owned())),
            Behaviour::Blocked => Err(WorkerError::Blocked("run a command".to_owned())),
            Behaviour::Panics => panic!("planted on node {}", self.1),
            _ => Ok(()),
        }
    }
}

#[dyn_async]
impl WorkerPeers for TestNode {
    fn connected(&self) -> Vec<String> {
        let online = (0..NODES).filter(|node| self.0.behaviour(*node) != Behaviour::Offline);
        online.filter(|node| *node != self.1).map(|node| node.to_string()).collect()
    }

    fn predecessors(&self) -> Option<Vec<String>> {
        Some((0..self.1).map(|node| node.to_string()).collect())
    }

    async fn report(&self, node: &str) -> PeerWorkers {
        let node: usize = node.parse().unwrap();
        match self.0.behaviour(node) {
            Behaviour::Silent => std::future::pending().await,
            Behaviour::OlderRelease => PeerWorkers::Unsupported,
            _ => PeerWorkers::Listed(self.0.runners[node].views()),
        }
    }
}

impl TestCluster {
    fn start(behaviours: [Behaviour; NODES]) -> Arc<Self> {
        let clock = ManualClock::at(0);
        let runners =
            behaviours.map(|_| WorkerRunner::new(Arc::new(clock.clone()), Box::new(|| ())));
        let behaviours = Mutex::new(behaviours);
        let cluster = Arc::new(Self { clock, runners, behaviours, rounds: Mutex::default() });
        for (node, runner) in cluster.runners.iter().enumerate() {
            runner.join_cluster(Arc::new(TestNode(cluster.clone(), node)));
            runner.start(TestNode(cluster.clone(), node));
        }
        cluster
    }

    fn behaviour(&self, node: usize) -> Behaviour {
        self.behaviours.lock()[node]
    }

    /// Lets time pass, and returns which nodes ran a round in it.
    async fn run(&self, seconds: u64) -> [bool; NODES] {
        *self.rounds.lock() = [0; NODES];
        for _ in 0..seconds * 10 {
            self.clock.advance_micros(100_000);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.rounds.lock().map(|rounds| rounds > 0)
    }
}

use Behaviour::{Blocked, Busy, Fails, Hangs, Offline, OlderRelease, Panics, Silent, Works};

#[tokio::test(start_paused = true)]
async fn the_next_node_takes_over_and_hands_back() {
    for first in [Fails, Panics, Offline, Silent] {
        let cluster = TestCluster::start([first, Works, Works]);
        assert_eq!(cluster.run(12).await, [true, true, false], "{first:?}");
        assert!(cluster.runners[0].works_elsewhere(NAME).await);
        cluster.behaviours.lock()[0] = Works;
        cluster.run(7).await;
        assert_eq!(cluster.run(10).await, [true, false, false], "{first:?}");
        assert!(!cluster.runners[0].works_elsewhere(NAME).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_round_that_hangs_is_reported_and_replaced_until_it_ends() {
    let cluster = TestCluster::start([Hangs, Works, Works]);
    assert_eq!(cluster.run(55).await, [true, false, false]);
    assert_eq!(cluster.run(10).await, [false, true, false]);
    assert!(cluster.runners[0].current_error(NAME).unwrap().contains("no progress"));
    cluster.behaviours.lock()[0] = Works;
    cluster.run(45).await;
    assert_eq!(cluster.run(10).await, [true, false, false]);
    assert_eq!(cluster.runners[0].current_error(NAME), None);
}

#[tokio::test(start_paused = true)]
async fn a_long_round_is_no_failure_and_only_one_node_joins_it() {
    let cluster = TestCluster::start([Busy; NODES]);
    assert_eq!(cluster.run(590).await, [true, false, false]);
    assert_eq!(cluster.run(900).await, [false, true, false]);
    assert_eq!(cluster.runners[0].current_error(NAME), None);
}

#[tokio::test(start_paused = true)]
async fn failover_waits_for_each_failing_node() {
    let cluster = TestCluster::start([Fails, Fails, Works]);
    assert_eq!(cluster.run(4).await, [true, false, false]);
    assert_eq!(cluster.run(5).await, [true, true, false]);
    assert_eq!(cluster.run(8).await, [true, true, true]);
}

#[tokio::test(start_paused = true)]
async fn no_node_takes_over_from_a_working_blocked_or_older_one() {
    for first in [Works, Blocked, OlderRelease] {
        let cluster = TestCluster::start([first, Works, Works]);
        assert_eq!(cluster.run(60).await, [true, false, false], "{first:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_is_recorded_and_the_worker_runs_until_it_is_stopped() {
    let cluster = TestCluster::start([Panics, Works, Works]);
    let runner = &cluster.runners[0];
    cluster.run(1).await;
    assert!(runner.current_error(NAME).unwrap().contains("planted on node 0"));
    cluster.behaviours.lock()[0] = Works;
    cluster.run(3).await;
    let view = runner.views().remove(0);
    assert!(view.is_working() && view.panics == 1 && view.last_error.contains("planted"));
    runner.stop();
    assert!(!cluster.run(5).await[0]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_several_tasks_has_the_worst_state_of_them() {
    let clock = ManualClock::at(0);
    let runner = WorkerRunner::new(Arc::new(clock.clone()), Box::new(|| ()));
    let [first, second] = [(); 2].map(|()| runner.add_task(NAME));
    let failure = WorkerError::Failed("bad record".to_owned());
    assert!(first.run(Box::pin(async { Err(failure) })).await.is_err());
    clock.advance_micros(7_000_000);
    let waiting = WorkerError::Waiting("a drive is offline".to_owned());
    assert!(second.run(Box::pin(async { Err(waiting) })).await.is_err());
    let [view] = &runner.views()[..] else { panic!("one worker is listed") };
    assert_eq!((view.failing_seconds, view.failures), (Some(7), 1));
    assert_eq!(runner.current_obstacle(NAME).unwrap(), "bad record");

    drop(first);
    assert_eq!(runner.current_error(NAME), None, "a wait is not a failure");
    assert_eq!(runner.current_obstacle(NAME).unwrap(), "a drive is offline");
    assert_eq!(runner.views()[0].failures, 1, "the count outlasts its task");

    let panicked = second.run(Box::pin(async { panic!("planted") })).await;
    assert!(matches!(panicked, Err(WorkerError::Panicked(_))));
    assert!(runner.catch_panic(NAME, async { panic!("in an item") }).await.is_err());
    second.run(Box::pin(async { Ok(()) })).await.unwrap();
    let view = runner.views().remove(0);
    assert!(view.is_working() && view.panics == 2, "{view:?}");
    assert_eq!(runner.current_obstacle(NAME), None);
}

#[tokio::test(start_paused = true)]
async fn waits_stalls_and_silent_rounds_are_timed_until_the_work_moves() {
    let clock = ManualClock::at(0);
    let runner = WorkerRunner::new(Arc::new(clock.clone()), Box::new(|| ()));
    let task = runner.add_task(NAME);
    let waited = || runner.views()[0].waiting_seconds;
    for _ in 0..3 {
        let waiting = WorkerError::Waiting("a drive is offline".to_owned());
        assert!(task.run(Box::pin(async { Err(waiting) })).await.is_err());
        clock.advance_micros(100_000_000);
    }
    assert_eq!(waited(), Some(300));
    assert_eq!(runner.views()[0].waiting_for, "a drive is offline");

    task.report_stall(Some("nothing heals"));
    clock.advance_micros(7_000_000);
    task.run(Box::pin(async { Ok(()) })).await.unwrap();
    task.report_stall(Some("nothing heals"));
    assert_eq!(waited(), Some(7), "a round without an error does not end a stall");
    task.report_stall(None);
    assert_eq!(waited(), None);

    let silent_round = async {
        clock.advance_micros(400_000_000);
        assert_eq!(waited(), Some(400));
        tokio::task::yield_now().await;
        assert_eq!(waited(), None);
        Ok(())
    };
    task.run(Box::pin(silent_round)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_long_round_after_a_failure_counts_as_failing_only_if_it_fails_too() {
    let clock = ManualClock::at(0);
    let runner = WorkerRunner::new(Arc::new(clock.clone()), Box::new(|| ()));
    let task = runner.add_task(NAME);
    let failure = || Err(WorkerError::Failed("bad record".to_owned()));
    assert!(task.run(Box::pin(async { failure() })).await.is_err());
    let long_round = async {
        assert_eq!(runner.views()[0].failing_seconds, Some(0));
        clock.advance_micros(3_600_000_000);
        let seconds = runner.views()[0].failing_seconds;
        assert_eq!(seconds, None);
        failure()
    };
    assert!(matches!(task.run(Box::pin(long_round)).await, Err(WorkerError::Failed(_))));
    assert_eq!(runner.views()[0].failing_seconds, Some(3_600));
}
