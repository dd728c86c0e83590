//! An upload to a bucket with versions, among PUTs of the same key (INV-VERSION-6).
//!
//! Properties: in the end, the upload has made one version if it is completed, and none otherwise.
//! That version has the shards of its parts, and is the one that every completion was told of.

use std::{cell::RefCell, collections::BTreeSet, rc::Rc};

use holdfast_register::{
    Destination, Target,
    upload::{UploadPhase, status::SETTLE_AFTER_MICROS},
};
use holdfast_types::VersionId;

use super::{
    super::rng::Rng,
    ops::{Draft, Fail, is_put},
    sim::Sim,
    uploads::{OBJECT, UploadClient},
};

/// The versions that completions were told of.
type Acknowledged = Rc<RefCell<BTreeSet<VersionId>>>;

/// What a client does.
#[derive(Clone, Copy, Debug)]
enum Plan {
    Complete,
    Abort,
    Put,
    Get,
    Settle,
    Sweep,
}

async fn client(of: UploadClient, acknowledged: Acknowledged, plans: Vec<Plan>) {
    for plan in plans {
        of.pause().await;
        let operation = of.operation();
        let outcome = match plan {
            Plan::Complete => of.complete(operation, false).await.map(|made| {
                acknowledged.borrow_mut().insert(VersionId::of(made.order));
            }),
            Plan::Abort => of.abort().await,
            Plan::Put => of
                .write_to(OBJECT, Destination::NewVersion, Draft::body(operation), None)
                .await
                .map(drop),
            Plan::Get => of.read_target(OBJECT, Target::Latest).await.map(drop),
            Plan::Settle => of.settled_upload().await.map(drop),
            Plan::Sweep => of.sweep().await.map(drop),
        };
        of.say(|| format!("{plan:?} as {operation:?}: {outcome:?}"));
    }
}

/// One run; how many events it had.
pub fn run(sim: &mut Sim, mut rng: Rng) -> u32 {
    sim.shared.borrow_mut().is_versioned = true;
    sim.spawn(false, |of| async move {
        let of = UploadClient(of);
        if of.begin().await.is_err() {
            of.shared.borrow_mut().violate("cannot begin an upload".to_owned());
        }
        // It can fail if a drive has missed the upload. Completions then may find no part.
        let part = of.put_part(1, of.operation()).await;
        of.say(|| format!("part: {part:?}"));
    });
    sim.quietly();
    let acknowledged = Acknowledged::default();
    let others = [Plan::Complete, Plan::Abort, Plan::Put, Plan::Get, Plan::Settle, Plan::Sweep];
    for number in 0..2 + rng.below(4) {
        let plan = if number == 0 { Plan::Complete } else { others[rng.below(6) as usize] };
        let plans = vec![plan; 1 + rng.below(2) as usize];
        let acknowledged = acknowledged.clone();
        sim.spawn(true, |of| client(UploadClient(of), acknowledged, plans));
    }
    let events = sim.walk(2_500);
    if sim.shared.borrow().violation.is_some() {
        return events;
    }
    sim.calm();
    sim.shared.borrow_mut().now += 2 * SETTLE_AFTER_MICROS;
    sim.spawn(false, |of| async move {
        let of = UploadClient(of);
        let found = check(&of, &acknowledged).await;
        if let Some(what) =
            found.unwrap_or_else(|fail| Some(format!("no answer in quiet: {fail:?}")))
        {
            of.shared.borrow_mut().violate(what);
        }
    });
    sim.quietly();
    events
}

/// Settles and sweeps the upload, and reads every version. Returns the property that is broken.
async fn check(of: &UploadClient, acknowledged: &Acknowledged) -> Result<Option<String>, Fail> {
    let phase = of.settled_upload().await?;
    let swept = of.sweep().await;
    of.say(|| format!("settled in quiet: {phase:?}, swept: {swept:?}"));
    let registers: BTreeSet<VersionId> = {
        let state = of.shared.borrow();
        let held = state.drives.iter().filter_map(|drive| drive.keys.get(&OBJECT.key));
        held.flat_map(|key| key.state.registers.keys().copied()).collect()
    };
    let mut made = BTreeSet::new();
    for version in registers {
        let found = of.read_target(OBJECT, Target::Version(version)).await?.filter(is_put);
        for part in found.iter().flat_map(|found| &found.entry.parts) {
            let have = of.shared.borrow().holders(part.operation);
            if have < part.geometry.data_shards {
                return Ok(Some(format!("{part:?} has {have} shards left")));
            }
            made.insert(version);
        }
    }
    let acknowledged = acknowledged.borrow();
    let is_right = made.len() == usize::from(phase == Some(UploadPhase::Completed))
        && acknowledged.is_subset(&made);
    Ok((!is_right)
        .then(|| format!("the upload is {phase:?}, made {made:?}, told {acknowledged:?}")))
}
