//! How operations begin: clients, the roll-forward, the healer and the rebuild of a drive.

use holdfast_register::{
    Answer, Candidate, Conditional, Destination, Drives, Failure, Held, HolderMask, QuorumRead,
    Refusal, Reply, Resolve, Subject, Target, UnconditionalWrite,
    judge::versions_held,
    rebuild::{self, Indexed},
    resolve::ResolveMode,
    retry::{self, Facts, Next, Retry},
};
use holdfast_types::{
    Ballot, Entry, EntryKind, Geometry, HybridTime, OperationId, PartList, VersionId,
};

use super::{
    bugs::Bug,
    config::Plan,
    drive::{Request, Stage},
    feed,
    history::{Ask, Id},
    ids::{SEALS, SHAPES_MAX, operation_of, reshaped},
    task::{AnyMachine, Installed, Task, Work},
    versions,
    world::World,
};

/// A rebuild starts again after so many attempts to abandon writes.
const ABANDONS_MAX: u32 = 3;

impl World {
    /// A client begins the next operation of its script.
    pub(crate) fn start_client(&mut self, client: usize) {
        let plan = self.clients[client].script[self.clients[client].next];
        self.clients[client].next += 1;
        let Some(ask) = self.plan(plan) else { return };
        self.clients[client].busy = true;
        let id = self.history.ask(ask);
        versions::choose_versioning(self, id);
        let drives = self.known_drives();
        let machine = self.machine_for(id, ask, drives, 0);
        if self.config.drawn && self.rng.chance(50) {
            self.clients[client].epoch = self.epoch;
        }
        let (skew, epoch) = (self.clients[client].skew, self.clients[client].epoch);
        self.say(|| format!("client {client} asks {id}: {ask:?} with {:016b}", drives.up.0));
        self.spawn(Work::Client { client, id }, machine, drives, skew, epoch);
    }

    fn plan(&mut self, plan: Plan) -> Option<Ask> {
        let writes = self
            .history
            .ops
            .iter()
            .enumerate()
            .filter(|(_, op)| matches!(op.ask, Ask::Put | Ask::Create | Ask::Replace(_)));
        let writes: Vec<Id> = writes.map(|(id, _)| id).collect();
        // Version ids cannot be guessed: who asks for a version was told of it.
        let result: Vec<Id> =
            writes.iter().copied().filter(|id| self.history.is_known(*id)).collect();
        let some = |world: &mut Self, of: &[Id]| {
            let count = of.len() as u64;
            match count {
                0 => None,
                _ if !world.config.drawn => of.last().copied(),
                _ => Some(of[world.rng.below(count) as usize]),
            }
        };
        Some(match plan {
            Plan::Put => Ask::Put,
            Plan::Delete => Ask::Delete,
            Plan::Create => Ask::Create,
            Plan::Get => Ask::Get,
            Plan::DeleteVersion => Ask::DeleteVersion(some(self, &result)?),
            Plan::Expire => Ask::Expire(some(self, &result)?),
            Plan::ExpireBehind => {
                let gone = some(self, &result)?;
                let is_newer = |id: &Id| {
                    let version = self.version_of(*id);
                    !version.is_null() && version < self.version_of(gone)
                };
                let newer: Vec<Id> = result.iter().copied().filter(is_newer).collect();
                Ask::ExpireBehind(gone, some(self, &newer)?)
            }
            Plan::Replace => Ask::Replace(some(self, &writes)?),
            Plan::GetVersion => Ask::GetVersion(some(self, &result)?),
        })
    }

    /// The set as a coordinator knows it: rarely all of the truth.
    pub(crate) fn known_drives(&mut self) -> Drives {
        let n = self.quorum.n();
        let mut up = HolderMask::full(n);
        if !self.config.drawn {
            return Drives { quorum: self.quorum, up };
        }
        for index in 0..n {
            let is_down = !self.drives[usize::from(index)].up;
            let guess = if is_down { 60 } else { 4 };
            if up.count() > n - self.quorum.away() && self.rng.chance(guess) {
                up = up.without(index);
            }
        }
        Drives { quorum: self.quorum, up }
    }

