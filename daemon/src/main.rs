//! `holdfastd`: the process of a node or a gateway.

use std::{collections::HashMap, ffi::OsString, path::Path, process::ExitCode, sync::Arc};

use holdfast_daemon::{
    config::{
        Config, DEFAULT_DATA, bitnami,
        cache::CacheSettings,
        cli::{CacheArgs, Cli, CsiArgs, DaemonCommand, SalvageArgs},
        environment::Environment,
        generated_secrets,
        minio::{self, Translated},
        provision::ProvisionSettings,
        settings_files::{self, SettingsFiles},
    },
    linux::LinuxPlatform,
    observe::{
        output::{self, OutputStream},
        telemetry,
    },
    run::{self, StopSignal},
    salvage,
    system::{allocator, clock_and_random::SystemClock, program::Program, runtimes::Runtimes},
};
use holdfast_node::{
    drives::handover,
    failure::FatalError,
    system::ending::{ExitReason, STOPPED},
};
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

fn main() -> ExitCode {
    allocator::start();
    generated_secrets::create_private();
    let program = Program::of_this_process();
    let cli = Cli::of(std::env::args_os()).unwrap_or_else(|error| error.exit());
    if let Some(DaemonCommand::Salvage(args)) = &cli.command {
        let code = start_salvage(cli.clone(), args).unwrap_or_else(|failure| fail(&failure));
        output::flush();
        return code;
    }
    let ended = match &cli.command {
        Some(DaemonCommand::Cache(args)) => start_cache(&cli, args),
        Some(DaemonCommand::Csi(args)) => start_csi(args),
        _ => start(cli),
    };
    output::flush();
    let failure = match ended {
        Ok(ExitReason::Restart) => {
            let error = program.start_again();
            let cause = format!("cannot restart {}: {error}", program.path().display());
            FatalError::new(cause, "start the node manually")
        }
        Ok(ExitReason::Stop) if std::env::var_os("NOTIFY_SOCKET").is_some() => {
            return ExitCode::from(STOPPED);
        }
        Ok(ExitReason::Stop | ExitReason::Signal) => return ExitCode::SUCCESS,
        Err(failure) => failure,
    };
    fail(&failure)
}

fn fail(failure: &FatalError) -> ExitCode {
    OutputStream::Stderr.print(&format!("holdfastd: {}\n  fix: {}", failure.cause, failure.cure));
    output::flush();
    ExitCode::FAILURE
}

/// Reads a node's settings for their keys. Its volumes and addresses need not exist here.
fn start_salvage(mut cli: Cli, args: &SalvageArgs) -> Result<ExitCode, FatalError> {
    let mut translated = translate(variables(), &mut cli)?;
    translated.variables.retain(|name, _| {
        let Some(setting) = name.strip_prefix("HOLDFAST_") else { return true };
        ["KMS_", "CLUSTER_SECRET", "CERTS_DIR"].iter().any(|kept| setting.starts_with(kept))
    });
    salvage::run(args, &read(&cli, &translated)?.1)
}

/// Runs a cache. It reads none of MinIO's settings.
fn start_cache(cli: &Cli, args: &CacheArgs) -> Result<ExitReason, FatalError> {
    let is_open = |setting: &str| cli.leaves_open(setting);
    let Environment { settings: env, notes, .. } =
        Environment::settle(variables(), is_open, |path| std::fs::read_to_string(path))?;
    let base =
        std::env::current_dir().map_err(|e| machine("cannot read the working directory", e))?;
    let settings = CacheSettings::read(args, &env, &base.to_string_lossy())?;
    allocator::adapt_to_memory(settings.memory_bytes);
    let handed_over = handover::leave_root(None, Arc::new(SystemClock::default()))?;
    output::queue_panics();
    let runtimes = Runtimes::start(settings.runtimes);
    let runtimes = runtimes.map_err(|e| machine("cannot start threads", e))?;
    let within = runtimes.first.enter();
    let telemetry = telemetry::start(&env, settings.listen.port, settings.connector())?;
    drop(within);
    handed_over.iter().for_each(|line| tracing::info!("{line}"));
    notes.iter().chain(&settings.warnings).for_each(|note| tracing::warn!("{note}"));
    let outcome = runtimes.first.block_on(async {
        let stop = stop_signal().map_err(|e| machine("cannot install signal handlers", e))?;
        run::cache::run(&LinuxPlatform::new(&env), settings, &env, stop, runtimes.others()).await
    });
    telemetry.end();
    runtimes.abandon();
    outcome.map(|()| ExitReason::Signal)
}

