//! The cluster documents through which nodes and gateways communicate, because nodes may be unable
//! to connect to gateways.
//!
//! A *pin* is a request whose data stays cached.
//!
//! The [`CachePlan`] has the requests, and a slot for each gateway. A gateway writes its reports to
//! its slot's own document, so gateways do not contend. Slots are reused, because documents are
//! never deleted. `holdfastd cache` has a slot like a gateway, and a node writes its reports.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_admin_api::matches_machine;
use holdfast_diagnosis::GatewayCacheView;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    documents::{DocumentFormat, JsonDocument},
};
use holdfast_hub::cache_plan_format;
use holdfast_types::{ClusterLevel, seam::Clock};
use serde::{Deserialize, Serialize};

use super::target::WarmTarget;

pub(crate) const PLAN: DocumentFormat<CachePlan> = cache_plan_format();

/// The report in each slot, by its number.
pub(crate) const REPORTS: DocumentFormat<GatewayReport> = DocumentFormat::json("cache-gateway-");

/// A gateway reports at least this often.
pub(super) const REPORT_SECONDS: u64 = 5;

/// A gateway is unreachable after this long without a report. That is well over
/// [`REPORT_SECONDS`] plus the skew of clocks that the cluster tolerates.
pub(super) const SILENT_SECONDS: u64 = 30;

/// A gateway is dropped from the list after this long without a report. If such a gateway is still
/// running, it cannot reach the cluster and so cannot serve requests either. It joins again once it
/// reaches the cluster.
pub(super) const GONE_SECONDS: u64 = 300;

/// A request without a pin ends after this long, so that new gateways do not fetch old models.
const REQUEST_SECONDS: u64 = 86_400;

/// No cache joins while this many machines are listed. A gateway always does.
const SLOTS_MAX: usize = 2_000;

/// The error code for a cache that gets no slot.
pub(super) const TOO_MANY_CACHES: &str = "TooManyCaches";

const READS_AT_ONCE: usize = 32;

/// What operators have requested, and which gateways there are.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CachePlan {
    /// Oldest first.
    pub(super) requests: Vec<WarmRequest>,
    pub(super) slots: BTreeMap<u32, GatewaySlot>,
}

impl CachePlan {
    /// The active requests for a machine.
    pub(super) fn requests_for(&self, name: &str, now: u64) -> impl Iterator<Item = &WarmRequest> {
        self.requests.iter().filter(move |it| it.is_active(now) && it.is_for(name))
    }

    fn slot_of(&self, instance: &str) -> Option<u32> {
        self.slots.iter().find(|(_, slot)| slot.instance == instance).map(|(number, _)| *number)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WarmRequest {
    /// Changes when the request is repeated, so that no earlier report satisfies it.
    pub(super) id: String,
    pub(super) target: WarmTarget,
    pub(super) pinned: bool,
    pub(super) created_seconds: u64,
    /// Patterns for the names of the machines that it is for, sorted. Empty for all machines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) machines: Vec<String>,
}

impl WarmRequest {
    /// Identifies the request. One target can have several requests, for different files or
    /// machines.
    pub(super) fn name(&self) -> String {
        let files = format!("{}{}", self.target, self.target.patterns);
        match self.machines.is_empty() {
            true => files,
            false => format!("{files} on {}", self.machines.join(",")),
        }
    }

    pub(super) fn is_for(&self, gateway: &str) -> bool {
        self.machines.is_empty() || self.machines.iter().any(|it| matches_machine(it, gateway))
    }

    pub(super) const fn is_active(&self, now_seconds: u64) -> bool {
        self.pinned || now_seconds < self.created_seconds.saturating_add(REQUEST_SECONDS)
    }
}

/// The process that has a slot.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct GatewaySlot {
    pub(super) name: String,
    /// Random for each start. A cache's also has its access key (see [`keyed_instance`]).
    pub(super) instance: String,
    pub(super) has_cache: bool,
    pub(super) joined_seconds: u64,
}

/// The instance of a cache, which no other key and no gateway can have.
pub(super) fn keyed_instance(own: &str, access_key: &str) -> String {
    let own: String = own.chars().filter(char::is_ascii_hexdigit).take(16).collect();
    format!("{own}@{access_key}")
}

/// `None` for a gateway.
fn access_key_of(instance: &str) -> Option<&str> {
    Some(instance.split_once('@')?.1)
}

/// What a gateway or a cache says about itself.
#[derive(Serialize, Deserialize)]
pub(crate) struct MachineReport {
    pub(super) instance: String,
    /// Whether this is its first report since it started.
    pub(super) is_new: bool,
    /// `None` when it stops. The requests in it are named by their IDs.
    pub(super) view: Option<GatewayCacheView>,
}

/// The document of a slot. The requests in its view are named by their IDs.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GatewayReport {
    pub(super) instance: String,
    pub(super) written_seconds: u64,
    pub(super) view: GatewayCacheView,
    /// Without `false` here, release 0.5 fails the machine's requests with `--on`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ignores_machines: Option<bool>,
}