    /// The machine of a client's operation, which has come to its `shape`.
    pub(crate) fn machine_for(
        &mut self,
        id: Id,
        ask: Ask,
        drives: Drives,
        shape: u128,
    ) -> AnyMachine {
        match ask {
            Ask::Put | Ask::Delete => {
                let (to, mut entry) = self.draft(id, ask, drives);
                entry.operation = (0..shape).fold(entry.operation, |op, _| reshaped(op));
                let machine = UnconditionalWrite::new(drives, to, entry, drives.up);
                // A quarter of the writers are of a release that lacks the rule.
                let is_old = self.config.drawn && (id as u64 + self.swarm.salt).is_multiple_of(4);
                let has_rule =
                    self.config.last_writer_wins && !is_old && Bug::allows_overwrite_rule(self.bug);
                AnyMachine::Blind(if has_rule { machine.last_writer_wins() } else { machine })
            }
            Ask::Create
            | Ask::Replace(_)
            | Ask::DeleteVersion(_)
            | Ask::Expire(_)
            | Ask::ExpireBehind(..) => {
                let subject = match ask {
                    Ask::DeleteVersion(_) => Subject::Register,
                    Ask::Expire(_) => Subject::Versions,
                    Ask::ExpireBehind(_, anchor) => Subject::Behind(self.version_of(anchor)),
                    _ => Subject::Latest,
                };
                let to = self.destination(id, ask);
                AnyMachine::Conditional(Conditional::new(drives, to, subject, self.next_seal()))
            }
            Ask::Get => AnyMachine::Read(self.reader(Target::Latest, drives)),
            Ask::GetVersion(wanted) => {
                let target = Target::Version(self.version_of(wanted));
                AnyMachine::Read(self.reader(target, drives))
            }
        }
    }

    /// Retries a failed write if the engine's policy says so, and returns whether it did.
    pub fn retry(&mut self, at: usize, id: Id, failure: Failure) -> bool {
        let task = &mut self.tasks[at];
        let Work::Client { client, .. } = task.work else { return false };
        task.tries += 1;
        // The write's time is over at random, and whenever the model's bounds are reached.
        let has_time = task.shape + 1 < SHAPES_MAX
            && match failure {
                Failure::Overtaken => self.budgets.redraws > 0,
                _ => self.config.drawn && !self.rng.chance(30),
            };
        let facts = Facts {
            is_conditional: matches!(task.machine, AnyMachine::Conditional(_)),
            attempt: task.tries,
            shortages: task.tries,
            is_last: retry::is_last_attempt(task.tries, !has_time),
            set_changed: self.clients[client].epoch > task.epoch,
            needs_reshaping: matches!(failure, Failure::Unavailable { .. }),
            ..Facts::default()
        };
        let Next::Retry(retry, _) = retry::decide(failure, facts) else { return false };
        if facts.needs_reshaping {
            self.tasks[at].drives = self.known_drives();
        }
        let Task { drives, shape, .. } = self.tasks[at];
        let machine = match retry {
            Retry::NewOperation => return versions::begin_anew(self, at),
            Retry::SameMachine => self.resume(at, id),
            Retry::SameDraft => Some(self.machine_for(id, self.history.ops[id].ask, drives, shape)),
        };
        machine.map(|machine| self.replace(at, machine)).is_some()
    }

    /// Continues a write of unknown effect for the drives that are known to be up by then, in
    /// another shape if it has data. With the planted bug it forgets its earlier shapes.
    fn resume(&mut self, at: usize, id: Id) -> Option<AnyMachine> {
        let machine = self.tasks[at].machine.clone();
        let drives = self.known_drives();
        let (version, mut entry) = self.draft(id, self.history.ops[id].ask, drives);
        let shape = self.in_shape(at, entry.operation);
        entry.operation = shape;
        if entry.geometry.has_data() {
            self.tasks[at].shape += 1;
            entry.operation = reshaped(shape);
        }
        self.tasks[at].drives = drives;
        let up = drives.up;
        self.say(|| {
            format!("{id} is begun again as {:?} with {:016b}", entry.operation, drives.up.0)
        });
        Some(match (machine, self.bug) {
            (AnyMachine::Blind(_), Some(Bug::ForgetShapes)) => {
                AnyMachine::Blind(UnconditionalWrite::new(drives, version, entry, up))
            }
            // The planted bug forgets what its condition was decided for as well.
            (AnyMachine::Conditional(_), Some(Bug::ForgetShapes)) => {
                self.machine_for(id, self.history.ops[id].ask, drives, 0)
            }
            (AnyMachine::Blind(machine), _) => AnyMachine::Blind(machine.again(drives, entry, up)),
            (AnyMachine::Conditional(machine), _) => {
                AnyMachine::Conditional(machine.again(drives, entry, up))
            }
            (AnyMachine::Read(_) | AnyMachine::Resolve(_), _) => return None,
        })
    }

