//! What a matrix is to measure: a TOML file, read and checked, and the runs that follow from it.

use std::{collections::BTreeMap, fmt, fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum as _;
use holdfast_placement::notation::expand;
use serde::{Deserialize, Serialize};

use super::{
    identity::read_secret,
    job::{OBJECTS_MAX, Servers},
    text::{bytes, counted, duration, size_name},
};
use crate::bench::{client::PAGE_KEYS_MAX, mix::Operation, units::parse_size};

/// S3 takes no larger object in one PUT.
const SIZE_MAX: u64 = 5 << 30;

/// Sizes of one matrix at most: the report has a row for each in every chart.
const SIZES_MAX: usize = 12;

/// Load machines at most: each has a segment in the chart of shares.
const MACHINES_MAX: usize = 256;

/// A run has connections to open and answers to wait for, beside the time that it is measured.
const RUN_EXTRA_SECONDS: u64 = 3;

/// With fewer requests, the first ones dominate a run, and its 99th percentile is a single request.
pub(crate) const STEADY_REQUESTS: u64 = 200;

/// The servers' region when the file names none.
pub const REGION: &str = "us-east-1";

/// The bucket when the file names none.
pub const BUCKET: &str = "testbed-matrix";

/// The file as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default = "default_title")]
    title: String,
    #[serde(default)]
    system: String,
    #[serde(default = "default_operations")]
    operations: Vec<String>,
    objects: BTreeMap<String, u64>,
    #[serde(default = "default_concurrency")]
    concurrency: u16,
    #[serde(default = "default_seconds")]
    seconds: u64,
    #[serde(default = "default_warm_up")]
    warm_up: u64,
    #[serde(default = "default_put_space")]
    put_space: String,
    #[serde(default = "default_requests")]
    requests: u32,
    #[serde(default = "default_cached_space")]
    cached_space: String,
    #[serde(default)]
    servers: ServersSection,
    #[serde(default)]
    load: LoadSection,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ServersSection {
    plain: String,
    tls: String,
    ca: String,
    access_key: String,
    secret_key: String,
    region: String,
    bucket: String,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct LoadSection {
    machines: String,
    secret: String,
    own_node: bool,
}

fn default_title() -> String {
    "S3 benchmark".to_owned()
}

fn default_operations() -> Vec<String> {
    ["GET", "PUT", "DELETE", "LIST", "STAT"].map(str::to_owned).to_vec()
}

const fn default_concurrency() -> u16 {
    32
}

const fn default_seconds() -> u64 {
    60
}

const fn default_warm_up() -> u64 {
    5
}

fn default_put_space() -> String {
    "1TiB".to_owned()
}

const fn default_requests() -> u32 {
    STEADY_REQUESTS as u32
}

fn default_cached_space() -> String {
    "1GiB".to_owned()
}

/// What is to be measured.
pub struct Plan {
    /// The report's title.
    pub title: String,
    /// What it was measured on, in the users' words.
    pub system: String,
    /// Requests at a time from each load machine.
    pub concurrency: u16,
    /// How long a run measures.
    pub time: Duration,
    /// How long before that the same load runs unmeasured.
    pub warm_up: Duration,
    /// The minimum number of requests of a run, from all machines together.
    pub requests: u64,
    /// The most bytes that a cached GET run reads from.
    pub cached_space: u64,
    /// Whether each load machine uses only the server at its own position in the list.
    pub own_node: bool,
    /// Bytes that the objects of one PUT run take at most.
    pub put_space: u64,
    /// Sizes, and how many objects of each there are to read.
    pub objects: BTreeMap<u64, u64>,
    /// The servers without TLS and those with it; one of them may be missing.
    pub sides: Vec<Side>,
    /// Addresses of the load machines.
    pub machines: Vec<String>,
    /// What the load machines share with us; `None` when this machine makes the load.
    pub secret: Option<String>,
    /// What is measured, in this order.
    pub runs: Vec<Cell>,
}

/// One way to the servers.
pub struct Side {
    /// Whether by TLS.
    pub tls: bool,
    /// The servers.
    pub servers: Servers,
}

/// One run: a cell of the matrix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cell {
    /// What is done.
    pub operation: Operation,
    /// Bytes of an object.
    pub size: u64,
    /// Whether by TLS.
    pub tls: bool,
    /// Whether this GET is the first read of its objects. Any other GET is cached.
    #[serde(default)]
    pub cold: bool,
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let way = if self.tls { ", TLS" } else { "" };
        write!(f, "{} {}{way}", self.operation.name().to_uppercase(), self.label())
    }
}

