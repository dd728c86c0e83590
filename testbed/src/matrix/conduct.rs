//! The coordinator: prepares the objects, has the load machines make run after run, checks what the servers said, and
//! cleans up.

use std::sync::Arc;

use anyhow::{Context as _, Result, bail};

use super::{
    bucket::{self, PUT, READ},
    job::{Job, Outcome, Work},
    machines::{self, Machine, Watch},
    plan::{Cell, Plan, Side},
    progress::{self, Total},
    result::{Matrix, Run, reasons},
    text::{size_name, thousands},
};
use crate::bench::{mix::Operation, seen::Seen, units::show_size};

/// Objects that each machine reads back after a PUT run at most, and their bytes: enough to find out servers that do not
/// keep what they acknowledge.
const READ_BACK_MAX: u64 = 100;
const READ_BACK_BYTES_MAX: u64 = 512 << 20;

/// A matrix under way.
pub(crate) struct Conductor<'a> {
    plan: &'a Plan,
    /// Tells this matrix from others, in the marker of its bucket.
    id: String,
    machines: Vec<Machine>,
    /// Sides with a bucket of their own: servers without TLS and with it may hold the same objects.
    stores: Vec<&'a Side>,
    /// Sizes whose objects could not be written.
    unwritten: Vec<Unwritten<'a>>,
    /// Objects that the last PUT run left, by machine.
    put: Vec<u64>,
    /// What was measured so far.
    pub matrix: Matrix,
}

struct Unwritten<'a> {
    side: &'a Side,
    size: u64,
    why: String,
}

impl<'a> Conductor<'a> {
    /// Connects to the load machines.
    pub async fn new(plan: &'a Plan, id: String) -> Result<Self> {
        let machines = machines::connect_all(plan).await?;
        let (matrix, put) = (Matrix::new(plan, &machines), vec![0; machines.len()]);
        let (stores, unwritten) = (Vec::new(), Vec::new());
        Ok(Self { plan, id, machines, stores, unwritten, put, matrix })
    }

    /// Makes the buckets.
    pub async fn open(&mut self) -> Result<()> {
        for side in &self.plan.sides {
            let way = if side.tls { "TLS" } else { "plain" };
            let opened = bucket::open(&side.servers, &self.id).await;
            if opened.with_context(|| format!("{way} endpoints"))? {
                self.stores.push(side);
            }
        }
        Ok(())
    }

    /// Hangs up, which ends whatever the load machines do.
    pub fn stop(&mut self) {
        self.machines.clear();
    }

    /// Removes what [`Self::open`] and the runs made.
    pub async fn clean(&self) -> Result<()> {
        let mut cleaned = Ok(());
        for side in &self.stores {
            if let Err(error) = bucket::remove(&side.servers).await {
                cleaned = Err(error);
            }
        }
        cleaned
    }

    /// Writes the objects that GET, STAT and LIST need, once for each bucket. What cannot be written fails the runs that
    /// need it, not the others.
    pub async fn prepare(&mut self) -> Result<()> {
        for side in self.stores.clone() {
            for (size, count) in self.plan.objects.clone() {
                let needs = |run: &Cell| run.size == size && run.reads() && self.is_on(run, side);
                if !self.plan.runs.iter().any(needs) {
                    continue;
                }
                bucket::check(&side.servers, &self.id).await?;
                if let Err(error) = self.write(side, size, count).await {
                    let why = format!("the objects to read could not be written: {error:#}");
                    eprintln!("{}: {why}", size_name(size));
                    self.unwritten.push(Unwritten { side, size, why });
                }
            }
        }
        Ok(())
    }

    /// Has all machines write the objects of a size together.
    async fn write(&mut self, side: &Side, size: u64, count: u64) -> Result<()> {
        let title = format!("write {} objects of {}", thousands(count), size_name(size));
        loop {
            let there = self.present();
            let jobs = self.jobs(side, size, |machine| {
                let first = there.iter().position(|place| *place == machine.place);
                let work =
                    Work::Fill { first: first.unwrap_or(0) as u64, step: there.len() as u64 };
                (work, read_prefix(size), count)
            });
            let Err(error) = self.work(&jobs, &title, Total::Objects(count)).await else {
                return Ok(());
            };
            // We have hung up on all of them. If one does not come back, the others can do without it.
            machines::reconnect(&mut self.machines).await;
            let back = self.present();
            if back.is_empty() || back == there {
                return Err(error);
            }
        }
    }

