//! `adminctl site`: a read-only standby cluster, and failover to it.

use std::time::{Duration, UNIX_EPOCH};

use clap::Subcommand;
use holdfast_diagnosis::{SiteStatusView, find_unconfirmed_revocations};
use holdfast_preflight::text::printable;
use holdfast_types::{
    amount::parse_bytes,
    view::{ClusterRole, NewStandby, SiteView},
};

use crate::{
    client::{Client, ClientError, routes},
    losses::{LossList, LossOptions, LossPrompt},
    replicate::add::destination_keys,
    tables::print,
};

const POLL_EVERY: Duration = Duration::from_millis(500);

/// Waiting ends after this many polls in a row have reported a problem, which takes a minute.
const PROBLEM_POLLS_MAX: u32 = 120;

/// The time limit for a site command. Such a command changes the role of every bucket, and there
/// may be thousands of buckets.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Subcommand)]
pub(crate) enum SiteCommand {
    /// Make an empty cluster the standby of this one, or change the settings of the pair.
    ///
    /// Set DESTINATION_ACCESS_KEY and DESTINATION_SECRET_KEY to the keys of an administrator of
    /// the standby. They are not stored.
    Add(AddStandbyArgs),
    /// Show this cluster's role and the recovery point. Works at both sites.
    Status,
    /// Swap the roles of both sites without losing a write. Run it at the primary.
    Switch {
        /// Stop a switch that is still sending changes, and accept writes again.
        #[arg(long)]
        cancel: bool,
    },
    /// Make this site the primary, because the primary is lost, or to take a promotion back.
    ///
    /// If both sites were the primary, or the primary has lost data, run this at the site whose
    /// data and users you want to keep, and then `site rejoin` at the other one. After `site
    /// remove` at a standby, run this there to make it pass /_health/primary. The command is
    /// refused while the other site passes that check and is no longer linked with this one.
    Promote {
        /// Accept that changes after the recovery point may be missing.
        #[arg(long)]
        force: bool,
        /// Say what would be given up, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Make this former primary the standby. Its unsent writes are saved in a rescue bucket.
    Rejoin {
        #[command(flatten)]
        options: LossOptions,
    },
    /// Make this cluster independent and writable. It keeps its data, and needs no other site.
    Remove {
        #[command(flatten)]
        options: LossOptions,
    },
}

#[derive(clap::Args)]
pub(crate) struct AddStandbyArgs {
    /// The standby's load balancer, or several of its nodes, as http(s)://HOST:PORT.
    #[arg(required = true, value_name = "URL")]
    urls: Vec<String>,
    /// A URL at which the standby reaches this cluster. Repeat it for several nodes. Defaults to
    /// --endpoint.
    #[arg(long, value_name = "URL")]
    primary_url: Vec<String>,
    /// Limit replication to this many bytes per second, such as 50M or 48MiB.
    #[arg(long, value_parser = parse_bytes)]
    bandwidth: Option<u64>,
    /// Accept SSE-C writes without replicating them. By default they are refused.
    #[arg(long)]
    exclude_sse_c: bool,
    /// Give up the state of a former partner that has left the pair. That cluster becomes read-only
    /// and serves only root, until `site rejoin` there has replaced its data and users.
    #[arg(long)]
    give_up_other: bool,
}

pub(crate) async fn run(
    client: &Client,
    command: &SiteCommand,
    json: bool,
) -> Result<String, ClientError> {
    let before = client.call(routes::SITE, &[]).await?;
    let client = &client.at(client.endpoint())?.with_timeout(COMMAND_TIMEOUT);
    if matches!(command, SiteCommand::Promote { .. }) {
        for note in &before.site.notes {
            eprintln!("note: {note}");
        }
    }
    let view = match command {
        SiteCommand::Status => before,
        SiteCommand::Add(args) => add(client, args).await?,
        SiteCommand::Switch { cancel: true } => {
            client.call(routes::SITE_SWITCH, &[("cancel", "true")]).await?
        }
        SiteCommand::Switch { cancel: false } => {
            if before.site.role == ClusterRole::Standby {
                eprintln!("This cluster is the standby already. To switch back, use the primary.");
            }
            let view = client.call(routes::SITE_SWITCH, &[]).await?;
            for destination in &view.site.stopped_destinations {
                eprintln!("warning: the {destination} stops while this cluster is the standby");
            }
            for difference in &view.differences {
                eprintln!("warning: {difference}");
            }
            let differences = view.differences.clone();
            SiteStatusView { differences, ..wait_until_standby(client, view).await? }
        }
        SiteCommand::Promote { force, dry_run } if *force || *dry_run => {
            return promote(client, &before.site, *dry_run, json).await;
        }
        SiteCommand::Promote { .. } => {
            return Err(ClientError::InvalidArguments(format!(
                "nothing was changed: this cluster is {}. If the primary works, run `adminctl site \
                 switch` there, which loses nothing; otherwise pass --force",
                summary(&before.site)
            )));
        }
        SiteCommand::Rejoin { options } => return rejoin(client, *options, json).await,
        SiteCommand::Remove { options } => {
            return remove(client, &before.site, *options, json).await;
        }
    };
    print(json, &view, || describe(&view))
}

async fn promote(
    client: &Client,
    before: &SiteView,
    dry_run: bool,
    json: bool,
) -> Result<String, ClientError> {
    let mut losses = LossList::new(LossOptions::confirmed(dry_run), json);
    losses.add_unnamed(&describe_unreceived(before))?;
    if matches!(before.role, ClusterRole::Demoted | ClusterRole::Primary) {
        losses.add(client, routes::SITE_LOSSES, &[("promote", "true")]).await?;
    }
    let effect = "This cluster becomes the primary, without the changes that it has not received.";
    let send = async {
        let view = client.call(routes::SITE_PROMOTE, &[]).await?;
        if before.role == ClusterRole::Demoted {
            eprintln!("Run `adminctl site rejoin` at the other site to make it the standby.");
        } else if before.role != ClusterRole::Primary && view.site.promoted_from_micros.is_none() {
            eprintln!(
                "No recovery point was known at the promotion, so any object may be missing."
            );
        }
        print(json, &view, || describe(&view))
    };
    losses.carry_out(effect, LossPrompt::IfListed, send).await
}

async fn rejoin(client: &Client, options: LossOptions, json: bool) -> Result<String, ClientError> {
    let mut losses = LossList::new(options, json);
    losses.add(client, routes::SITE_LOSSES, &[("rejoin", "true")]).await?;
    losses
        .add_unnamed("deletes that left no delete marker, which look like the primary's writes")?;
    let effect = "Unsent writes are moved to a rescue bucket, and unsent deletes are undone.";
    let send = async {
        let view = wait_until_standby(client, client.call(routes::SITE_REJOIN, &[]).await?).await?;
        print(json, &view, || describe(&view))
    };
    losses.carry_out(effect, LossPrompt::IfListed, send).await
}

async fn remove(
    client: &Client,
    before: &SiteView,
    options: LossOptions,
    json: bool,
) -> Result<String, ClientError> {
    let mut losses = LossList::new(options, json);
    match before.role {
        ClusterRole::Standby => losses.add_unnamed(&describe_unreceived(before))?,
        _ => losses.add(client, routes::SITE_LOSSES, &[]).await?,
    }
    let effect = "Replication stops, and this cluster accepts writes on its own.";
    let send = async {
        let view = client.call(routes::SITE_REMOVE, &[]).await?;
        print(json, &view, || describe(&view))
    };
    losses.carry_out(effect, LossPrompt::Always, send).await
}

fn describe_unreceived(view: &SiteView) -> String {
    format!(
        "the changes that only the other site has, because only it knows their keys; if it still \
         runs, `adminctl site rejoin --dry-run` there lists them. The recovery point is {}",
        recovery_point(view)
    )
}

async fn add(client: &Client, args: &AddStandbyArgs) -> Result<SiteStatusView, ClientError> {
    let (access_key, secret_key) = destination_keys()?;
    let mut own_endpoints = args.primary_url.clone();
    if own_endpoints.is_empty() {
        own_endpoints.push(client.endpoint().to_owned());
    }
    if args.urls.iter().chain(&own_endpoints).any(|url| url.starts_with("http://")) {
        eprintln!("warning: with http://, objects and the link key travel unencrypted");
    }
    let standby = NewStandby {
        endpoints: args.urls.clone(),
        own_endpoints,
        access_key,
        secret_key,
        bandwidth: args.bandwidth.unwrap_or_default(),
        exclude_sse_c: args.exclude_sse_c,
    };
    let query = args.give_up_other.then_some(("give-up-other", "true"));
    client.fetch(routes::SITE_ADD, query.as_slice(), &standby).await?.parse()
}

/// Waits until a switch or a rejoin has made this cluster the standby. The cluster continues the
/// switch or rejoin even if adminctl exits.
async fn wait_until_standby(
    client: &Client,
    mut view: SiteStatusView,
) -> Result<SiteStatusView, ClientError> {
    use ClusterRole::{Draining, HandingOver, Rejoining, Standby};
    let mut shown = None;
    let mut problem_polls = 0;
    while matches!(view.site.role, Draining | HandingOver | Rejoining) {
        let role = role_of(&view.site);
        if shown.replace(role) != Some(role) {
            eprintln!("This cluster is {role}.");
        }
        problem_polls = if view.site.problem.is_empty() { 0 } else { problem_polls + 1 };
        if problem_polls > PROBLEM_POLLS_MAX {
            let message = format!("{}; the cluster keeps trying", view.site.problem);
            return Err(ClientError::PartlyDone(message));
        }
        tokio::time::sleep(POLL_EVERY).await;
        view = client.call(routes::SITE, &[]).await?;
    }
    if view.site.role == Standby {
        return Ok(view);
    }
    let role = view.site.role.description();
    Err(ClientError::PartlyDone(format!("another command intervened, and this cluster is {role}")))
}

/// Prints a warning if the other site has not yet confirmed a change that revokes access. Prints
/// nothing if the caller may not read the site's status.
pub(crate) async fn warn_of_revocations(client: &Client) {
    let view = client.call(routes::SITE, &[]).await.unwrap_or_default();
    if let Some(problem) = find_unconfirmed_revocations(&view) {
        eprintln!("warning: {}", problem.what);
    }
}

/// The role and the recovery point in one line.
pub(crate) fn summary(view: &SiteView) -> String {
    format!("{}, and the recovery point is {}", role_of(view), recovery_point(view))
}

/// A sentence for each mirror or replication destination that gets no changes, because it is
/// configured only at the read-only site.
pub(crate) fn stopped_destinations(view: &SiteView) -> impl Iterator<Item = String> {
    view.stopped_destinations
        .iter()
        .map(|it| format!("{it}; to continue it, add it at the primary"))
}

const fn role_of(view: &SiteView) -> &'static str {
    if view.is_comparing { "comparing both sites for a switch" } else { view.role.description() }
}