impl Plan {
    /// Reads a plan from a file; what it names is sought beside it.
    pub fn read(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
        let folder = path.parent().unwrap_or(Path::new(""));
        Self::parse(&text, folder).with_context(|| path.display().to_string())
    }

    /// Reads a plan.
    pub fn parse(text: &str, folder: &Path) -> Result<Self> {
        let file: File = toml::from_str(text)?;
        let sides = sides(&file.servers, folder)?;
        Self::new(file, sides, folder)
    }

    /// Reads a plan for servers that are known otherwise.
    pub(crate) fn for_sides(text: &str, folder: &Path, sides: Vec<Side>) -> Result<Self> {
        Self::new(toml::from_str(text)?, sides, folder)
    }

    fn new(file: File, sides: Vec<Side>, folder: &Path) -> Result<Self> {
        let objects = sizes(&file.objects)?;
        let operations = operations(&file.operations)?;
        let machines = addresses("machines", &file.load.machines)?;
        ensure!((1..=4096).contains(&file.concurrency), "concurrency must be 1 to 4096");
        ensure!((1..=86_400).contains(&file.seconds), "seconds must be 1 to 86400");
        ensure!(file.warm_up <= 3_600, "warm_up must be 0 to 3600 seconds");
        ensure!(machines.len() <= MACHINES_MAX, "{MACHINES_MAX} load machines are the most");
        let secret = match machines.is_empty() {
            true => None,
            false => Some(read_secret("secret", &file.load.secret, folder)?),
        };
        let put_space =
            parse_size(&file.put_space).map_err(|why| anyhow::anyhow!("put_space: {why}"))?;
        let cached_space =
            parse_size(&file.cached_space).map_err(|why| anyhow::anyhow!("cached_space: {why}"))?;
        let is_paired = |side: &Side| side.servers.endpoints.len() == machines.len();
        ensure!(
            !file.load.own_node || sides.iter().all(is_paired),
            "own_node needs one load machine for each server, in the same order"
        );
        let runs = runs(&operations, &objects, &sides);
        let plan = Self {
            title: file.title,
            system: file.system.trim().to_owned(),
            concurrency: file.concurrency,
            time: Duration::from_secs(file.seconds),
            warm_up: Duration::from_secs(file.warm_up),
            requests: file.requests.into(),
            cached_space,
            own_node: file.load.own_node,
            put_space,
            objects,
            sides,
            machines,
            secret,
            runs,
        };
        let largest = plan.objects.keys().last().expect("there is a size");
        let least = largest * u64::from(plan.concurrency) * plan.machines.len().max(1) as u64;
        ensure!(
            put_space >= least,
            "put_space must be {} or more: all write at a time",
            bytes(least)
        );
        Ok(plan)
    }

    /// Keeps the runs that match: words are operations, sizes, `plain`, `tls`, `cold` and `cached`.
    pub fn keep(&mut self, words: &[String]) -> Result<()> {
        let (mut operations, mut sizes, mut ways) = (Vec::new(), Vec::new(), Vec::new());
        let mut colds = Vec::new();
        for word in words {
            match (word.to_ascii_lowercase().as_str(), operation(word), parse_size(word)) {
                ("plain", ..) => ways.push(false),
                ("tls", ..) => ways.push(true),
                ("cold", ..) => colds.push(true),
                ("cached", ..) => colds.push(false),
                (_, Ok(operation), _) => operations.push(operation),
                (_, _, Ok(size)) if self.objects.contains_key(&size) => sizes.push(size),
                _ => bail!(
                    "--only {word}: use an operation, a planned size, plain, tls, cold or cached"
                ),
            }
        }
        self.runs.retain(|run| {
            let is_named = operations.contains(&run.operation);
            let is_named_read = run.operation == Operation::Get && colds.contains(&run.cold);
            let has_read_filter = run.operation == Operation::Get && !colds.is_empty();
            (operations.is_empty() && colds.is_empty()
                || is_named_read
                || is_named && !has_read_filter)
                && (sizes.is_empty() || sizes.contains(&run.size))
                && (ways.is_empty() || ways.contains(&run.tls))
        });
        self.sides.retain(|side| self.runs.iter().any(|run| run.tls == side.tls));
        ensure!(!self.runs.is_empty(), "--only leaves no run");
        Ok(())
    }

