//! `holdfastd salvage`: supplies the keys from the node's settings, and prints the progress.

mod tiers;

use std::{
    cell::Cell,
    path::{Path, PathBuf},
    process::ExitCode,
    rc::Rc,
    time::{Duration, Instant},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_engine_api::keys::Key;
use holdfast_node::{drives::stale_drives, failure::FatalError, system::open_files};
use holdfast_placement::notation;
use holdfast_salvage::{SalvageKeys, SalvageOptions, SalvageProgress, SalvageTotals, salvage};
use holdfast_types::amount::show_bytes;

use self::tiers::TierSources;
use crate::{
    config::{Config, cli::SalvageArgs},
    kms,
    observe::output::OutputStream,
};

/// The exit code if something is lost or uncertain. 1 is for errors, and 2 for wrong usage.
const INCOMPLETE: u8 = 3;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the command.
///
/// # Errors
/// When the command cannot run, for example because an argument is wrong, a drive or key file
/// cannot be opened, or the target cannot be written.
pub fn run(args: &SalvageArgs, config: &Config) -> Result<ExitCode, FatalError> {
    _ = open_files::raise_open_files();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|error| {
        FatalError::new(format!("cannot start threads: {error}"), "check the machine's limits")
    })?;
    let _within = runtime.enter();
    let roots = kms::key_settings(config)?.roots;
    let unwrap = |id: &str, name: &str, wrapped: &[u8]| {
        let root = roots.iter().find(|root| root.id() == id).ok_or_else(|| {
            format!(
                "its root key {id} is missing; set HOLDFAST_CLUSTER_SECRET, HOLDFAST_KMS_KEY or \
                 the Vault variables as they were on the nodes"
            )
        })?;
        runtime.block_on(root.unwrap(name, wrapped)).map_err(|error| error.to_string())
    };
    let tiers = TierSources::new(args, config, &runtime)?;
    let options = SalvageOptions {
        drives: expand_drives(&args.drives)?,
        to: args.to.clone(),
        bucket: args.bucket.clone(),
        prefix: args.prefix.clone().unwrap_or_default(),
        tiers: tiers.as_ref().map(|tiers| tiers as _),
        read_progress: stale_drives::recorded_on,
        keys: SalvageKeys {
            unwrap: &unwrap,
            exported_ring: args.key_ring.as_deref().map(read_file).transpose()?,
            customer_keys: args.sse_c_keys.as_deref().map_or(Ok(Vec::new()), read_customer_keys)?,
        },
    };
    let progress = Rc::new(PrintedProgress { printed_at: Cell::new(Instant::now()) });
    let (totals, reports) =
        salvage(&options, progress).map_err(|error| FatalError::new(error.cause, error.fix))?;
    let print = |text: String| OutputStream::Stdout.print(&text);
    print(format!("Salvaged {}", describe(&totals)));
    if totals.renamed > 0 {
        let renamed = reports.with_file_name("renamed");
        print(format!("Keys that cannot be paths: {}, in {}", totals.renamed, renamed.display()));
    }
    if totals.after_backup > 0 {
        print(format!("Created during the backup, too late to be in it: {}", totals.after_backup));
    }
    if totals.in_tier > 0 {
        print(format!("Not copied, because their bodies are in tiers: {}", totals.in_tier));
    }
    if reports.join("replaced").exists() {
        print(format!("Files that differed or were deleted: {}/replaced", reports.display()));
    }
    print(format!("Paths and metadata: {}/objects.jsonl", reports.display()));
    if totals.is_complete() {
        if !options.prefix.is_empty() && totals.files == 0 {
            let cause = format!("no object has the prefix {:?}", options.prefix);
            return Err(FatalError::new(cause, "check the prefix, or omit --prefix"));
        }
        return Ok(ExitCode::SUCCESS);
    }
    print(format!("The result is incomplete or uncertain: {}/problems.jsonl", reports.display()));
    Ok(ExitCode::from(INCOMPLETE))
}

struct PrintedProgress {
    printed_at: Cell<Instant>,
}

impl PrintedProgress {
    fn note_if_due(&self, text: impl FnOnce() -> String) {
        if self.printed_at.get().elapsed() >= PROGRESS_INTERVAL {
            self.printed_at.set(Instant::now());
            self.note(&text());
        }
    }
}

impl SalvageProgress for PrintedProgress {
    fn note(&self, text: &str) {
        OutputStream::Stderr.print(text);
    }

    fn advance(&self, totals: &SalvageTotals) {
        self.note_if_due(|| format!("so far: {}", describe(totals)));
    }

    fn searching(&self, text: &str) {
        self.note_if_due(|| text.to_owned());
    }
}

fn describe(totals: &SalvageTotals) -> String {
    let SalvageTotals { files, lost, without_key, uncertain, unknown, .. } = totals;
    format!(
        "{files} files ({} verified); {lost} lost, {without_key} without their key, {uncertain} \
         uncertain, {unknown} unknown ranges or buckets",
        show_bytes(totals.bytes)
    )
}

fn expand_drives(arguments: &[String]) -> Result<Vec<PathBuf>, FatalError> {
    let mut drives = Vec::new();
    for argument in arguments {
        if Path::new(argument).exists() {
            drives.push(argument.into());
        } else {
            drives.extend(notation::expand(argument)?.into_iter().map(PathBuf::from));
        }
    }
    Ok(drives)
}

fn read_file(path: &Path) -> Result<Vec<u8>, FatalError> {
    std::fs::read(path).map_err(|error| {
        let cause = format!("cannot read {}: {error}", path.display());
        FatalError::new(cause, "check the path and its permissions")
    })
}

fn read_customer_keys(path: &Path) -> Result<Vec<Key>, FatalError> {
    let bytes = read_file(path)?;
    let decode = |line: &str| Key::from_slice(&STANDARD.decode(line).ok()?);
    let lines = || String::from_utf8_lossy(&bytes).split_whitespace().map(decode).collect();
    Key::from_slice(&bytes).map(|key| vec![key]).or_else(lines).ok_or_else(|| {
        let cause = format!("{} is not a list of SSE-C keys", path.display());
        FatalError::new(cause, "write each key of 32 bytes in Base64 on its own line")
    })
}
