//! The bench against a small S3 server in memory, which checks every signature and can misbehave.

use clap::Parser as _;

use super::{
    Args, measure,
    testing::{Fault, STALL, store},
};

#[derive(clap::Parser)]
struct Cli {
    #[command(flatten)]
    args: Args,
}

fn args(endpoint: &str, rest: &str) -> Args {
    let fixed =
        ["bench", "--endpoint", endpoint, "--access-key", "access", "--secret-key", "secret"];
    let fixed = fixed.into_iter().chain(["--bucket", "bucket", "--concurrency", "3"]);
    Cli::parse_from(fixed.chain(rest.split_ascii_whitespace())).args
}

/// Goal: each operation does its work once over all objects, with every request signed as the server
/// sees it. Method: all operations in turn; the counts of the report and of the server.
#[tokio::test]
async fn every_operation_goes_over_all_objects() {
    let (store, endpoint) = store().await;
    let run = async |rest: &str| measure(&args(&endpoint, rest)).await.expect(rest);
    let put = run("put --objects 20 --size 1000").await;
    assert_eq!((put.operations, put.errors, store.len()), (20, 0, 20), "{put}");
    let signed = run("put --objects 20 --size 1000 --sign-payload").await;
    assert!(signed.is_good() && store.len() == 20, "{signed}");
    let get = run("get --objects 30 --size 1000").await;
    assert_eq!((get.operations, get.errors, store.len()), (30, 0, 30), "missing ones are written");
    let stat = run("stat --objects 10 --size 1000").await;
    assert_eq!((stat.objects, stat.operations, stat.errors), (30, 30, 0));
    let list = run("list --objects 10 --size 1000").await;
    assert_eq!((list.operations, list.objects_done, list.errors), (15, 90, 0), "{list}");
    let delete = run("delete --objects 30 --size 1000 --batch 8").await;
    assert_eq!((delete.operations, delete.objects_done, store.len()), (4, 30, 0), "{delete}");
    let single = run("delete --objects 3 --size 1000 --batch 1").await;
    assert_eq!((single.operations, single.errors, store.len()), (3, 0, 0), "{single}");
    assert!(get.latency_ms.p50 > 0.0 && get.latency_ms.max >= get.latency_ms.p999);
}

/// Goal: a run for a duration takes that long and goes on beyond the number of objects. Method: a
/// second of GETs of two objects, one endpoint given twice.
#[tokio::test]
async fn a_duration_is_kept() {
    let (_store, endpoint) = store().await;
    let both = format!("{endpoint},{endpoint}");
    let rest = "get --objects 2 --size 100KiB --duration 1s";
    let report = measure(&args(&both, rest)).await.expect("it runs");
    assert!(report.is_good() && report.operations > 2, "{report}");
    assert!((1.0..30.0).contains(&report.seconds), "{report}");
}

/// Goal: in an open loop a server that stalls shows in every request that was due meanwhile (coordinated
/// omission), and not in the time from sending. Method: one worker, one slow answer of 300 ms among
/// requests due every 10 ms.
#[tokio::test]
async fn a_stall_counts_for_all_that_were_due() {
    let (store, endpoint) = store().await;
    store.set(Fault::Stall);
    let mut args = args(&endpoint, "stat --objects 100 --size 10 --rate 100");
    args.concurrency = 1;
    let report = measure(&args).await.expect("it runs");
    let (latency, service) =
        (&report.latency_ms, report.service_ms.as_ref().expect("an open loop"));
    let stall_ms = STALL.as_secs_f64() * 1e3;
    assert_eq!(report.operations, 100, "{report}");
    // A fifth of all were due in the first two thirds of the stall. A busy machine only adds to that.
    assert!(service.max >= 0.9 * stall_ms && latency.p90 >= stall_ms / 3.0, "{report}");
    assert!(service.p90 < latency.p90, "{report}");
}