    /// Whether a run meets the objects of this side's bucket.
    fn is_on(&self, run: &Cell, side: &Side) -> bool {
        run.tls == side.tls || self.stores.len() == 1
    }

    /// The places of the machines that are there.
    fn present(&self) -> Vec<usize> {
        let there = self.machines.iter().filter(|machine| machine.is_there());
        there.map(|machine| machine.place).collect()
    }

    /// How many runs there are.
    pub const fn runs(&self) -> usize {
        self.plan.runs.len()
    }

    /// Makes run `number` and keeps what came of it. Fails when no server is left for this and later ones.
    pub async fn run(&mut self, number: usize) -> Result<()> {
        let cell = self.plan.runs[number];
        let side = self.side(cell);
        let checked = bucket::check(&side.servers, &self.id).await;
        checked.with_context(|| format!("ended before run {} of {}", number + 1, self.runs()))?;
        let absent = machines::reconnect(&mut self.machines).await;
        let title = format!("{}/{} {cell}", number + 1, self.runs());
        let mut run = match self.measure(cell, &title).await {
            Ok(outcomes) => Run::measured(cell, absent, &outcomes, &self.matrix.machines),
            Err(error) => Run::failed(cell, absent, format!("{error:#}")),
        };
        let next = self.plan.runs.get(number + 1);
        if let Err(error) = self.finish(side, &mut run, next).await {
            run.failure.get_or_insert(format!("{error:#}"));
        }
        eprintln!("{title:<30} {}", progress::line(&run));
        self.matrix.runs.push(run);
        Ok(())
    }

