//! Whole matrices in small: load machines on loopback, an S3 server in memory.

use std::{path::Path, sync::Arc, time::Duration};

use tokio::net::TcpListener;

use super::{
    bucket, client, compare, conduct::Conductor, identity::Identity, make_runs, plan::Plan, report,
    result::Matrix,
};
use crate::bench::testing::{Fault, Store, store};

const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// A load machine that can die: it has a runtime of its own.
struct LoadMachine {
    address: String,
    runtime: Option<tokio::runtime::Runtime>,
}

impl LoadMachine {
    fn start(secret: &'static str) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = { runtime }.worker_threads(1).enable_all().build().expect("threads");
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
        listener.set_nonblocking(true).expect("it is a socket");
        let address = listener.local_addr().expect("address").to_string();
        let identity = Identity::new(secret).expect("long enough");
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).expect("a listener");
            client::listen(listener, &identity).await
        });
        Self { address, runtime: Some(runtime) }
    }

    fn die(&mut self) {
        self.runtime.take().expect("it lives").shutdown_background();
    }
}

impl Drop for LoadMachine {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(tokio::runtime::Runtime::shutdown_background);
    }
}

/// A plan of short runs for these machines; its secrets are files in `folder`.
fn plan(folder: &Path, endpoint: &str, machines: &[&LoadMachine], millis: u64) -> Plan {
    for (name, text) in [("access", "access"), ("secret", "secret"), ("shared", SECRET)] {
        std::fs::write(folder.join(name), text).expect("written");
    }
    let machines: Vec<&str> = machines.iter().map(|machine| machine.address.as_str()).collect();
    let text = format!(
        r#"
        title = "Tiny <b>matrix</b>"
        objects = {{ "1000B" = 12 }}
        concurrency = 2
        put_space = "1MiB"
        requests = 0
        [servers]
        plain = "{endpoint}"
        bucket = "bucket"
        access_key = "file:access"
        secret_key = "file:secret"
        [load]
        machines = "{}"
        secret = "file:shared"
        "#,
        machines.join(",")
    );
    let mut plan = Plan::parse(&text, folder).expect("sound");
    (plan.time, plan.warm_up) = (Duration::from_millis(millis), Duration::from_millis(100));
    plan
}

async fn conductor(plan: &Plan) -> anyhow::Result<Conductor<'_>> {
    Conductor::new(plan, "1".to_owned()).await
}

async fn run(plan: &Plan, out: &Path) -> Matrix {
    let mut conductor = conductor(plan).await.expect("all are there");
    conductor.open().await.expect("opened");
    make_runs(&mut conductor, out).await.expect("it runs");
    conductor.stop();
    conductor.clean().await.expect("clean");
    conductor.matrix
}

fn is_gone(store: &Store) -> bool {
    store.len() == 0 && !store.has_bucket.load(std::sync::atomic::Ordering::Relaxed)
}

/// Goal: two load machines measure all operations together, and leave nothing behind. Method: the five operations for a
/// fifth of a second each; the result, its file, the report and the server's store.
#[tokio::test]
async fn two_machines_make_a_matrix() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let ((store, endpoint), machines) = (store().await, [SECRET; 2].map(LoadMachine::start));
    let plan = plan(folder.path(), &endpoint, &[&machines[0], &machines[1]], 200);
    let out = folder.path().join("v1.2");
    let matrix = run(&plan, &out).await;
    assert!(is_gone(&store), "{} objects are left", store.len());
    assert_eq!((matrix.runs.len(), matrix.faulty().count()), (6, 0), "{}", report::page(&matrix));
    for run in &matrix.runs {
        let figures = run.good().expect("measured");
        let parts: Vec<u64> = figures.shares.iter().map(|share| share.objects).collect();
        assert!(parts.len() == 2 && parts.iter().all(|part| *part > 0), "{}: {parts:?}", run.cell);
        assert_eq!(parts.iter().sum::<u64>(), figures.objects);
        assert_eq!(figures.latency_micros.len(), figures.requests);
        assert!(figures.begin_spread_ms < 1_000.0 && figures.seconds <= 0.2);
    }
    let read = Matrix::read(&folder.path().join("v1.2.json")).expect("written after each run");
    assert_eq!(report::page(&read), report::page(&matrix));
    let page = std::fs::read_to_string(folder.path().join("v1.2.html")).expect("written");
    assert!(page.contains("Tiny &lt;b&gt;matrix") && !page.contains("<b>matrix"));
    let foreign = ["<script", "<link", "<img", "src=", "url(", "@import", "href="];
    assert!(foreign.iter().all(|word| !page.contains(word)), "the report is one file");
}