    /// An operation in the shape that its task has come to.
    pub(crate) fn in_shape(&self, at: usize, operation: OperationId) -> OperationId {
        (0..self.tasks[at].shape).fold(operation, |op, _| reshaped(op))
    }

    /// A read that asks the drives in some order.
    pub fn reader(&mut self, target: Target, drives: Drives) -> QuorumRead {
        let mut order: Vec<u8> = drives.up.iter().collect();
        if self.config.drawn {
            let by = self.rng.below(order.len() as u64) as usize;
            order.rotate_left(by);
        }
        QuorumRead::new(drives, target, &order).among_versions(self.config.versioned)
    }

    /// The register of a written value.
    pub fn version_of(&self, id: Id) -> VersionId {
        let placed = self.placed.get(&id).and_then(|registers| registers.last());
        placed.copied().unwrap_or(VersionId::NULL)
    }

    /// Where an operation writes.
    fn destination(&self, id: Id, ask: Ask) -> Destination {
        match ask {
            Ask::DeleteVersion(gone) | Ask::Expire(gone) | Ask::ExpireBehind(gone, _) => {
                self.version_of(gone).into()
            }
            _ if self.config.versioned => versions::destination(self, id),
            _ => VersionId::NULL.into(),
        }
    }

    /// What an operation writes, and where.
    pub fn draft(&mut self, id: Id, ask: Ask, drives: Drives) -> (Destination, Entry) {
        let n = self.quorum.n();
        let down = n - drives.up.count();
        let tiny = self.config.drawn && self.rng.chance(30);
        let k =
            if tiny { self.quorum.data_shards_tiny(down) } else { self.quorum.data_shards(down) };
        let removes = matches!(
            ask,
            Ask::Delete | Ask::DeleteVersion(_) | Ask::Expire(_) | Ask::ExpireBehind(..)
        );
        let kind = if removes { EntryKind::Tombstone } else { EntryKind::Put };
        // A version without a body stands for a delete marker, too.
        let is_empty = removes || self.config.versioned && versions::is_every(self, id, 5);
        let geometry = if is_empty { Geometry::EMPTY } else { Geometry::new(k, n, 1) };
        let entry = Entry {
            ballot: Ballot::ZERO,
            order: Ballot::ZERO,
            operation: operation_of(id),
            kind,
            geometry,
            metadata: self.feed.metadata(),
            parts: PartList::EMPTY,
        };
        (self.destination(id, ask), entry)
    }

    /// A fresh operation id for a tombstone that seals.
    pub(crate) fn next_seal(&mut self) -> OperationId {
        self.next_task += 1;
        OperationId(SEALS + u128::from(self.next_task))
    }

    /// A machine begins its work.
    pub fn spawn(
        &mut self,
        work: Work,
        machine: AnyMachine,
        drives: Drives,
        skew: i64,
        epoch: holdfast_types::SetEpoch,
    ) {
        self.next_task += 1;
        let id = self.next_task;
        self.tasks.push(Task {
            id,
            work,
            machine,
            generation: 0,
            drives,
            epoch,
            ahead_of_clock: false,
            heard: epoch,
            calls: Vec::new(),
            grace: false,
            over: false,
            last: HybridTime(0),
            skew,
            saw: None,
            whole: HolderMask::default(),
            needed: 0,
            tries: 0,
            shape: 0,
        });
        let at = self.tasks.len() - 1;
        let step = self.tasks[at].machine.start();
        self.carry_out(id, step);
    }

