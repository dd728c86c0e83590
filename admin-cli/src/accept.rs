//! `adminctl drive accept`: lets a cluster continue with drives that have lost writes. The command
//! shows a plan of what may be lost, asks for confirmation, and then sends the steps of that plan
//! to a node one by one.

use std::{cell::RefCell, collections::BTreeSet, io::Write as _, time::Duration};

use clap::Args;
use futures::{StreamExt as _, stream};
use holdfast_types::view::{AcceptPlan, AcceptProgress, LossKind, LossView, SetAcceptance};
use serde::Serialize;

use crate::{
    client::{Client, ClientError, routes},
    confirm::is_confirmed,
    losses::{LossList, LossOptions, describe_loss},
    tables::print,
};

/// The time limit of one step, which may read the logs of many drives.
const STEP_TIME: Duration = Duration::from_secs(600);

/// The most attempts at one step. A step is retried because nodes need a moment to notice that
/// drives are back.
const ATTEMPTS: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

const SETS_AT_ONCE: usize = 8;

const CONSEQUENCES: &str = "\
Each object gets the newest state that the drives can restore together. Later changes are lost:
new objects can disappear, and deleted objects, users and permissions can return.
This cannot be undone. If these drives are your only copy, first copy them or run
`holdfastd salvage`, which can still read some of what is given up here.";

const RANGE_CONSEQUENCES: &str = "\
A drive keeps the keys of a corrupt range that are provably current. It gives up those that the
corrupt blocks may have held, with their older values, and all older keys of the range if a whole
file is lost.";

const UNNAMED: &str = "\
More keys of the corrupt ranges may be lost than are listed. A key cannot be named if the drives
have no readable trace of it.";

const FINISHED: &str = "\
The drives are accepted. Their shards are now verified and healed: follow that with
`adminctl scrub status` and `adminctl heal status`. Afterwards, `adminctl quarantine list` names
any other objects that are lost.";

#[derive(Args)]
pub(crate) struct AcceptArgs {
    #[command(flatten)]
    options: LossOptions,
    /// The whole cluster was restored from a backup: accept every erasure set, even if its drives
    /// seem to be up to date. This ends that backup, and separates the cluster from its original.
    #[arg(long)]
    restored: bool,
}

/// The output with `--json`.
#[derive(Default, Serialize)]
struct AcceptReport {
    plans: Vec<AcceptPlan>,
    compared: u64,
    losses: BTreeSet<LossView>,
    errors: Vec<String>,
}

struct AcceptRun {
    client: Client,
    json: bool,
    is_restored: bool,
    report: RefCell<AcceptReport>,
}

pub(crate) async fn run(
    client: &Client,
    args: &AcceptArgs,
    json: bool,
) -> Result<String, ClientError> {
    let client = client.at(client.endpoint())?.with_timeout(STEP_TIME);
    let run = AcceptRun { client, json, is_restored: args.restored, report: RefCell::default() };
    let mut plan = run.plan(args.restored).await?;
    let mut expected = LossList::new(args.options, json);
    if args.options.dry_run {
        list_expected(&mut expected, &run.client, &plan).await?;
        return Ok(expected.attach_to(print(json, &plan, || describe_plan(&plan))?));
    }
    // Obstacles end the command here, because later plans are requested without `restored`, and
    // would not show that a restored set was left out.
    if args.restored && !plan.obstacles.is_empty() {
        let report = AcceptReport { errors: plan.obstacles, ..AcceptReport::default() };
        return Err(ClientError::PartlyDone(print(json, &report, || report.errors.join("\n"))?));
    }
    let mut confirmed = BTreeSet::new();
    let mut errors = Vec::new();
    // Opening and comparing the drives can reveal more damage, which is confirmed separately.
    while !subjects(&plan).is_subset(&confirmed) {
        list_expected(&mut expected, &run.client, &plan).await?;
        run.show(&describe_plan(&plan))?;
        if !args.options.yes && !is_confirmed() {
            if confirmed.is_empty() {
                return Err(ClientError::NotConfirmed);
            }
            break;
        }
        confirmed.extend(subjects(&plan));
        errors = Vec::from_iter(run.carry_out(&plan).await.err().map(|it| it.to_string()));
        run.report.borrow_mut().plans.push(plan);
        plan = run.plan(false).await?;
    }
    errors.extend(plan.obstacles.iter().cloned());
    errors.extend(plan.sets.iter().map(|set| {
        format!("set {} is not accepted yet; fix the cause and run this command again", set.set)
    }));
    let report = AcceptReport { errors, ..run.report.into_inner() };
    if !report.errors.is_empty() {
        return Err(ClientError::PartlyDone(print(json, &report, || report.errors.join("\n"))?));
    }
    let output = print(json, &report, || match report.losses.len() {
        _ if confirmed.is_empty() => describe_plan(&plan),
        count => {
            let summary = format!("Records compared: {}. Listed above: {count}.", report.compared);
            let unnamed = report.plans.iter().any(has_ranges).then_some(UNNAMED);
            [Some(&summary[..]), unnamed, Some(FINISHED)]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join("\n")
        }
    });
    Ok(expected.attach_to(output?))
}