    /// Objects that one machine may write in a PUT run before it overwrites the first of them.
    pub(crate) fn put_objects(&self, size: u64) -> u64 {
        (self.put_space / size / self.machines.len().max(1) as u64).clamp(1, OBJECTS_MAX)
    }

    /// Objects that each of `machines` needs for a run that uses them once: together as many as
    /// there are to read, and at least a thousand if they fit into `put_space`.
    pub(crate) fn fresh_objects(&self, size: u64, machines: u64) -> u64 {
        let all = self.objects[&size].max(self.requests).max(1_000);
        all.div_ceil(machines.max(1)).min(self.put_objects(size))
    }

    /// The number of objects that a cached GET run reads.
    pub(crate) fn cached_objects(&self, size: u64) -> u64 {
        (self.cached_space / size).clamp(1, self.objects[&size])
    }

    /// Names in an answer to LIST: as many for each size, or the sizes could not be compared.
    pub fn page(&self) -> u16 {
        let fewest = self.objects.values().min().expect("there is a size");
        u16::try_from(*fewest).map_or(PAGE_KEYS_MAX, |fewest| fewest.min(PAGE_KEYS_MAX))
    }

    /// How long a run of this cell warms up. A warm-up would use up the objects of a single pass.
    pub(crate) fn warm_up_of(&self, cell: Cell) -> Duration {
        if cell.is_single_pass() { Duration::ZERO } else { self.warm_up }
    }

    /// Bytes of the objects that are there to be read, of one set of servers.
    pub(crate) fn read_space(&self) -> u64 {
        let is_read = |size: u64| self.runs.iter().any(|run| run.size == size && run.reads());
        self.objects
            .iter()
            .filter(|(size, _)| is_read(**size))
            .map(|(size, count)| size * count)
            .sum()
    }

    /// What people should know before they say yes.
    pub(crate) fn outlook(&self) -> String {
        let (runs, seconds) = (self.runs.len() as u64, self.time.as_secs());
        let each = |cell: &Cell| seconds + self.warm_up_of(*cell).as_secs() + RUN_EXTRA_SECONDS;
        let all = duration(self.runs.iter().map(each).sum());
        let machines = match self.machines.len() {
            0 => "this machine".to_owned(),
            many => counted(many as u64, "load machine"),
        };
        let read = self.read_space();
        let put = if self.runs.iter().all(Cell::reads) { 0 } else { self.put_space };
        format!(
            "{} of {seconds} s from {machines}: {all}, and the time to write {} before.\n\
             The servers need space for {} of objects and their redundancy; once more if TLS leads to other servers.",
            counted(runs, "run"),
            bytes(read),
            bytes(read + put)
        )
    }
}

impl Cell {
    /// Whether it reads the objects that were written before all runs.
    pub const fn reads(&self) -> bool {
        !self.cold && !matches!(self.operation, Operation::Put | Operation::Delete)
    }

    /// Whether it uses each object of the PUT run once.
    pub(crate) const fn is_single_pass(&self) -> bool {
        self.cold || matches!(self.operation, Operation::Delete)
    }

    /// All cells of an operation and size without TLS.
    pub(crate) fn plain(operation: Operation, size: u64) -> impl Iterator<Item = Self> {
        let cached = Self { operation, size, tls: false, cold: false };
        let cold = (operation == Operation::Get).then_some(Self { cold: true, ..cached });
        cold.into_iter().chain([cached])
    }

    /// The size, and for a GET whether it is cold or cached.
    pub(crate) fn label(&self) -> String {
        let size = size_name(self.size);
        match (self.operation, self.cold) {
            (Operation::Get, true) => size + ", cold",
            (Operation::Get, false) => size + ", cached",
            _ => size,
        }
    }
}

fn sizes(objects: &BTreeMap<String, u64>) -> Result<BTreeMap<u64, u64>> {
    let mut sizes = BTreeMap::new();
    for (size, count) in objects {
        let bytes = parse_size(size).map_err(|why| anyhow::anyhow!("[objects] {size}: {why}"))?;
        ensure!((1..=SIZE_MAX).contains(&bytes), "[objects] {size}: 1 byte to 5 GiB are allowed");
        ensure!((1..=OBJECTS_MAX).contains(count), "[objects] {size}: 1 to {OBJECTS_MAX} objects");
        ensure!(sizes.insert(bytes, *count).is_none(), "[objects] {size} is there twice");
    }
    ensure!((1..=SIZES_MAX).contains(&sizes.len()), "[objects] must have 1 to {SIZES_MAX} sizes");
    Ok(sizes)
}