    /// The roll-forward of a version.
    pub(crate) fn start_sweep(&mut self, version: VersionId) {
        self.budgets.sweeps = self.budgets.sweeps.saturating_sub(1);
        let drives = self.known_drives();
        let seal = self.next_seal();
        let reach =
            if self.rng.chance(30) { ResolveMode::Rewrite(seal) } else { ResolveMode::Sweep(seal) };
        let machine = AnyMachine::Resolve(Resolve::new(drives, Target::Version(version), reach));
        self.spawn(Work::Sweep, machine, drives, 0, self.epoch);
    }

    /// The healer looks at a version.
    pub(crate) fn start_heal(&mut self, version: VersionId) {
        self.budgets.heals = self.budgets.heals.saturating_sub(1);
        let drives = self.known_drives();
        let machine = AnyMachine::Read(self.reader(Target::Version(version), drives));
        self.spawn(Work::Heal, machine, drives, 0, self.epoch);
    }

    /// A drive that has its floor rebuilds.
    pub(crate) fn start_rebuild(&mut self, drive: u8) {
        let identity = self.drives[usize::from(drive)].identity;
        let drives = Drives { quorum: self.quorum, up: HolderMask::full(self.quorum.n()) };
        let machine = AnyMachine::Read(self.reader(Target::Latest, drives));
        // Not drawn: the seeds of the walks are older than the choice.
        let installs = self.swarm.salt > 3;
        let work = Work::Rebuild { drive, identity, left: None, installs };
        self.spawn(work, machine, drives, 0, self.epoch);
    }

    /// The registers that a rebuild brings, by what the drives show of them. Where it installs, as the engine does, it passes
    /// over those of which the drive lacks nothing.
    pub(crate) fn to_rebuild(
        &self,
        drive: u8,
        installs: bool,
        answers: &[Answer],
    ) -> Vec<VersionId> {
        let heard = if self.bug == Some(Bug::InstallUnread) { &answers[..1] } else { answers };
        let mut versions = versions_held(heard);
        versions.retain(|version| !installs || self.is_lacking(drive, answers, *version));
        versions
    }

    fn is_lacking(&self, drive: u8, answers: &[Answer], version: VersionId) -> bool {
        let own = self.drives[usize::from(drive)].state.registers.get(&version);
        let views = answers.iter().filter_map(|answer| match answer {
            Answer::View(view) => view.registers.get(&version),
            Answer::None => None,
        });
        let entries = views.chain(own).flat_map(|register| &register.entries);
        let shown = entries.map(|held| Indexed {
            operation: held.entry.operation,
            ballot: held.entry.ballot,
            settled: held.settled,
        });
        let is_whole =
            |operation| own.and_then(|own| own.of_operation(operation)).is_some_and(Held::is_whole);
        if self.bug != Some(Bug::RebuildByHeads) {
            let here = own.into_iter().flat_map(|own| &own.entries);
            let here = here.filter(|held| held.settled && held.is_whole());
            return rebuild::is_lacking(shown, here.map(|held| held.entry.ballot).max(), is_whole);
        }
        let highest = shown.clone().max_by_key(|entry| entry.ballot);
        let settled = shown.filter(|entry| entry.settled).max_by_key(|entry| entry.ballot);
        highest.into_iter().chain(settled).any(|entry| !is_whole(entry.operation))
    }

    /// The next step of a rebuild: the next register, or the drive counts.
    pub(crate) fn rebuild_next(&mut self, id: u32) {
        let Some(at) = self.task(id) else { return };
        let Work::Rebuild { drive, identity, left, installs } = &mut self.tasks[at].work else {
            return;
        };
        let (drive, identity, installs) = (usize::from(*drive), *identity, *installs);
        let Some(version) = left.as_mut().and_then(Vec::pop) else {
            let target = &mut self.drives[drive];
            if target.identity == identity && target.stage == Stage::Rebuilding {
                target.stage = Stage::Counting;
                self.say(|| format!("drive {drive} is rebuilt"));
            }
            self.tasks.swap_remove(at);
            return;
        };
        let drives = self.tasks[at].drives;
        if installs {
            let reader = self.reader(Target::Version(version), drives);
            return self.replace(at, AnyMachine::Read(reader));
        }
        self.rewrite(at, version);
    }