/// Lists the versions that have too few shards, according to the drives that are in service.
async fn list_expected(
    losses: &mut LossList,
    client: &Client,
    plan: &AcceptPlan,
) -> Result<(), ClientError> {
    for set in &plan.sets {
        let closed =
            set.drives.iter().map(|it| format!("{}:{}", it.drive, it.current_until_micros));
        let closed = closed.collect::<Vec<_>>().join(",");
        losses.add_set(client, set.set.into(), "accepted", &closed).await?;
    }
    Ok(())
}

impl AcceptRun {
    async fn plan(&self, is_restored: bool) -> Result<AcceptPlan, ClientError> {
        self.client.call(routes::ACCEPT_PLAN, &[("restored", &is_restored.to_string())]).await
    }

    async fn carry_out(&self, plan: &AcceptPlan) -> Result<(), ClientError> {
        // The `mark` step records on the drives that this command has begun. A repeated command
        // then includes every set, and the first drives that open do not start a rebuild of the
        // others.
        for set in &plan.sets {
            self.step(set, "mark", &[]).await?;
        }
        let mut changes: Vec<_> = plan.sets.iter().flat_map(|set| set.changes.clone()).collect();
        let reconciled = self.reconcile_all(plan, &mut changes).await;
        // Report the lost changes even if a step has failed, because the drives' logs may already
        // have been truncated.
        let names = reconciled.as_ref().map(|it| it.buckets.clone()).unwrap_or_default();
        for change in changes {
            self.record(change.named(&names))?;
        }
        reconciled?;
        if self.is_restored {
            self.note_restore().await?;
        }
        for set in &plan.sets {
            self.step(set, "finish", &[]).await?;
        }
        Ok(())
    }

    /// Ends the backup during which the drives were copied, and separates the restored cluster from
    /// the original one.
    async fn note_restore(&self) -> Result<(), ClientError> {
        self.post(&[("step", "restored")]).await.map(drop)
    }

    async fn reconcile_all(
        &self,
        plan: &AcceptPlan,
        changes: &mut Vec<LossView>,
    ) -> Result<AcceptProgress, ClientError> {
        for set in &plan.sets {
            let drives: Vec<_> = set.drives.iter().map(|it| it.drive.to_string()).collect();
            self.step(set, "open", &[("drives", &drives.join(","))]).await?;
        }
        let epochs = finish_all(plan.sets.iter().map(|set| self.reconcile_records(set))).await?;
        finish_all(plan.sets.iter().map(|set| self.reconcile(set, "objects"))).await?;
        if has_ranges(plan) {
            changes.extend(self.find_lost_keys(plan).await?);
        }
        for (set, epoch) in plan.sets.iter().zip(epochs).filter(|(set, _)| !set.ranges.is_empty()) {
            self.step(set, "close-ranges", &[("epoch", &epoch.to_string())]).await?;
        }
        self.post(&[("step", "buckets")]).await
    }

    /// Returns the keys that are lost with the corrupt ranges. This must run before the ranges are
    /// closed, while the drives can still name the keys. A new plan is requested, because the
    /// confirmed plan may be incomplete. A plan does not list the keys of a range that has only
    /// just been found to be corrupt.
    async fn find_lost_keys(&self, confirmed: &AcceptPlan) -> Result<Vec<LossView>, ClientError> {
        let mut sets = self.plan(false).await?.sets;
        sets.retain(|set| confirmed.sets.iter().any(|it| it.set == set.set));
        Ok(sets.into_iter().flat_map(|set| set.changes).collect())
    }