fn operation(name: &str) -> Result<Operation> {
    match Operation::from_str(name, true) {
        Ok(operation) if operation != Operation::Mixed => Ok(operation),
        _ => bail!("operation {name}: use GET, PUT, DELETE, LIST and STAT"),
    }
}

fn operations(names: &[String]) -> Result<Vec<Operation>> {
    let mut operations = Vec::new();
    for name in names {
        let operation = operation(name)?;
        ensure!(!operations.contains(&operation), "operation {name} is there twice");
        operations.push(operation);
    }
    ensure!(!operations.is_empty(), "operations are missing");
    Ok(operations)
}

/// A list separated by commas or blanks, each item in expansion notation.
fn addresses(what: &str, list: &str) -> Result<Vec<String>> {
    let items = list.split([',', ' ', '\n']).filter(|item| !item.is_empty());
    let expanded = items.map(|item| expand(item).with_context(|| what.to_owned()));
    Ok(expanded.collect::<Result<Vec<_>>>()?.concat())
}

fn sides(section: &ServersSection, folder: &Path) -> Result<Vec<Side>> {
    let (plain, tls) = (addresses("plain", &section.plain)?, addresses("tls", &section.tls)?);
    ensure!(
        !plain.is_empty() || !tls.is_empty(),
        "[servers] needs `plain`, `tls` or both; or name a cluster of `testbed up` by --dir"
    );
    let ca = match section.ca.as_str() {
        "" => None,
        path => {
            Some(fs::read_to_string(folder.join(path)).with_context(|| format!("read {path}"))?)
        }
    };
    let or = |given: &str, default: &str| if given.is_empty() { default } else { given }.to_owned();
    let servers = Servers {
        endpoints: Vec::new(),
        ca,
        access_key: read_secret("access_key", &section.access_key, folder)?,
        secret_key: read_secret("secret_key", &section.secret_key, folder)?,
        region: or(&section.region, REGION),
        bucket: or(&section.bucket, BUCKET),
        pids: Vec::new(),
    };
    let mut sides = Vec::new();
    for (tls, endpoints, scheme) in [(false, plain, "http://"), (true, tls, "https://")] {
        if let Some(odd) = endpoints.iter().find(|endpoint| !endpoint.starts_with(scheme)) {
            bail!("[servers] {odd} must begin with {scheme}");
        }
        if !endpoints.is_empty() {
            let side = Side { tls, servers: Servers { endpoints, ..servers.clone() } };
            side.servers.targets()?;
            sides.push(side);
        }
    }
    Ok(sides)
}

