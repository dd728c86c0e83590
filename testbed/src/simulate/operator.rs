//! An operator who knows only what `adminctl status problems` says, and the check that this is
//! enough to bring a cluster back to full redundancy.
//!
//! | Remedy | The operator |
//! |---|---|
//! | `hardware` | Repairs one broken part, on the node that the problem names, if any |
//! | `command` | Runs the command, and confirms it |
//! | `automatic` | Waits |
//! | `external` | Last of all, deletes the lost objects in the quarantine, and runs any command |
//!
//! A command that gives up a destination's copies is run only once it has been advised for a while.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail};
use futures::future::try_join_all;
use serde::Deserialize;

use super::{
    cluster::SimulatedCluster,
    inventory::{DriveInventory, OutstandingWork},
};
use crate::{bench::client::Client, machines::Action};

/// Work that makes no progress for this long must appear as a problem. The manual promises five
/// minutes, and a node may notice the wait a little later than the checker.
pub(super) const HIDDEN_MAX: Duration = Duration::from_secs(330);

/// A remedy brings progress within this time. The longest wait that ends by itself is ten minutes.
const STUCK_MAX: Duration = Duration::from_secs(720);

/// A command that is still advised after this time is run again.
const REPEAT_AFTER: Duration = Duration::from_secs(120);

/// A write that fails for this long, with all hardware repaired, will not arrive by itself.
const LAST_RESORT_AFTER: Duration = Duration::from_secs(45);

/// The pause between two rounds grows from the first to the second while nothing changes.
const POLL: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(15)];

/// The metrics of the queues that no drive knows. They are zero or absent if the queues are empty.
const QUEUES: [&str; 2] = ["holdfast_move_in_progress", "holdfast_events_waiting"];

/// Parts of the notices about the clients' requests. Failures stay listed for 15 minutes, and the
/// clients abort their unfinished uploads only at the end of the run.
const CLIENT_NOTICES: [&str; 2] = ["in the last 15 minutes", "abandoned multipart uploads"];

/// Part of the warning about a disk that should be replaced.
const BAD_SECTORS: &str = "has unreadable sectors";

/// A failure describes this many pieces of outstanding work.
const WORK_SHOWN: usize = 5;

/// A broken part, and how to repair it.
pub(super) struct BrokenPart {
    /// The nodes that a problem may name for it.
    pub nodes: Vec<usize>,
    /// Each step's actions happen at the same time.
    pub steps: Vec<Vec<Action>>,
}

/// A problem as `adminctl` prints it.
#[derive(Deserialize)]
struct ShownProblem {
    what: String,
    cure: String,
    severity: String,
    area: String,
    remedy: ShownRemedy,
}

#[derive(Deserialize)]
struct ShownRemedy {
    kind: ShownRemedyKind,
    #[serde(default)]
    command: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ShownRemedyKind {
    Command,
    Automatic,
    Hardware,
    External,
}

/// The operator of one cluster.
pub(super) struct SimulatedOperator<'a> {
    cluster: &'a SimulatedCluster,
    /// What a visit to the machines would find broken.
    pub broken: Vec<BrokenPart>,
    /// A disk with bad sectors. It still serves, so it is replaced only after all other work.
    pub worn: Option<BrokenPart>,
    /// The keys of which the faults have left too few shards. No other object may be given up.
    pub lost: BTreeSet<String>,
    /// The output of all remedies, and all lists of the quarantine.
    output: String,
    /// When each command was last run.
    commands: BTreeMap<Vec<String>, Instant>,
    /// When each command was first advised as a last resort for replication.
    advised: BTreeMap<Vec<String>, Instant>,
    /// When the outstanding work last shrank or a new remedy was applied, and its amount since.
    progress: (Instant, u64),
}

impl<'a> SimulatedOperator<'a> {
    pub(super) fn new(cluster: &'a SimulatedCluster) -> Self {
        Self {
            cluster,
            broken: Vec::new(),
            worn: None,
            lost: BTreeSet::new(),
            output: String::new(),
            commands: BTreeMap::new(),
            advised: BTreeMap::new(),
            progress: (Instant::now(), u64::MAX),
        }
    }

