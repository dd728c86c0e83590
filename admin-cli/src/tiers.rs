//! `adminctl tier`: the buckets on other S3 servers to which lifecycle rules move versions.

use std::time::Duration;

use clap::Subcommand;
use comfy_table::Cell;
use holdfast_provision::TierRequest;
use holdfast_types::view::{JobState, SecretText, TierPause, TierPhase, TierSettings, TierView};

use crate::{
    client::{Client, ClientError, routes},
    confirm::confirm,
    jobs,
    tables::{bytes, format_timestamp, number, print, table},
};

/// The time limit for a removal, which lists all versions.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The time limit for trying a remote bucket, whose server may not respond.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Subcommand)]
pub(crate) enum TierCommand {
    /// List the tiers with their usage as of their last check, and their errors.
    #[command(visible_alias = "status")]
    List,
    /// Add a tier, after checking that its bucket works and is suitable.
    ///
    /// Set TIER_ACCESS_KEY and TIER_SECRET_KEY to the remote server's credentials. Lifecycle rules
    /// then name the tier as their storage class.
    #[command(mut_arg("url", |url| url.required(true)))]
    Add(TierArgs),
    /// Change a tier. Omitted options keep their values.
    ///
    /// Set TIER_ACCESS_KEY and TIER_SECRET_KEY to change the credentials, and for a new address. A
    /// new URL must already have the tier's data.
    Edit(TierArgs),
    /// Check that a tier works, and start to compare its objects with the versions.
    Check {
        /// The tier.
        name: String,
    },
    /// Bring all data of a tier back to the drives, and move no more to it.
    Recall {
        /// The tier.
        name: String,
    },
    /// Use a tier again after a recall or a pause.
    ///
    /// The remote objects that this cluster does not use will be deleted, so first stop any other
    /// copy of this cluster for good.
    Resume {
        /// The tier.
        name: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Remove a tier that has no versions and that no rule names.
    Remove {
        /// The tier.
        name: String,
        /// Never contact its server again, and leave the unused remote objects there.
        #[arg(long)]
        abandon: bool,
    },
}

#[derive(clap::Args)]
pub(crate) struct TierArgs {
    /// The tier's name in capital letters, such as WARM.
    #[arg(index = 1)]
    name: String,
    /// The remote bucket, as http(s)://HOST[:PORT]/BUCKET[/PREFIX].
    #[arg(index = 2)]
    url: Option<String>,
    /// More endpoints of the same server, as http(s)://HOST[:PORT].
    #[arg(index = 3, value_name = "ENDPOINT")]
    more_endpoints: Vec<String>,
    /// The region to sign requests for. The default is us-east-1.
    #[arg(long)]
    region: Option<String>,
    /// The storage class of the remote objects, such as STANDARD_IA.
    #[arg(long, value_name = "CLASS")]
    storage_class: Option<String>,
    /// Send requests to BUCKET.HOST instead of HOST/BUCKET.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    virtual_hosted: Option<bool>,
    /// Days for which an unused remote object stays, for restored backups. The default is 7.
    #[arg(long, value_name = "DAYS")]
    keep_days: Option<u32>,
}

pub(crate) async fn run(
    client: Client,
    command: TierCommand,
    json: bool,
) -> Result<(String, bool), ClientError> {
    let text = match command {
        TierCommand::List => {
            client.fetch(routes::TIERS, &[], &()).await?.show(json, |all| list(all))?
        }
        TierCommand::Add(args) => store(client, args, true, json).await?,
        TierCommand::Edit(args) => store(client, args, false, json).await?,
        TierCommand::Check { name } => {
            client.with_timeout(TRIAL_TIMEOUT).call(routes::TIER_CHECK, &[("name", &name)]).await?
        }
        TierCommand::Recall { name } => return recall(&client, &name, json).await,
        TierCommand::Resume { name, yes } => {
            confirm_resume(&client, &name, yes).await?;
            client.with_timeout(TRIAL_TIMEOUT).call(routes::TIER_RESUME, &[("name", &name)]).await?
        }
        TierCommand::Remove { name, abandon } => {
            let query = [("name", name.as_str()), ("abandon", &abandon.to_string())];
            client.with_timeout(REMOVE_TIMEOUT).call(routes::TIER_REMOVE, &query).await?
        }
    };
    Ok((text, true))
}

/// A tier that is only read may have the last copies of objects.
async fn confirm_resume(client: &Client, name: &str, yes: bool) -> Result<(), ClientError> {
    let tiers = client.call(routes::TIERS, &[]).await?;
    let is_named = |it: &&TierView| it.id == name || it.settings.name.eq_ignore_ascii_case(name);
    let Some(pause) = tiers.iter().filter(is_named).find_map(|it| it.pause) else { return Ok(()) };
    let effect = format!(
        "Tier {name} is only read, because {}. Once it is resumed, the remote objects that this \
         cluster does not use will be permanently deleted.",
        pause.cause()
    );
    confirm(&effect, yes)
}

async fn store(
    client: Client,
    args: TierArgs,
    is_new: bool,
    json: bool,
) -> Result<String, ClientError> {
    let [access_key, secret_key] =
        ["TIER_ACCESS_KEY", "TIER_SECRET_KEY"].map(|name| std::env::var(name).ok());
    if is_new && (access_key.is_none() || secret_key.is_none()) {
        let message = "set TIER_ACCESS_KEY and TIER_SECRET_KEY to the remote server's credentials";
        return Err(ClientError::InvalidArguments(message.to_owned()));
    }
    let request = TierRequest {
        name: args.name,
        url: args.url,
        more_endpoints: args.more_endpoints,
        access_key,
        secret_key: secret_key.map(SecretText),
        region: args.region,
        storage_class: args.storage_class,
        virtual_hosted: args.virtual_hosted,
        keep_days: args.keep_days,
    };
    let route = if is_new { routes::TIER_ADD } else { routes::TIER_EDIT };
    let response = client.with_timeout(TRIAL_TIMEOUT).fetch(route, &[], &request).await?;
    response.show(json, |TierView { settings, .. }| {
        let TierSettings { name, keep_days, .. } = settings;
        format!(
            "tier {name} is at {}; lifecycle rules name it as the storage class {name}\n\
             a restored backup finds its objects there if it is at most {keep_days} days old",
            url(settings)
        )
    })
}

/// Starts a recall, and waits for its end. Also returns whether all versions are back.
async fn recall(client: &Client, name: &str, json: bool) -> Result<(String, bool), ClientError> {
    let job = client.call(routes::TIER_RECALL, &[("name", name)]).await?;
    let job = jobs::wait(client, routes::TIER_RECALL_JOB, vec![job]).await?.remove(0);
    let is_complete = job.state == JobState::Done && job.count("failed") == 0;
    let next = match is_complete {
        true => format!("the data of tier {name} is back; `tier remove` or `tier resume` it"),
        false => format!("tier {name} still has data; fix the cause, and repeat the command"),
    };
    Ok((print(json, &job, || format!("{}\n{next}", jobs::describe(&job)))?, is_complete))
}

fn url(TierSettings { endpoints, bucket, prefix, .. }: &TierSettings) -> String {
    format!("{}/{bucket}/{prefix}", endpoints.first().map_or("", String::as_str))
}

fn list(tiers: &[TierView]) -> String {
    if tiers.is_empty() {
        return "no tiers; add one with `adminctl tier add NAME URL`".to_owned();
    }
    let mut rows = table(&["tier", "URL", "state", "versions", "size", "unused", "last check"]);
    let mut lines = Vec::new();
    for tier in tiers {
        let name = &tier.settings.name;
        let check = tier.check.as_ref();
        let or_unknown = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        rows.add_row([
            Cell::new(name),
            Cell::new(url(&tier.settings)),
            Cell::new(state(tier)),
            number(or_unknown(check.map(|it| it.versions.to_string()))),
            number(or_unknown(check.map(|it| bytes(it.bytes)))),
            number(or_unknown(check.map(|it| bytes(it.unused_bytes)))),
            Cell::new(or_unknown(check.map(|it| format_timestamp(it.began_micros / 1_000_000)))),
        ]);
        lines.extend(remarks(tier).into_iter().map(|remark| format!("\n{name}: {remark}")));
    }
    format!("{rows}{}", lines.concat())
}

fn state(tier: &TierView) -> &'static str {
    match tier.phase {
        TierPhase::Removed => "removed",
        TierPhase::Abandoned => "abandoned",
        _ if !tier.error.is_empty() => "unreachable",
        _ if tier.pause.is_some() => "paused",
        TierPhase::Closed => "closed",
        TierPhase::Open => "open",
    }
}

fn remarks(tier: &TierView) -> Vec<String> {
    let errors = [
        ("it cannot be read", &*tier.error),
        ("the last transition failed", &tier.write_error),
        ("the last check failed", &tier.check_error),
        ("it is only read", tier.pause.map_or("", TierPause::cause)),
    ];
    let errors = errors.into_iter().filter(|(_, why)| !why.is_empty());
    let mut remarks: Vec<_> = errors.map(|(what, why)| format!("{what}: {why}")).collect();
    let missing = tier.check.as_ref().map(|check| check.missing).filter(|count| *count > 0);
    remarks.extend(missing.map(|count| format!("missing remote objects: {count}")));
    remarks.extend(tier.lost.iter().map(|lost| {
        let state = if lost.is_corrupt { "corrupt" } else { "missing" };
        let version = format!("{}/{} (version {})", lost.bucket, lost.key, lost.version);
        format!("{version} needs {}, which is {state}", lost.remote_key)
    }));
    remarks
}
