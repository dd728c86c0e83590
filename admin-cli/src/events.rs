//! `adminctl events`: the targets of bucket notifications.

use std::{collections::BTreeMap, path::Path, time::Duration};

use clap::Subcommand;
use comfy_table::Cell;
use holdfast_types::view::EventTargetView;

use crate::{
    client::{Client, ClientError, routes},
    losses::{LossList, LossOptions, LossPrompt},
    tables::{number, table},
    users::input,
};

#[derive(Subcommand)]
pub(crate) enum EventsCommand {
    /// List the targets with their ARNs, waiting events and errors.
    #[command(visible_alias = "list")]
    Status,
    /// Add a target or change its settings, on all nodes and without a restart.
    ///
    /// A webhook takes endpoint and auth_token. Kafka takes brokers, topic, tls, sasl,
    /// sasl_mechanism, sasl_username and sasl_password. NATS takes address, subject, jetstream,
    /// tls, username, password and token. All take format, buckets and enable.
    Set {
        /// ID:webhook, ID:kafka or ID:nats.
        target: String,
        /// Settings as KEY=VALUE. An empty value removes a setting.
        #[arg(value_parser = parse_setting, required_unless_present = "from_file")]
        settings: Vec<(String, String)>,
        /// Read a setting from a file (- for standard input), which keeps a secret out of the
        /// process list.
        #[arg(long, value_name = "KEY=FILE", value_parser = parse_setting)]
        from_file: Vec<(String, String)>,
    },
    /// Send a test event to a target, and report whether it was accepted.
    Test {
        /// The target, as ID:KIND or ARN.
        target: String,
    },
    /// Remove a target. Its waiting events are kept.
    Remove {
        /// The target, as ID:KIND or ARN.
        target: String,
    },
    /// Permanently discard the events that wait for a target, after listing their keys.
    Drop {
        /// The target, as ID:KIND or ARN.
        target: String,
        #[command(flatten)]
        options: LossOptions,
    },
}

fn parse_setting(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

pub(crate) async fn run(
    client: &Client,
    command: &EventsCommand,
    json: bool,
) -> Result<String, ClientError> {
    let (route, target) = match command {
        EventsCommand::Status => {
            return client.fetch(routes::EVENTS, &[], &()).await?.show(json, |all| status(all));
        }
        EventsCommand::Set { target, settings, from_file } => {
            let mut settings: BTreeMap<String, String> = settings.iter().cloned().collect();
            for (key, file) in from_file {
                settings.insert(key.clone(), input::text(Path::new(file))?.trim().to_owned());
            }
            let query = [("target", target.as_str())];
            return client.fetch(routes::EVENTS_SET, &query, &settings).await?.parse();
        }
        EventsCommand::Test { target } => (routes::EVENTS_TEST, target),
        EventsCommand::Remove { target } => (routes::EVENTS_REMOVE, target),
        EventsCommand::Drop { target, options } => {
            check_known(client, target).await?;
            let query = [("target", target.as_str())];
            let mut losses = LossList::new(*options, json);
            losses.add(client, routes::EVENTS_LOSSES, &query).await?;
            let effect = format!("The events that wait for {target} will never be delivered.");
            let send = client.call(routes::EVENTS_DROP, &query);
            return losses.carry_out(&effect, LossPrompt::Always, send).await;
        }
    };
    client.call(route, &[("target", target)]).await
}

/// Fails if a target is not configured and no events wait for it. A caller who cannot get the list
/// of targets passes.
async fn check_known(client: &Client, target: &str) -> Result<(), ClientError> {
    // An ARN ends with the target's name, and may have any region.
    let is_named = |it: &EventTargetView| format!(":{target}").ends_with(&format!(":{}", it.name));
    match client.call(routes::EVENTS, &[]).await {
        Ok(all) if !all.iter().any(is_named) => Err(ClientError::Missing("target", target.into())),
        _ => Ok(()),
    }
}

fn status(targets: &[EventTargetView]) -> String {
    if targets.is_empty() {
        return "no targets; add one with `adminctl events set ID:webhook endpoint=URL`".to_owned();
    }
    let mut rows = table(&["ARN", "address", "set in", "waiting", "oldest", "delivered", "failed"]);
    let mut errors = String::new();
    for target in targets {
        let oldest = humantime::format_duration(Duration::from_secs(target.oldest_seconds));
        rows.add_row([
            Cell::new(&target.arn),
            Cell::new(&target.address),
            Cell::new(&target.source),
            number(format!("{}{}", target.waiting, if target.has_more_waiting { "+" } else { "" })),
            number(if target.waiting > 0 { oldest.to_string() } else { String::new() }),
            number(target.delivered),
            number(target.failed),
        ]);
        if !target.error.is_empty() {
            errors += &format!("\n{}: {}", target.name, target.error);
        }
    }
    format!("{rows}{errors}")
}