    /// Whether the quarantine or the output of a command has named a key.
    pub(super) fn has_seen(&self, key: &str) -> bool {
        self.output.contains(key)
    }

    /// Follows the advice of `status`, at each running node in turn, until there is no problem and
    /// no outstanding work.
    pub(super) async fn recover(&mut self) -> Result<()> {
        self.restart_clock();
        let mut silent_rounds = 0;
        for round in 0.. {
            let running = self.cluster.running();
            let node = running[round % running.len()];
            let problems = self.read_problems(node).await?;
            let (inventory, work) = self.inspect(node).await?;
            if problems.is_empty() && work.amount == 0 {
                break;
            }
            if work.amount < self.progress.1 {
                self.progress = (Instant::now(), work.amount);
            }
            if work.amount == 0 && problems.iter().all(|it| it.what.contains(BAD_SECTORS)) {
                self.broken.extend(self.worn.take());
            }
            silent_rounds = if problems.is_empty() { silent_rounds + 1 } else { 0 };
            self.check_progress(&problems, &work, silent_rounds >= running.len())?;
            Box::pin(self.apply_remedies(node, &problems, &inventory)).await?;
            tokio::time::sleep((self.progress.0.elapsed() / 3).clamp(POLL[0], POLL[1])).await;
        }
        self.cluster.note("no problem and no outstanding work");
        Ok(())
    }

    /// Reads all drives as the weekly scrub would, and recovers from what that finds. Returns the
    /// number of corrupt shards.
    pub(super) async fn scrub(&mut self) -> Result<u64> {
        let found = self.cluster.shared.admin().scrub().await.map_err(|why| anyhow!(why))?.found;
        if found > 0 {
            self.recover().await?;
        }
        Ok(found)
    }

    fn restart_clock(&mut self) {
        self.progress = (Instant::now(), u64::MAX);
    }

    /// All problems but the standing risks of the setup and the notices about clients.
    async fn read_problems(&self, node: usize) -> Result<Vec<ShownProblem>> {
        let json = self.cluster.adminctl(node, &["status", "problems"]).await;
        let json = json.map_err(|why| anyhow!("`adminctl status problems` fails: {why}"))?;
        let mut problems: Vec<ShownProblem> =
            serde_json::from_str(&json).with_context(|| format!("cannot read {json}"))?;
        let is_notice = |what: &str| CLIENT_NOTICES.iter().any(|notice| what.contains(notice));
        problems.retain(|it| it.severity != "risk" && !is_notice(&it.what));
        problems.iter().for_each(|problem| tracing::debug!("{}", problem.describe()));
        Ok(problems)
    }

    async fn inspect(&self, node: usize) -> Result<(DriveInventory, OutstandingWork)> {
        if !self.broken.is_empty() {
            let mut work = OutstandingWork::default();
            for part in &self.broken {
                work.add(format!("the repair {:?}", part.steps), 1);
            }
            return Ok((DriveInventory::default(), work));
        }
        let inventory = DriveInventory::read(self.cluster, node - 1).await?;
        let mut work = inventory.outstanding();
        if work.amount == 0 {
            for (name, amount) in QUEUES.iter().zip(self.cluster.metric_sums(QUEUES).await) {
                work.add(format!("{name} is {amount}"), amount);
            }
        }
        tracing::debug!("outstanding: {:?}", work.descriptions);
        Ok((inventory, work))
    }

    /// `is_silent` says that no node shows a problem.
    fn check_progress(
        &self,
        problems: &[ShownProblem],
        work: &OutstandingWork,
        is_silent: bool,
    ) -> Result<()> {
        let waited = self.progress.0.elapsed();
        let seconds = waited.as_secs();
        let left = &work.descriptions[..work.descriptions.len().min(WORK_SHOWN)];
        if is_silent && waited > HIDDEN_MAX {
            bail!("status shows no problem, but work has waited for {seconds} s: {left:?}");
        }
        if waited > STUCK_MAX && !problems.is_empty() {
            let problems = Vec::from_iter(problems.iter().map(ShownProblem::describe)).join("\n");
            bail!("the remedies bring no progress for {seconds} s: {problems}\nleft: {left:?}");
        }
        Ok(())
    }