/// Goal: a run that is too short for its minimum of requests continues, and its rate counts the
/// longer time. Method: 1 ms for 200 requests.
#[tokio::test]
async fn a_run_continues_until_it_has_enough_requests() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let (_store, endpoint) = store().await;
    let mut plan = plan(folder.path(), &endpoint, &[], 1);
    plan.requests = 200;
    let matrix = run(&plan, &folder.path().join("m")).await;
    assert_eq!((matrix.runs.len(), matrix.faulty().count()), (6, 0));
    for run in &matrix.runs {
        let figures = run.good().expect("measured");
        assert!(figures.requests >= 200 && figures.seconds > 0.001, "{}", run.cell);
        assert!(figures.objects_per_second * figures.seconds > 190.0, "{}", run.cell);
    }
}

/// Goal: a cold GET reads no object twice, also after the checks of PUT. Method: it wants 200
/// requests, only 20 objects fit, and the server counts its GETs.
#[tokio::test]
async fn a_cold_get_is_the_first_read_of_each_object() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let (store, endpoint) = store().await;
    let mut plan = plan(folder.path(), &endpoint, &[], 100);
    plan.keep(&["put".to_owned(), "cold".to_owned()]).expect("two runs");
    plan.put_space = 20_000;
    plan.requests = 200;
    let matrix = run(&plan, &folder.path().join("m")).await;
    assert_eq!(matrix.runs[1].good().expect("measured").requests, 20);
    let reads = store.reads.lock().expect("lock");
    let counts = reads.iter().filter(|(key, _)| key.starts_with(bucket::PUT));
    assert_eq!(counts.map(|(_, count)| *count).collect::<Vec<_>>(), [1; 20]);
}

/// Goal: with `own_node`, a load machine uses only its own server. Method: the second of two
/// servers has no bucket, so that all requests of the second machine fail, and none of the first.
#[tokio::test]
async fn each_machine_uses_its_own_node() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let (_store, endpoint) = store().await;
    let (_empty, other) = store().await;
    let machines = [SECRET; 2].map(LoadMachine::start);
    let mut plan = plan(folder.path(), &endpoint, &[&machines[0], &machines[1]], 100);
    plan.keep(&["put".to_owned()]).expect("one run");
    plan.sides[0].servers.endpoints.push(other);
    plan.own_node = true;
    plan.requests = 2;
    let mut conductor = conductor(&plan).await.expect("both are there");
    conductor.open().await.expect("opened");
    conductor.run(0).await.expect("the first server is there");
    let shares = &conductor.matrix.runs[0].good().expect("measured").shares;
    assert!(shares[0].objects > 0 && shares[0].errors == 0);
    assert!(shares[1].objects == 0 && shares[1].errors > 0);
}

/// Goal: two results are compared, and nobody mixes or compares unlike ones unawares. Method: one result with itself, and
/// with one that had twice the concurrency.
#[tokio::test]
async fn results_are_compared() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let path = |name: &str| folder.path().join(name);
    let (_store, endpoint) = store().await;
    let mut plan = plan(folder.path(), &endpoint, &[], 100);
    plan.keep(&["stat".to_owned(), "list".to_owned()]).expect("two runs");
    let mut matrix = run(&plan, &path("a")).await;
    let one = Matrix::read(&path("a.json")).expect("written");
    matrix.concurrency *= 2;
    std::fs::write(path("b.json"), serde_json::to_string(&matrix).expect("JSON")).expect("written");
    assert!(one.clone().take_in(one.clone(), &[]).is_ok());
    let error = one.clone().take_in(matrix, &[]).expect_err("measured otherwise").to_string();
    assert!(error.contains("2 requests at a time") && error.contains("4 requests"), "{error}");
    for (other, is_alike) in [("a.json", true), ("b.json", false)] {
        compare::run(&path("a.json"), &path(other), Some(&path("ab")), false).expect("compared");
        let page = std::fs::read_to_string(path("ab.html")).expect("written");
        assert!(page.contains("B has 1.00 times the throughput of A (median of 2 runs"), "{page}");
        assert_eq!(page.contains("Not measured alike"), !is_alike);
    }
}