/// All cells, size by size: first the reads, plain beside TLS, then PUT with the cold GET and the
/// DELETE of its objects. A plain run and its twin thus see the servers in the same state, and only
/// one PUT run's objects exist at a time.
fn runs(operations: &[Operation], objects: &BTreeMap<u64, u64>, sides: &[Side]) -> Vec<Cell> {
    let mut runs = Vec::new();
    for size in objects.keys().copied() {
        let plain = operations.iter().flat_map(|operation| Cell::plain(*operation, size));
        let cells =
            plain.flat_map(|cell| sides.iter().map(move |side| Cell { tls: side.tls, ..cell }));
        let (reads, mut writes): (Vec<_>, Vec<_>) = cells.partition(Cell::reads);
        writes.sort_by_key(|run| (run.tls, run.operation == Operation::Delete, run.cold));
        runs.extend(reads.into_iter().chain(writes));
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        objects = { "64MiB" = 5, "10KiB" = 100 }
        put_space = "1GiB"
        concurrency = 4
        [servers]
        plain = "http://node{1...8}:9000"
        tls = "https://node{1...8}:9000"
        access_key = "env:PATH"
        secret_key = "env:PATH"
        [load]
        machines = "client{1...2}:7761, other:1"
        secret = "env:PATH"
    "#;

    fn parse(text: &str) -> Result<Plan> {
        Plan::parse(text, Path::new(""))
    }

    /// Goal: a file becomes the runs that it means, DELETE right after the PUT whose objects it takes. Method: five
    /// operations, two sizes, two ways.
    #[test]
    fn a_file_becomes_runs() {
        let mut plan = parse(FILE).expect("sound");
        assert_eq!((plan.runs.len(), plan.sides.len(), plan.machines.len()), (24, 2, 3));
        assert_eq!(plan.sides[1].servers.endpoints[7], "https://node8:9000");
        let names: Vec<String> = plan.runs.iter().map(Cell::to_string).collect();
        assert_eq!(names[..2], ["GET 10 KiB, cached", "GET 10 KiB, cached, TLS"]);
        assert_eq!(names[6..9], ["PUT 10 KiB", "GET 10 KiB, cold", "DELETE 10 KiB"]);
        assert_eq!(names[21..], ["PUT 64 MiB, TLS", "GET 64 MiB, cold, TLS", "DELETE 64 MiB, TLS"]);
        assert_eq!(plan.read_space(), 5 * (64 << 20) + 100 * 10_240);
        assert_eq!(plan.put_objects(64 << 20), 5, "a third of 1 GiB for each machine");
        assert!(plan.outlook().starts_with("24 runs of 60 s from 3 load machines: 27 min"));
        assert_eq!([10_240, 64 << 20].map(|size| plan.fresh_objects(size, 3)), [334, 5]);
        assert_eq!(plan.page(), 5, "as many names of 10 KiB as of 64 MiB");
        plan.keep(&["get".into(), "PUT".into(), "10KiB".into(), "tls".into()]).expect("some");
        assert_eq!((plan.runs.len(), plan.sides.len()), (3, 1));
        plan.keep(&["get".into(), "cold".into()]).expect("one");
        assert!(plan.runs.len() == 1 && plan.runs[0].cold);
        assert!(plan.keep(&["list".into()]).is_err() && plan.keep(&["1MiB".into()]).is_err());
    }

    /// Goal: what cannot be meant is refused with the word that is wrong. Method: one fault at a time.
    #[test]
    fn faults_are_named() {
        let faults = [
            ("concurrency = 4", "concurency = 4", "concurency"),
            ("concurrency = 4", "concurrency = 0", "concurrency"),
            ("\"10KiB\"", "\"10XB\"", "10XB"),
            ("\"10KiB\"", "\"6GiB\"", "6GiB"),
            ("\"10KiB\"", "\"65536KiB\"", "twice"),
            ("= 100 }", "= 0 }", "10KiB"),
            ("put_space = \"1GiB\"", "put_space = \"100MiB\"", "put_space"),
            ("concurrency = 4", "warm_up = 4000", "warm_up"),
            ("secret = \"env:PATH\"\n    ", "", "secret"),
            ("put_space", "operations = [\"COPY\"]\nput_space", "COPY"),
            ("put_space", "operations = [\"get\", \"GET\"]\nput_space", "twice"),
            ("http://node{1...8}", "https://node{1...8}", "begin with http://"),
            ("http://node{1...8}:9000", "http://node/path", "http://node/path"),
            ("{1...2}", "{2...1}", "machines"),
            ("[load]", "[load]\nown_node = true", "one load machine for each server"),
            ("put_space", "cached_space = \"much\"\nput_space", "cached_space"),
            ("secret_key = \"env:PATH\"", "secret_key = \"hunter2\"", "secret_key"),
            ("secret_key = \"env:PATH\"", "secret_key = \"env:NO_SUCH\"", "NO_SUCH"),
        ];
        for (from, to, word) in faults {
            assert!(FILE.contains(from), "{from}");
            let error = format!("{:#}", parse(&FILE.replacen(from, to, 1)).err().expect(to));
            assert!(error.contains(word) && !error.contains("hunter2"), "{to}: {error}");
        }
    }

    /// Goal: the files that are shipped are sound. Method: read them; what they name is given here.
    #[test]
    fn shipped_files_are_sound() {
        let cluster = include_str!("../../matrix/cluster.toml");
        let cluster = cluster.replace("env:HOLDFAST_ROOT_USER", "env:PATH");
        let cluster = cluster.replace("env:HOLDFAST_ROOT_PASSWORD", "env:PATH");
        let cluster = cluster.replace("env:TESTBED_SECRET", "env:PATH").replace("ca = ", "# ca = ");
        let plan = parse(&cluster).expect("sound");
        assert_eq!((plan.runs.len(), plan.machines.len()), (36, 8));
    }
}