    /// A rebuild brings a register by writing what it holds anew.
    pub fn rewrite(&mut self, at: usize, version: VersionId) {
        let seal = self.next_seal();
        let drives = self.tasks[at].drives;
        let machine = Resolve::new(drives, Target::Version(version), ResolveMode::Rewrite(seal));
        self.replace(at, AnyMachine::Resolve(machine));
    }

    /// A rebuild gives up a write that has too few shards (INV-MEMBER-8), or fails.
    pub(crate) fn abandon(&mut self, at: usize, operation: OperationId) {
        let mut registers = self.drives.iter().flat_map(|drive| &drive.state.registers);
        let version = registers.find(|it| it.1.of_operation(operation).is_some()).map(|it| *it.0);
        self.tasks[at].tries += 1;
        let may_try = self.tasks[at].tries <= ABANDONS_MAX && self.bug != Some(Bug::NeverAbandons);
        let Some(version) = version.filter(|_| may_try) else {
            return self.crash(self.tasks[at].id);
        };
        let reach = ResolveMode::Abandon(self.next_seal());
        let machine = Resolve::new(self.tasks[at].drives, Target::Version(version), reach);
        self.replace(at, AnyMachine::Resolve(machine));
    }

    /// A task goes on with another machine.
    pub fn replace(&mut self, at: usize, machine: AnyMachine) {
        let task = &mut self.tasks[at];
        task.machine = machine;
        task.generation += 1;
        task.calls.clear();
        task.grace = false;
        let id = task.id;
        let step = task.machine.start();
        self.carry_out(id, step);
    }

    /// Whether a planted bug changes what a task's success needs, and to how many drives.
    pub(crate) fn early_success(&self, at: usize) -> bool {
        let task = &self.tasks[at];
        let have = task.whole.count();
        match self.bug {
            Some(Bug::EarlyAck) => task.needed > 0 && have + 1 >= self.quorum.write(),
            Some(Bug::ThinAck) => task.needed > 0 && have + 1 >= task.needed,
            _ => false,
        }
    }

    /// Brings a settled head to the drive that is being rebuilt, at its own ballot. A rewrite has brought
    /// it already when the drive is among its holders.
    pub fn install(&mut self, at: usize, drive: u8, head: &Candidate) -> Installed {
        let epoch = self.tasks[at].epoch;
        let operation = head.entry.operation;
        let target = &self.drives[usize::from(drive)];
        if target.is_whole(operation) || head.holders.has(drive) {
            self.tell_settled(at, drive, head);
            return Installed::Held;
        }
        if !head.is_firm(self.quorum) {
            return Installed::Below;
        }
        let up = self.drives.iter().filter(|d| d.up && d.is_whole(operation)).count();
        if up < usize::from(head.entry.data_shards()) {
            return Installed::Refused;
        }
        feed::before_install(self, head);
        let (version, entry) = (head.version, head.entry.clone());
        let request =
            Request::Install { version, entry, holders: head.shards.with(drive), recheck: None };
        let (quorum, bug) = (self.quorum, self.bug);
        match self.drives[usize::from(drive)].handle(request, epoch, quorum, bug) {
            // Something newer is there.
            Reply::Accepted(_) | Reply::Refused(Refusal::Stale { .. }) => Installed::Held,
            Reply::Refused(Refusal::Purged { .. }) => Installed::Below,
            _ => Installed::Refused,
        }
    }

    /// A drive that is being rebuilt counts when it knows of what it holds that it was chosen, not before.
    pub(crate) fn tell_settled(&mut self, at: usize, drive: u8, head: &Candidate) {
        if self.bug == Some(Bug::RebuiltUntold) {
            return;
        }
        feed::before_install(self, head);
        let (version, operation) = (head.version, head.entry.operation);
        let holders = head.shards.with(drive);
        let settle = Request::Settle { version, operation, holders };
        let (epoch, quorum, bug) = (self.tasks[at].epoch, self.quorum, self.bug);
        self.drives[usize::from(drive)].handle(settle, epoch, quorum, bug);
    }
}