/// Goal: a load machine that dies costs its run, not the matrix. Method: one of two goes in the first run; the others are
/// made without it, and say so.
#[tokio::test]
async fn a_dead_machine_costs_one_run() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let ((store, endpoint), lasting) = (store().await, LoadMachine::start(SECRET));
    let mut dying = LoadMachine::start(SECRET);
    let mut plan = plan(folder.path(), &endpoint, &[&lasting, &dying], 2_000);
    plan.keep(&["cached".to_owned(), "stat".to_owned()]).expect("two runs");
    let killer = tokio::spawn({
        let store = Arc::clone(&store);
        async move {
            // All 12 objects and the marker: the first run is about to begin.
            while store.len() < 13 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            tokio::time::sleep(Duration::from_millis(1_000)).await;
            dying.die();
            dying.address.clone()
        }
    });
    let matrix = run(&plan, &folder.path().join("m")).await;
    let dead = killer.await.expect("no panic");
    let [first, second] = &matrix.runs[..] else { panic!("{} runs", matrix.runs.len()) };
    let failure = first.failure.as_deref().expect("it was not measured to its end");
    assert!(failure.contains(&dead) && first.figures.is_none(), "{failure}");
    assert!(second.failure.is_none() && second.absent[0].contains(&dead), "{:?}", second.absent);
    assert_eq!(second.good().expect("measured").shares.len(), 1);
    assert!(is_gone(&store) && report::page(&matrix).contains("1 of 2 runs succeeded"));
}

/// Goal: a load machine that dies while objects are written costs nothing but itself. Method: one of two goes before; the
/// other one writes all.
#[tokio::test]
async fn others_write_for_a_dead_machine() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let ((store, endpoint), lasting) = (store().await, LoadMachine::start(SECRET));
    let mut dying = LoadMachine::start(SECRET);
    let plan = plan(folder.path(), &endpoint, &[&dying, &lasting], 100);
    let mut conductor = conductor(&plan).await.expect("both are there");
    conductor.open().await.expect("opened");
    dying.die();
    conductor.prepare().await.expect("the server is there");
    assert_eq!(store.len(), 13, "all objects and the marker");
    conductor.run(0).await.expect("the server is there");
    assert!(
        conductor.matrix.runs[0].failure.is_none() && conductor.matrix.runs[0].absent.len() == 1
    );
}

/// Goal: missing and wrong objects are named, with what the server said, and the matrix goes on until no server is left.
/// Method: the objects to read change behind the servers' back; then every answer is 503. This process is the load
/// machine.
#[tokio::test]
async fn errors_are_named() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let (store, endpoint) = store().await;
    let mut plan = plan(folder.path(), &endpoint, &[], 300);
    plan.keep(&["cached".to_owned()]).expect("one run");
    let mut conductor = conductor(&plan).await.expect("this machine is there");
    conductor.open().await.expect("opened");
    conductor.prepare().await.expect("written");
    let is_read = |key: &String| key.starts_with(bucket::READ);
    let wrong = |(_, bytes): (&String, &mut bytes::Bytes)| *bytes = vec![0; 1_000].into();
    store.objects.lock().expect("lock").iter_mut().filter(|(key, _)| is_read(key)).for_each(wrong);
    conductor.run(0).await.expect("the server is there");
    store.objects.lock().expect("lock").retain(|key, _| !is_read(key));
    conductor.run(0).await.expect("the server is there");
    store.set(Fault::SlowDown);
    let error = format!("{:#}", conductor.run(0).await.expect_err("no server is left"));
    assert!(error.starts_with("ended before run 1 of 1") && error.contains("503"), "{error}");
    store.set(Fault::None);
    conductor.clean().await.expect("clean");
    assert!(is_gone(&store));

    let [wrong, missing] = &conductor.matrix.runs[..] else { panic!("two runs") };
    assert!(wrong.failure.as_deref().is_some_and(|why| why.ends_with("answers were wrong")));
    assert_eq!(missing.failure.as_deref(), Some("no request succeeded"));
    let figures = missing.figures.as_ref().expect("errors are figures, too");
    let (kinds, samples) = (&figures.error_kinds, &figures.error_samples);
    assert!(kinds["404 Not Found NoSuchKey"] > 0 && kinds.len() == 1, "{kinds:?}");
    // Each object has a sentence of its own; the first few are kept, each once.
    let different: std::collections::BTreeSet<&String> = samples.iter().collect();
    assert!(different.len() == 5 && samples.len() == 5, "{samples:?}");
    let reported = "404 Not Found NoSuchKey: There is no <b>read/";
    assert!(samples.iter().all(|sample| sample.starts_with(reported)), "{samples:?}");
    let page = report::page(&conductor.matrix);
    assert!(page.contains("x 404 Not Found NoSuchKey"));
    assert!(page.contains("NoSuchKey: There is no &lt;b&gt;read/") && !page.contains("<b>read/"));
}