pub(crate) struct CacheDocuments {
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    plan: JsonDocument<CachePlan>,
}

impl CacheDocuments {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>) -> Self {
        Self { plan: JsonDocument::new(PLAN, store.clone(), clock.clone()), store, clock }
    }

    pub(super) fn now_seconds(&self) -> u64 {
        self.clock.wall_micros() / 1_000_000
    }

    pub(super) async fn plan(&self) -> Result<Arc<CachePlan>, StoreError> {
        self.plan.read().await
    }

    /// Changes the plan, and drops the requests that have ended.
    pub(super) async fn change<R, E: From<StoreError>>(
        &self,
        edit: impl Fn(&mut CachePlan) -> Result<R, E>,
    ) -> Result<R, E> {
        let now = self.now_seconds();
        let edit = |plan: &mut CachePlan| {
            plan.requests.retain(|request| request.is_active(now));
            edit(plan)
        };
        self.plan.try_change(edit).await
    }

    /// The last report of each gateway; an empty one if it has only joined.
    pub(super) async fn reports(&self, plan: &CachePlan) -> Result<Vec<GatewayReport>, StoreError> {
        let reads: Vec<_> = plan.slots.iter().map(|(slot, it)| self.report(*slot, it)).collect();
        stream::iter(reads).buffered(READS_AT_ONCE).try_collect().await
    }

    async fn report(&self, slot: u32, owner: &GatewaySlot) -> Result<GatewayReport, StoreError> {
        let report = REPORTS.read_one(&*self.store, &slot.to_string()).await?.content;
        if report.instance == owner.instance {
            return Ok(report);
        }
        let GatewaySlot { name, instance, has_cache, joined_seconds } = owner.clone();
        let view = GatewayCacheView { name, has_cache, ..GatewayCacheView::default() };
        Ok(GatewayReport {
            instance,
            written_seconds: joined_seconds,
            view,
            ignores_machines: None,
        })
    }

    /// Whether a cache has a slot, or can get one.
    pub(super) async fn has_slot_for(
        &self,
        plan: &CachePlan,
        instance: &str,
    ) -> Result<bool, StoreError> {
        if plan.slots.len() < SLOTS_MAX || plan.slot_of(instance).is_some() {
            return Ok(true);
        }
        Ok(self.reports(plan).await?.iter().any(|report| self.is_gone(report)))
    }

    /// Stores a machine's report in its slot, or frees the slot if the machine stops.
    pub(super) async fn record(&self, report: MachineReport) -> Result<(), StoreError> {
        let MachineReport { instance, is_new, view } = report;
        let Some(view) = view else {
            let remove = |plan: &mut CachePlan| {
                plan.slots.retain(|_, slot| slot.instance != instance);
                Ok(())
            };
            return self.change(remove).await;
        };
        let plan = self.plan().await?;
        let slot = match plan.slot_of(&instance) {
            Some(slot) => slot,
            None => self.join(&plan, &instance, is_new, &view).await?,
        };
        let written_seconds = self.now_seconds();
        let ignores_machines = (self.store.level() < ClusterLevel::RECORDS).then_some(false);
        let report = GatewayReport { instance, written_seconds, view, ignores_machines };
        let old = REPORTS.read_one(&*self.store, &slot.to_string()).await?;
        // If the slot's previous owner has written meanwhile, the next report succeeds.
        REPORTS.replace(&*self.store, &old, &report).await.map(drop)
    }

    /// Takes a slot, and frees those of machines that are gone.
    async fn join(
        &self,
        plan: &CachePlan,
        instance: &str,
        is_new: bool,
        view: &GatewayCacheView,
    ) -> Result<u32, StoreError> {
        // A starting machine frees any slot with its own name and key, which is usually left from
        // its previous run. If the slot belongs to another running machine of the same name, that
        // machine joins again, and then both are listed.
        let is_predecessor = |report: &GatewayReport| {
            is_new
                && report.view.name == view.name
                && access_key_of(&report.instance) == access_key_of(instance)
        };
        let mut gone = self.reports(plan).await?;
        gone.retain(|report| self.is_gone(report) || is_predecessor(report));
        let own = GatewaySlot {
            name: view.name.clone(),
            instance: instance.to_owned(),
            has_cache: view.has_cache,
            joined_seconds: self.now_seconds(),
        };
        let add = |plan: &mut CachePlan| {
            let is_kept =
                |id: &String| *id != own.instance && gone.iter().all(|it| it.instance != *id);
            plan.slots.retain(|_, slot| is_kept(&slot.instance));
            let free = (0..u32::MAX).find(|slot| !plan.slots.contains_key(slot)).unwrap_or(0);
            plan.slots.insert(free, own.clone());
            Ok(free)
        };
        self.change(add).await
    }

    fn is_gone(&self, report: &GatewayReport) -> bool {
        self.now_seconds().abs_diff(report.written_seconds) >= GONE_SECONDS
    }
}