/// Runs the CSI plugin, which stays root because it mounts.
fn start_csi(args: &CsiArgs) -> Result<ExitReason, FatalError> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|e| machine("cannot start threads", e))?;
    runtime.block_on(async {
        let stop = stop_signal().map_err(|e| machine("cannot install signal handlers", e))?;
        run::csi::run(args.clone(), variables(), stop).await
    })?;
    Ok(ExitReason::Signal)
}

/// Runs the process. What it refuses is told with the lines of the files to mend.
fn start(mut cli: Cli) -> Result<ExitReason, FatalError> {
    let variables = variables();
    let translated = translate(variables.clone(), &mut cli).map_err(|failure| {
        SettingsFiles::read(&variables).locate(failure, &variables, |name| Some(name.to_owned()))
    })?;
    run_with(&cli, &translated).map_err(|failure| {
        let (failure, variables) = (translated.in_their_words(failure), &translated.variables);
        SettingsFiles::read(variables).locate(failure, variables, |name| {
            let is_open = name.strip_prefix("HOLDFAST_").is_none_or(|name| cli.leaves_open(name));
            is_open.then(|| translated.variable_of(name).to_owned())
        })
    })
}

fn variables() -> HashMap<String, String> {
    let text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(text).collect()
}

/// Checks that another start would find its settings and certificates: files may have changed, or be root's alone, whom
/// this process has left.
fn check_start() -> Result<(), FatalError> {
    let fatal = |error: clap::Error| FatalError::new(error.to_string(), "start the node manually");
    let mut cli = Cli::of(std::env::args_os()).map_err(fatal)?;
    let translated = translate(variables(), &mut cli)?;
    let (_, config) = read(&cli, &translated).map_err(|it| translated.in_their_words(it))?;
    config.open_certs()?;
    Ok(())
}

fn machine(what: &str, error: std::io::Error) -> FatalError {
    FatalError::new(format!("{what}: {error}"), "check the machine's limits and start again")
}

/// All that a start reads.
fn read(cli: &Cli, translated: &Translated) -> Result<(Environment, Config), FatalError> {
    let settled = Environment::settle(
        translated.variables.clone(),
        |setting| cli.leaves_open(setting),
        |path| std::fs::read_to_string(path),
    )?;
    if cli.leaves_open("VOLUMES") && !Path::new(DEFAULT_DATA).exists() {
        settled.check_new_store()?;
        SettingsFiles::read(&settled.settings).check_volumes(&settled.settings)?;
    }
    let base =
        std::env::current_dir().map_err(|e| machine("cannot read the working directory", e))?;
    let is_folder = |name: &str| Path::new(name).is_dir();
    let config = Config::read(cli, &settled.settings, &base.to_string_lossy(), &is_folder)?;
    bitnami::check(&config, |name| translated.get(name))?;
    if !matches!(cli.command, Some(DaemonCommand::Salvage(_))) {
        config.check_protection(&settled.settings)?;
    }
    let provision = ProvisionSettings::load(&settled.settings);
    let commit = env!("BUILD_COMMIT");
    Ok((settled, Config { is_for_minio: translated.is_used(), provision, commit, ..config }))
}