/// Goal: a server slower than the rate cannot look good: what was due and never sent is counted. Method: one
/// worker and answers of 50 ms for requests due every 10 ms; runs that send all there is; one without a rate.
#[tokio::test]
async fn what_was_due_and_never_sent_is_counted() {
    let (store, endpoint) = store().await;
    let run = async |rest: &str| {
        let mut args = args(&endpoint, rest);
        args.concurrency = 1;
        measure(&args).await.expect(rest)
    };
    store.set(Fault::Slow);
    let late = run("stat --objects 5 --size 10 --rate 100 --duration 1s").await;
    let unsent = late.unsent.expect("an open loop");
    // One worker gets 20 answers of 50 ms in a second at most.
    assert!(unsent >= 80 && late.errors == 0, "{late}");
    assert_eq!((late.due, late.operations + unsent), (Some(100), 100), "{late}");
    assert!(late.to_string().contains(&format!("{unsent} of 100 requests due")), "{late}");
    assert_eq!(serde_json::to_value(&late).expect("JSON")["unsent"], unsent);

    store.set(Fault::None);
    let all = run("stat --objects 5 --size 10 --rate 100").await;
    assert_eq!((all.due, all.unsent), (Some(5), Some(0)), "{all}");
    let gone = run("delete --objects 5 --size 10 --batch 1 --rate 100 --duration 10s").await;
    assert_eq!((gone.due, gone.unsent), (Some(5), Some(0)), "{gone}");
    let closed = run("stat --objects 5 --size 10").await;
    assert!(closed.due.is_none() && !closed.to_string().contains("unsent"), "{closed}");
}

/// Goal: a mixed run does everything in its shares and tells each apart; the servers are followed over
/// time. Method: this process stands in for the server.
#[tokio::test]
async fn a_mixed_run_tells_its_operations_apart() {
    let (_store, endpoint) = store().await;
    let pid = std::process::id();
    let rest = format!(
        "mixed --objects 500 --size 100 --rate 500 --mix get=60,put=30,stat=10 --pids {pid} \
         --interval 100ms"
    );
    let report = measure(&args(&endpoint, &rest)).await.expect("it runs");
    assert!(report.is_good(), "{report}");
    let share = |operation| {
        let kind = report.kinds.iter().find(|kind| kind.operation == operation).expect("done");
        kind.operations as f64 / report.operations as f64
    };
    use super::mix::Operation::{Get, Put, Stat};
    assert!((share(Get) - 0.6).abs() < 0.1 && (share(Put) - 0.3).abs() < 0.1, "{report}");
    assert!(share(Stat) > 0.02 && report.mix.as_deref() == Some("get=60,put=30,stat=10"));
    let points = 1.0..=(report.seconds * 10.0 + 1.0);
    assert!(points.contains(&(report.timeline.len() as f64)), "{:?}", report.timeline);
    let objects: u64 = report.timeline.iter().map(|point| point.objects).sum();
    assert!(objects > 0 && objects <= report.objects_done);
    assert!(report.timeline.iter().all(|point| point.server_mib > 1.0));
    assert!(report.to_string().contains("p99.99"), "{report}");
}

/// Goal: nothing wrong goes unseen. Method: a flipped byte, a body cut short, a key left out of a
/// list, 503; each is counted, as a wrong answer where it is one.
#[tokio::test]
async fn wrong_answers_are_counted() {
    let (store, endpoint) = store().await;
    let run = async |rest: &str| measure(&args(&endpoint, rest)).await.expect(rest);
    assert!(run("put --objects 10 --size 500KiB").await.is_good());
    store.set(Fault::FlippedByte);
    let get = run("get --objects 10 --size 500KiB").await;
    assert_eq!((get.errors, get.corrupt, get.operations), (10, 10, 0), "{get}");
    assert!(!get.is_good() && get.to_string().contains("differs"), "{get}");
    store.set(Fault::ShortBody);
    let get = run("get --objects 10 --size 500KiB").await;
    assert_eq!((get.errors, get.corrupt), (10, 10), "{get}");
    let stat = run("stat --objects 10 --size 500KiB").await;
    assert_eq!((stat.errors, stat.corrupt), (10, 10), "{stat}");
    store.set(Fault::SlowDown);
    let error = measure(&args(&endpoint, "get --objects 10")).await.expect_err("cannot prepare");
    assert!(format!("{error:#}").contains("503 Service Unavailable SlowDown"), "{error:#}");
    store.set(Fault::None);
    assert!(run("list --objects 10 --size 500KiB").await.is_good());
}

/// Goal: a list that loses a key is seen. Method: the preparation lists an empty bucket, and so loses none that it
/// would write again.
#[tokio::test]
async fn a_lost_key_is_seen() {
    let (store, endpoint) = store().await;
    store.set(Fault::LostKey);
    let report = measure(&args(&endpoint, "list --objects 10 --size 10")).await.expect("it runs");
    assert!(report.corrupt > 0 && report.to_string().contains("expected 1/10B/0000000003"));
}