/// Goal: servers cannot look fast by doing nothing. Method: one that keeps no object, and one that deletes none.
#[tokio::test]
async fn servers_must_do_what_they_say() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let (store, endpoint) = store().await;
    // On a busy machine, a run of 100 ms can end before its first response.
    let mut plan = plan(folder.path(), &endpoint, &[], 3_000);
    plan.keep(&["put".to_owned(), "delete".to_owned()]).expect("two runs");
    let mut conductor = conductor(&plan).await.expect("this machine is there");
    conductor.open().await.expect("opened");
    for fault in [Fault::Forgetful, Fault::Stubborn] {
        store.set(fault);
        conductor.run(0).await.expect("the server is there");
        conductor.run(1).await.expect("the server is there");
    }
    store.set(Fault::None);
    conductor.clean().await.expect("clean");
    let failures: Vec<&str> =
        conductor.matrix.runs.iter().map(|run| run.failure.as_deref().unwrap_or("")).collect();
    assert!(
        failures[0].contains("could not be read") && failures[0].contains("404"),
        "{failures:?}"
    );
    assert!(failures[2].is_empty() && failures[3].contains("still listed"), "{failures:?}");
}

/// Goal: whoever does not know the secret gets no load machine, and a busy one says so. Method: another secret; a second
/// coordinator.
#[tokio::test]
async fn machines_know_their_coordinator() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let other = LoadMachine::start("another secret, as long as the first one");
    let strange = plan(folder.path(), "http://h:1", &[&other], 100);
    let why = format!("{:#}", conductor(&strange).await.err().expect("another secret"));
    assert!(why.contains("does not know the secret") && why.contains(&other.address), "{why}");

    let machine = LoadMachine::start(SECRET);
    let plan = plan(folder.path(), "http://h:1", &[&machine], 100);
    let first = conductor(&plan).await.expect("free");
    let why = format!("{:#}", conductor(&plan).await.err().expect("busy"));
    assert!(why.contains("another coordinator has it"), "{why}");
    drop(first);
    assert!(conductor(&plan).await.is_ok(), "free again");
}

/// Goal: nothing is removed that a matrix did not make. Method: a bucket of others; one that a killed matrix left, with an
/// object of others in it.
#[tokio::test]
async fn what_others_made_stays() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let (store, endpoint) = store().await;
    let plan = plan(folder.path(), &endpoint, &[], 100);
    let servers = &plan.sides[0].servers;
    let put = |key: &str| store.objects.lock().expect("lock").insert(key.to_owned(), "x".into());
    store.has_bucket.store(true, std::sync::atomic::Ordering::Relaxed);
    let refused = bucket::open(servers, "1").await.expect_err("it is not ours").to_string();
    assert!(refused.contains("no matrix made it"), "{refused}");
    assert!(!bucket::remove(servers).await.expect("answered") && !is_gone(&store));

    store.has_bucket.store(false, std::sync::atomic::Ordering::Relaxed);
    assert!(bucket::open(servers, "1").await.expect("made"));
    bucket::check(servers, "1").await.expect("it is ours");
    assert!(bucket::check(servers, "2").await.is_err());
    assert!(!bucket::open(servers, "1").await.expect("the same objects by another way"));
    let refused = bucket::open(servers, "2").await.expect_err("it is of another").to_string();
    assert!(refused.contains("--clean"), "{refused}");
    put("read/1000B/0000000001");
    put("somebody's");
    let stays = bucket::remove(servers).await.expect_err("it is not empty").to_string();
    assert!(stays.contains("somebody's") && store.len() == 2, "{stays}");
    store.objects.lock().expect("lock").remove("somebody's");
    assert!(bucket::remove(servers).await.expect("removed") && is_gone(&store));
}