    async fn apply_remedies(
        &mut self,
        node: usize,
        problems: &[ShownProblem],
        inventory: &DriveInventory,
    ) -> Result<()> {
        let with = |kind| problems.iter().filter(move |problem| problem.remedy.kind == kind);
        for problem in with(ShownRemedyKind::Command) {
            self.run_command(node, problem).await?;
        }
        let found = with(ShownRemedyKind::Hardware).find_map(|problem| {
            Some((problem, self.broken.iter().position(|part| self.is_about(problem, part))?))
        });
        if let Some((problem, index)) = found {
            self.cluster.note(&format!("the operator repairs: {}", problem.what));
            self.cluster.count_remedy("hardware");
            self.cluster.shared.pace.release(self.cluster.plan.burst);
            for step in self.broken.remove(index).steps {
                try_join_all(step.into_iter().map(|action| self.cluster.apply(action))).await?;
            }
            self.restart_clock();
        }
        // One lost object must not keep the others from getting their parity back.
        if inventory.is_complete_without(&self.lost) {
            for problem in with(ShownRemedyKind::External) {
                if !self.lost.is_empty() {
                    self.delete_quarantined(node).await?;
                }
                if !problem.remedy.command.is_empty() && !self.is_too_early(problem) {
                    self.run_command(node, problem).await?;
                }
            }
        }
        Ok(())
    }

    fn is_too_early(&mut self, problem: &ShownProblem) -> bool {
        problem.area == "replication" && {
            let first = self.advised.entry(problem.remedy.command.clone());
            first.or_insert_with(Instant::now).elapsed() < LAST_RESORT_AFTER
        }
    }

    fn is_about(&self, problem: &ShownProblem, part: &BrokenPart) -> bool {
        let is_named = |node: &usize| problem.what.contains(&self.cluster.url(*node));
        part.nodes.iter().any(is_named) || !self.cluster.nodes().any(|node| is_named(&node))
    }

    /// A command may fail, because the cluster has changed since `status`. Only its effect counts.
    async fn run_command(&mut self, node: usize, problem: &ShownProblem) -> Result<()> {
        let command = &problem.remedy.command;
        let words = Vec::from_iter(command.iter().map(String::as_str));
        let ["adminctl", words @ ..] = &words[..] else {
            bail!("the remedy is not a command of adminctl: {}", problem.describe());
        };
        match self.commands.get(command) {
            Some(last) if last.elapsed() < REPEAT_AFTER => return Ok(()),
            Some(_) => {}
            None => self.restart_clock(),
        }
        self.commands.insert(command.clone(), Instant::now());
        self.cluster.note(&format!("the operator runs `{}`: {}", command.join(" "), problem.what));
        self.cluster.count_remedy("command");
        let output = self.cluster.adminctl(node, words).await.unwrap_or_else(|error| {
            self.cluster.note(&format!("  it fails: {error:.300}"));
            error
        });
        self.output += &output;
        Ok(())
    }

    /// An intact object is not deleted. If the quarantine keeps one, its problem never ends.
    async fn delete_quarantined(&mut self, node: usize) -> Result<()> {
        let list = self.cluster.adminctl(node, &["quarantine", "list"]).await;
        let list = list.map_err(|why| anyhow!("`adminctl quarantine list` fails: {why}"))?;
        let mut client = Client::new(self.cluster.shared.targets[node - 1].clone());
        for key in Vec::from_iter(self.lost.extract_if(.., |key| list.contains(key))) {
            self.cluster.note(&format!("the operator deletes the quarantined object {key}"));
            self.cluster.count_remedy("deletion");
            client.delete(&key).await.with_context(|| format!("delete the lost object {key}"))?;
            self.restart_clock();
        }
        self.output += &list;
        Ok(())
    }
}

impl ShownProblem {
    fn describe(&self) -> String {
        let Self { what, cure, remedy: ShownRemedy { kind, command }, .. } = self;
        format!("{what}: {cure} [{kind:?} {}]", command.join(" "))
    }
}