    /// Raises the set's epoch, reconciles its records, and returns the new epoch.
    async fn reconcile_records(&self, set: &SetAcceptance) -> Result<u64, ClientError> {
        let has_ranges = !set.ranges.is_empty();
        let epoch = self.step(set, "begin", &[("ranges", &has_ranges.to_string())]).await?.epoch;
        self.reconcile(set, "records").await?;
        Ok(epoch)
    }

    async fn reconcile(&self, set: &SetAcceptance, step: &str) -> Result<(), ClientError> {
        let mut next = self.step(set, step, &[]).await?.next;
        while let Some(from) = next {
            next = self.step(set, step, &[("from", &from)]).await?.next;
        }
        Ok(())
    }

    async fn step(
        &self,
        set: &SetAcceptance,
        step: &str,
        more: &[(&str, &str)],
    ) -> Result<AcceptProgress, ClientError> {
        let index = set.set.to_string();
        let empty = set.empty_slots.to_string();
        let mut query = vec![("step", step), ("set", index.as_str()), ("empty", empty.as_str())];
        query.extend_from_slice(more);
        self.post(&query).await
    }

    async fn post(&self, query: &[(&str, &str)]) -> Result<AcceptProgress, ClientError> {
        let mut attempt = 1;
        loop {
            let mut progress = self.client.call(routes::ACCEPT_STEP, query).await?;
            progress.losses.drain(..).try_for_each(|loss| self.record(loss))?;
            if progress.error.is_empty() {
                self.report.borrow_mut().compared += progress.compared;
                return Ok(progress);
            }
            if attempt == ATTEMPTS {
                return Err(ClientError::PartlyDone(progress.error));
            }
            attempt += 1;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Prints a loss at once, because the command may be interrupted.
    fn record(&self, loss: LossView) -> Result<(), ClientError> {
        let line = describe_loss(&loss);
        if self.report.borrow_mut().losses.insert(loss) { self.show(&line) } else { Ok(()) }
    }

    fn show(&self, text: &str) -> Result<(), ClientError> {
        let written = match self.json {
            true => writeln!(std::io::stderr(), "{text}"),
            false => writeln!(std::io::stdout(), "{text}"),
        };
        written.map_err(ClientError::Interrupted)
    }
}

/// Runs a step for all sets. If one set fails, the others still finish, because their responses
/// name what they have lost.
async fn finish_all<T>(
    sets: impl Iterator<Item = impl Future<Output = Result<T, ClientError>>>,
) -> Result<Vec<T>, ClientError> {
    stream::iter(sets).buffered(SETS_AT_ONCE).collect::<Vec<_>>().await.into_iter().collect()
}

fn has_ranges(plan: &AcceptPlan) -> bool {
    plan.sets.iter().any(|set| !set.ranges.is_empty())
}

/// The sets, drives, ranges and records that the operator confirms with a plan.
fn subjects(plan: &AcceptPlan) -> BTreeSet<(u16, String)> {
    let mut subjects = BTreeSet::new();
    for set in &plan.sets {
        subjects.insert((set.set, String::new()));
        subjects.extend(set.drives.iter().map(|it| (set.set, it.place.clone())));
        subjects.extend(set.ranges.iter().map(|it| (set.set, it.clone())));
        let records = set.changes.iter().filter(|it| it.outcome == LossKind::Lost);
        subjects.extend(records.map(|it| (set.set, it.key.clone())));
    }
    subjects
}

fn describe_plan(plan: &AcceptPlan) -> String {
    let mut lines = Vec::new();
    for set in &plan.sets {
        lines.push(format!("Set {} continues with its drives as they are.", set.set));
        lines.extend(set.drives.iter().map(|it| format!("  drive {}: {}", it.place, it.loss)));
        lines.extend(set.ranges.iter().map(|it| format!("  may be lost with a key range: {it}")));
        lines.extend(set.changes.iter().map(|it| format!("  {}", describe_loss(it))));
    }
    let rebuilt = |place| format!("Drive {place} is left alone, because its set can rebuild it.");
    lines.extend(plan.rebuilt.iter().map(rebuilt));
    lines.extend(plan.obstacles.iter().cloned());
    if has_ranges(plan) {
        lines.extend([RANGE_CONSEQUENCES, UNNAMED].map(str::to_owned));
    }
    if !plan.sets.is_empty() {
        lines.push(CONSEQUENCES.to_owned());
    } else if plan.obstacles.is_empty() {
        lines.push("There is nothing to accept.".to_owned());
    }
    lines.join("\n")
}
