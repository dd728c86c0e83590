//! Watches all hosts: records panics, counts rare paths, and prints logs on request.
//!
//! A rare path is a log event with a `rare_path` field. Nothing here may change a run, so that a
//! seed has the same trace with and without logs: spans stay off, and no hash map is created.

use std::{
    collections::BTreeMap,
    fmt::{Debug, Write as _},
    io::Write as _,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use holdfast_testbed::simulate::{CLIENT_HOST, Report};
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    subscriber::Interest,
};
use tracing_subscriber::{
    Layer,
    filter::Targets,
    layer::{Context, SubscriberExt as _},
};

const RARE_PATH: &str = "rare_path";

/// A task that is restarted may panic again and again.
const VIOLATIONS_MAX: usize = 20;

static VIOLATIONS: Mutex<Vec<String>> = Mutex::new(Vec::new());
static RARE_PATHS: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());
static HOST_NAMES: Mutex<Vec<(Id, String)>> = Mutex::new(Vec::new());
static IS_KILLING: AtomicBool = AtomicBool::new(false);

/// Starts watching, and prints the events that `filter` selects.
pub(crate) fn install(filter: Targets) {
    let subscriber = tracing_subscriber::registry().with(EventObserver { filter });
    tracing::subscriber::set_global_default(subscriber).expect("there is no other subscriber");
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !IS_KILLING.load(Relaxed) {
            record_violation(&panic.to_string());
            print_panic(panic);
        }
    }));
}

/// Names the host that is running.
pub(crate) fn name_host(name: &str) {
    HOST_NAMES.lock().push((Handle::current().id(), name.to_owned()));
}

/// Fails the run.
pub(crate) fn record_violation(what: &str) {
    let mut violations = VIOLATIONS.lock();
    if violations.len() < VIOLATIONS_MAX {
        violations.push(format!("{}: {what}", time_and_host()));
    }
}

/// Ignores what destructors do during `kill`, because those of a killed process never run.
pub(crate) fn while_killing(kill: impl FnOnce()) {
    IS_KILLING.store(true, Relaxed);
    kill();
    IS_KILLING.store(false, Relaxed);
}

/// Panics come first, because they may have caused the other violations.
pub(crate) fn add_findings(report: &mut Report) {
    report.violations.splice(..0, VIOLATIONS.lock().drain(..));
    report.rare_paths.append(&mut RARE_PATHS.lock());
}

fn time_and_host() -> String {
    let Some(elapsed) = turmoil::sim_elapsed() else { return "between ticks".to_owned() };
    let runtime = Handle::try_current().ok().map(|handle| handle.id());
    let names = HOST_NAMES.lock();
    let host = names.iter().find(|(id, _)| Some(*id) == runtime);
    format!("{:.3} s {}", elapsed.as_secs_f64(), host.map_or(CLIENT_HOST, |(_, name)| name))
}

struct EventObserver {
    filter: Targets,
}

impl EventObserver {
    fn prints(&self, event: &Metadata<'_>) -> bool {
        self.filter.would_enable(event.target(), event.level())
    }

    fn wants(&self, site: &Metadata<'_>) -> bool {
        site.is_event() && (self.prints(site) || site.fields().field(RARE_PATH).is_some())
    }
}

impl<S: Subscriber> Layer<S> for EventObserver {
    fn register_callsite(&self, site: &'static Metadata<'static>) -> Interest {
        if self.wants(site) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, site: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.wants(site)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if IS_KILLING.load(Relaxed) {
            return;
        }
        let mut fields = EventFields::default();
        event.record(&mut fields);
        if let Some(path) = fields.rare_path {
            *RARE_PATHS.lock().entry(path).or_default() += 1;
        }
        let site = event.metadata();
        if self.prints(site) {
            let origin = time_and_host();
            let line = format!("{origin} {} {}:{}\n", site.level(), site.target(), fields.text);
            // A closed pipe must not change the run.
            let _ = std::io::stderr().write_all(line.as_bytes());
        }
    }
}

#[derive(Default)]
struct EventFields {
    text: String,
    rare_path: Option<String>,
}

impl Visit for EventFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            RARE_PATH => self.rare_path = Some(value.to_owned()),
            _ => self.record_debug(field, &value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let _ = match field.name() {
            "message" => write!(self.text, " {value:?}"),
            name => write!(self.text, " {name}={value:?}"),
        };
    }
}