fn run_with(cli: &Cli, translated: &Translated) -> Result<ExitReason, FatalError> {
    let (Environment { settings: env, notes, .. }, config) = read(cli, translated)?;
    plant(&env)?;
    allocator::adapt_to_memory(config.memory_bytes);
    let handed_over =
        handover::leave_root(config.handover_volumes(), Arc::new(SystemClock::default()))?;
    output::queue_panics();
    let runtimes = Runtimes::start(config.runtimes);
    let runtimes = runtimes.map_err(|e| machine("cannot start threads", e))?;
    let within = runtimes.first.enter();
    let telemetry = telemetry::start(&env, config.listen.port, config.connector())?;
    drop(within);
    for proxy in config.outbound_proxies.describe() {
        match proxy {
            Ok(name) => tracing::info!("using {name}, except for NO_PROXY and the cluster's nodes"),
            Err(why) => tracing::warn!("{why}; requests that need this proxy will fail"),
        }
    }
    translated.log_lines.iter().chain(&handed_over).for_each(|line| tracing::info!("{line}"));
    let notes =
        notes.into_iter().map(|note| translated.in_their_words(FatalError::new(note, "")).cause);
    translated.notes.iter().cloned().chain(notes).for_each(|note| tracing::warn!("{note}"));
    let outcome = runtimes.first.block_on(async {
        let stop = stop_signal().map_err(|e| machine("cannot install signal handlers", e))?;
        let platform = Arc::new(LinuxPlatform::new(&env));
        run::run(platform, config, &env, stop, Arc::new(check_start), runtimes.others()).await
    });
    telemetry.end();
    // Only background work is left, which a crash would end in the same way.
    runtimes.abandon();
    outcome
}

/// Takes MinIO's settings where ours are not set. A node that serves the default volumes goes on with them and their
/// keys.
fn translate(
    mut variables: HashMap<String, String>,
    cli: &mut Cli,
) -> Result<Translated, FatalError> {
    let ours = settings_files::of_our_unit();
    let has_arguments = !cli.leaves_open("VOLUMES");
    let passed_over =
        ours.and_then(|ours| minio::unit_file::pass_over(&mut variables, &ours, has_arguments));
    let is_set = variables.get("HOLDFAST_VOLUMES").is_some_and(|text| !text.is_empty());
    let has_defaults = cli.leaves_open("VOLUMES") && !is_set;
    let keeps = |file: &str| has_defaults && Path::new(DEFAULT_DATA).join(file).exists();
    let is_open = |setting: &str| match setting {
        "VOLUMES" => !keeps(""),
        "ROOT_USER" | "ROOT_PASSWORD" => !keeps("credentials"),
        _ => true,
    };
    let mut translated = Translated::of(
        variables,
        &cli.minio_flags,
        |setting| cli.leaves_open(setting) && is_open(setting),
        |path| std::fs::read_to_string(path),
    )?;
    translated.notes.extend(passed_over);
    let is_missing = |path: &str| Path::new(path).try_exists().is_ok_and(|there| !there);
    let certs = cli.common().certs_dir.clone().filter(|dir| minio::is_empty(dir, is_missing));
    // A gateway needs the directory's CAs even if it has no certificate.
    let needs_cas = cli.is_gateway_of_tls_nodes(translated.get("HOLDFAST_NODES"));
    if let (true, Some(certs)) = (translated.is_used() && !needs_cas, certs) {
        translated.notes.push(minio::without_tls("--certs-dir", &certs));
        translated.trust_cas(&certs);
        cli.take_certs_dir();
    }
    Ok(translated)
}

/// Plants the bug that the environment names. Only test builds have bugs to plant.
fn plant(env: &HashMap<String, String>) -> Result<(), FatalError> {
    let Some(name) = env.get("HOLDFAST_SABOTAGE") else { return Ok(()) };
    if !holdfast_types::sabotage::IS_AVAILABLE {
        return Err(FatalError::new(
            format!("cannot plant {name}: this build does not have the sabotage feature"),
            "use a development build, or build holdfastd with `--features sabotage`",
        ));
    }
    let bug = holdfast_types::sabotage::named(name).ok_or_else(|| {
        FatalError::new(
            format!("cannot plant {name}: there is no such bug"),
            "see `testbed torture --help`",
        )
    })?;
    tracing::warn!(?bug, "a bug is planted in this process");
    holdfast_types::sabotage::plant(bug);
    Ok(())
}

/// Resolves with the first SIGTERM or SIGINT.
fn stop_signal() -> std::io::Result<StopSignal> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(Box::pin(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    }))
}
