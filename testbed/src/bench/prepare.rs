//! Before a run: the bucket, and the objects that the run expects.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use super::{
    client::{Client, OpError, PAGE_KEYS_MAX, Target, clients},
    load::{Load, Objects, Progress},
    mix::Operation,
};

/// How often an object is tried before the preparation gives up, after pauses of 3 s together.
const ATTEMPTS: u32 = 6;

/// Before the second attempt; each further pause is twice as long.
const PAUSE: Duration = Duration::from_millis(100);

/// No further attempt begins later than that: each at a server that hangs takes a minute.
const RETRY_WITHIN: Duration = Duration::from_secs(90);

/// Creates the bucket with SSE-S3 as its default. It is set through every node, so that none
/// answers its first write with "retry".
pub(super) async fn encrypt(targets: &[Target]) -> Result<(), OpError> {
    Client::new(targets[0].clone()).create_bucket().await?;
    for target in targets {
        Client::new(target.clone()).encrypt_bucket().await?;
    }
    Ok(())
}

/// Makes the bucket and, for everything but PUT, the objects that are not there yet. Gives how many
/// objects there are under the prefix, and an error when that fails.
pub async fn prepare(load: &Load, targets: &[Target]) -> Result<u64, OpError> {
    let mut client = Client::new(targets[0].clone());
    client.create_bucket().await?;
    let objects = &load.objects;
    if load.operation == Operation::Put {
        return Ok(objects.count);
    }
    let mut there = std::collections::BTreeSet::new();
    let mut token = None;
    loop {
        let page = client.list(&objects.prefix, token.as_deref(), PAGE_KEYS_MAX).await?;
        there.extend(page.keys.iter().filter_map(|key| objects.number(key)));
        token = page.next;
        if token.is_none() {
            break;
        }
    }
    let last = there.last().map_or(0, |number| number + 1).max(objects.count);
    let missing: Vec<u64> = (0..last).filter(|number| !there.contains(number)).collect();
    fill(load, targets, missing, &Arc::default()).await?;
    Ok(last)
}

/// Writes the objects with these numbers.
pub async fn fill(
    load: &Load,
    targets: &[Target],
    missing: Vec<u64>,
    progress: &Arc<Progress>,
) -> Result<(), OpError> {
    let missing = Arc::new(std::sync::Mutex::new(missing));
    let mut workers = tokio::task::JoinSet::new();
    for mut client in clients(targets, load.concurrency) {
        let (missing, objects) = (Arc::clone(&missing), load.objects.clone());
        let (progress, targets) = (Arc::clone(progress), targets.to_vec());
        workers.spawn(async move {
            while let Some(number) = take(&missing) {
                let key = objects.key(number);
                put(&mut client, &targets, &key, &objects).await?;
                progress.done.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
    }
    while let Some(done) = workers.join_next().await {
        done.expect("workers do not panic")?;
    }
    Ok(())
}

/// Writes an object, and tries again when a server is busy or gone: this is not measured yet. Another server may do what
/// one does not.
async fn put(
    client: &mut Client,
    targets: &[Target],
    key: &str,
    objects: &Objects,
) -> Result<(), OpError> {
    let (begin, mut attempt) = (Instant::now(), 1);
    loop {
        let done = client.put(key, objects.content.of(key, objects.size)).await;
        let is_refused =
            matches!(&done, Err(OpError::Status { status, .. }) if status.is_client_error());
        if done.is_ok() || is_refused || attempt == ATTEMPTS || begin.elapsed() > RETRY_WITHIN {
            return done;
        }
        tokio::time::sleep(PAUSE * (1 << (attempt - 1))).await;
        *client = Client::new(targets[attempt as usize % targets.len()].clone());
        attempt += 1;
    }
}

/// Takes one number off the list.
fn take(numbers: &std::sync::Mutex<Vec<u64>>) -> Option<u64> {
    numbers.lock().expect("no worker panics while it holds the lock").pop()
}