    fn side(&self, cell: Cell) -> &'a Side {
        let side = self.plan.sides.iter().find(|side| side.tls == cell.tls);
        side.expect("runs are made of sides")
    }

    async fn measure(&mut self, cell: Cell, title: &str) -> Result<Vec<(usize, Outcome)>> {
        let side = self.side(cell);
        let is_missing = |it: &&Unwritten<'_>| it.size == cell.size && self.is_on(&cell, it.side);
        if let Some(missing) = self.unwritten.iter().find(is_missing).filter(|_| cell.reads()) {
            bail!(missing.why.clone());
        }
        if cell.is_single_pass() {
            self.write_fresh(side, cell.size).await.context("write the run's objects")?;
        } else if cell.operation == Operation::Get {
            self.fill_caches(side, cell.size).await.context("fill the caches")?;
        }
        let warm_up = self.plan.warm_up_of(cell);
        let work = Work::Measure {
            operation: cell.operation,
            millis: self.plan.time.as_millis() as u64,
            warm_up_millis: warm_up.as_millis() as u64,
            requests_min: self.plan.requests.div_ceil(self.present().len().max(1) as u64),
            cold: cell.cold,
            page: self.plan.page(),
        };
        let jobs = self.jobs(side, cell.size, |machine| match cell.operation {
            Operation::Put => {
                (work, put_prefix(cell.size, machine), self.plan.put_objects(cell.size))
            }
            _ if cell.is_single_pass() => {
                (work, put_prefix(cell.size, machine), self.put[machine.place])
            }
            Operation::Get => (work, read_prefix(cell.size), self.plan.cached_objects(cell.size)),
            _ => (work, read_prefix(cell.size), self.plan.objects[&cell.size]),
        });
        let total = Total::Seconds((warm_up + self.plan.time).as_secs());
        let outcomes = self.work(&jobs, title, total).await?;
        if cell.operation == Operation::Put {
            for (place, outcome) in &outcomes {
                self.put[*place] = outcome.begun.min(self.plan.put_objects(cell.size));
            }
        }
        Ok(outcomes)
    }

    /// Reads the objects of a cached run through every server, because each has its own cache. A
    /// full cache admits data on its second read. Errors are left for the run itself to report.
    async fn fill_caches(&mut self, side: &Side, size: u64) -> Result<()> {
        let count = self.plan.cached_objects(size);
        let endpoints = &side.servers.endpoints;
        let there = self.present();
        let turns = (0..endpoints.len()).step_by(there.len().max(1));
        for first in turns.flat_map(|first| [first; 2]) {
            let mut jobs = self.jobs(side, size, |_| (Work::ReadBack, read_prefix(size), count));
            for (place, endpoint) in there.iter().zip(endpoints.iter().cycle().skip(first)) {
                jobs[*place].servers.endpoints = vec![endpoint.clone()];
            }
            self.work(&jobs, "fill the caches", Total::Objects(count * there.len() as u64)).await?;
        }
        Ok(())
    }

    /// After PUT and DELETE: looks whether the servers did what they said, and removes what no later run needs.
    async fn finish(&mut self, side: &Side, run: &mut Run, next: Option<&Cell>) -> Result<()> {
        let cell = run.cell;
        if cell.reads() {
            return Ok(());
        }
        let is_sound = run.failure.is_none() && run.errors() == 0;
        let cold = Cell { operation: Operation::Get, cold: true, ..cell };
        let delete = Cell { operation: Operation::Delete, cold: false, ..cell };
        let mut kept = Ok(());
        // A cold GET checks the objects itself, and must be the first to read them.
        if cell.operation == Operation::Put && is_sound && next != Some(&cold) {
            kept = self.read_back(side, cell.size).await;
        }
        if is_sound && kept.is_ok() && (next == Some(&cold) || next == Some(&delete)) {
            return Ok(());
        }
        let left = bucket::clear(&side.servers, PUT).await?;
        let put: u64 = self.put.iter().sum();
        self.put.fill(0);
        let deleted = run.figures.as_ref().map_or(0, |figures| figures.objects);
        if cell == delete && is_sound && left + deleted > put {
            bail!("{} objects are still listed after they were deleted", left + deleted - put);
        }
        kept
    }

    /// Reads some of the objects that a PUT run wrote.
    async fn read_back(&mut self, side: &Side, size: u64) -> Result<()> {
        let most = (READ_BACK_BYTES_MAX / size).clamp(1, READ_BACK_MAX);
        let jobs = self.jobs(side, size, |machine| {
            (Work::ReadBack, put_prefix(size, machine), self.put[machine.place].min(most))
        });
        let total = jobs.iter().map(|job| job.objects).sum();
        let outcomes = self.work(&jobs, "read back", Total::Objects(total)).await?;
        let mut seen = Seen::default();
        outcomes.iter().for_each(|(_, outcome)| seen.merge(&outcome.seen));
        if seen.errors > 0 {
            bail!("acknowledged objects could not be read: {}", reasons(&seen.error_kinds));
        }
        Ok(())
    }

    /// A cold GET and DELETE use the objects that PUT left. If those are too few, this writes more.
    async fn write_fresh(&mut self, side: &Side, size: u64) -> Result<()> {
        let there = self.present();
        let least = self.plan.fresh_objects(size, there.len() as u64);
        let missing: u64 = there.iter().map(|place| least.saturating_sub(self.put[*place])).sum();
        if missing == 0 {
            return Ok(());
        }
        let jobs = self.jobs(side, size, |machine| {
            let first = self.put[machine.place];
            (Work::Fill { first, step: 1 }, put_prefix(size, machine), first.max(least))
        });
        let title = format!("write {} more objects", thousands(missing));
        self.work(&jobs, &title, Total::Objects(missing)).await?;
        there.iter().for_each(|place| self.put[*place] = self.put[*place].max(least));
        Ok(())
    }

    /// A job for each machine: its work, the prefix of its objects, and how many they are.
    fn jobs(
        &self,
        side: &Side,
        size: u64,
        of: impl Fn(&Machine) -> (Work, String, u64),
    ) -> Vec<Job> {
        let job = |machine: &Machine| {
            let (work, prefix, objects) = of(machine);
            let concurrency = self.plan.concurrency;
            let mut servers = side.servers.clone();
            if self.plan.own_node {
                servers.endpoints = vec![servers.endpoints.swap_remove(machine.place)];
            }
            Job { servers, work, prefix, objects, size, concurrency, place: machine.place }
        };
        self.machines.iter().map(job).collect()
    }

    /// Has the machines do their jobs, with a bar on a terminal.
    async fn work(
        &mut self,
        jobs: &[Job],
        title: &str,
        total: Total,
    ) -> Result<Vec<(usize, Outcome)>> {
        let watch = Watch::new(self.machines.len());
        let bar = tokio::spawn(progress::show(title.to_owned(), total, Arc::clone(&watch)));
        let done = machines::work(&mut self.machines, jobs, &watch).await;
        bar.abort();
        // The bar clears its line when it goes.
        let _ = bar.await;
        done
    }
}

fn read_prefix(size: u64) -> String {
    format!("{READ}{}/", show_size(size))
}

/// Machines write under prefixes of their own.
fn put_prefix(size: u64, machine: &Machine) -> String {
    format!("{PUT}{}/{}/", show_size(size), machine.place)
}