fn describe(view: &SiteStatusView) -> String {
    let revocations = view.unconfirmed_revocations.iter();
    revocations.fold(describe_role(&view.site), |text, it| {
        format!("{text}\n{:<16}{} ({})", "not arrived", printable(&it.what), time(it.time_micros))
    })
}

fn describe_role(view: &SiteView) -> String {
    let role = role_of(view);
    if view.role == ClusterRole::None {
        let first = format!("this cluster is {role}; `adminctl site add URL` adds a standby");
        return view.notes.iter().fold(first, |text, note| text + "\nnote: " + note);
    }
    let is_writable = view.role.accepts_changes() || view.is_comparing;
    let access = if is_writable { "accepts writes" } else { "read-only" };
    let promotion = |at| format!("with every write that was acknowledged before {}", time(at));
    let rows = [
        ("this cluster", format!("{role} ({access}), term {}", view.term)),
        ("promoted", view.promoted_from_micros.map(promotion).unwrap_or_default()),
        ("other site", view.peer.join(", ")),
        ("recovery point", recovery_point(view)),
        ("problem", view.problem.clone()),
        ("rescue bucket", view.rescue_bucket.clone()),
    ];
    let rows = rows.into_iter().chain(stopped_destinations(view).map(|text| ("stopped", text)));
    let rows = rows.chain(view.notes.iter().map(|note| ("note", note.clone())));
    let rows = rows.filter(|(_, text)| !text.is_empty());
    rows.map(|(name, text)| format!("{name:<16}{text}")).collect::<Vec<_>>().join("\n")
}

fn recovery_point(view: &SiteView) -> String {
    let Some((at, lag)) = view.recovery_point_micros.zip(view.lag_seconds) else {
        return "unknown until the standby has caught up".to_owned();
    };
    format!("{} ({} ago)", time(at), humantime::format_duration(Duration::from_secs(lag)))
}

fn time(micros: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_micros(micros)).to_string()
}
