//! `mc admin config get|set|reset notify_*`.

use holdfast_notify::{
    settings::TargetKind,
    syntax::{config_line, parse_config_line, parse_subsystem},
};
use holdfast_s3_gateway::admin::error::{AdminError, AdminResult, invalid};
use serde_json::{Value, json};

use crate::{events, operations::Admin};

/// The prefix of the names of MinIO's notification subsystems.
pub(super) const PREFIX: &str = "notify_";

/// The subsystems, for the help that lists all of them.
pub(super) fn subsystems() -> impl Iterator<Item = Value> {
    TargetKind::ALL.into_iter().map(|kind| {
        json!({ "key": format!("{PREFIX}{}", kind.name()), "description": description(kind),
                "optional": true, "type": "", "multipleTargets": true })
    })
}

/// The help for one subsystem, or for one of its keys.
pub(super) fn help(subsystem: &str, wanted: &str) -> AdminResult<Value> {
    let kind = parse_subsystem(subsystem).map_err(wrong)?.kind;
    let keys = kind.help().filter(|(key, ..)| wanted.is_empty() || *key == wanted);
    let keys = keys.map(|(key, help, optional)| {
        json!({ "key": key, "description": help, "optional": optional, "type": "string",
                "multipleTargets": false })
    });
    Ok(json!({
        "subSys": format!("{PREFIX}{}", kind.name()),
        "description": description(kind),
        "multipleTargets": true,
        "keysHelp": keys.collect::<Vec<_>>(),
    }))
}

/// The configuration lines of one target (`notify_KIND:ID`), of one kind (`notify_KIND`) or,
/// without a key, of all targets.
pub(super) async fn get(admin: &Admin, key: Option<&str>) -> AdminResult<String> {
    let mut targets = admin.notifier.targets.all();
    if let Some(key) = key.and_then(|key| key.split(' ').next()) {
        let name = parse_subsystem(key).map_err(wrong)?;
        admin.notifier.targets.refresh().await?;
        targets = admin.notifier.targets.all();
        let is_named = key.contains(':');
        targets.retain(|it| if is_named { it.name == name } else { it.name.kind == name.kind });
        match (targets.is_empty(), is_named) {
            (true, true) => return Err(wrong(format!("target {name} does not exist"))),
            (true, false) => return Ok(format!("{key} enable=off\n")),
            _ => {}
        }
    }
    Ok(targets.iter().map(|target| config_line(&target.name, &target.settings)).collect())
}

/// Carries out one line of `set`.
pub(super) async fn set(admin: &Admin, line: &str) -> AdminResult<()> {
    let (name, changes) = parse_config_line(line).map_err(wrong)?;
    // MinIO's exported settings have a placeholder line for each kind, which must create no target.
    if changes.is_placeholder(name.kind) {
        admin.notifier.targets.refresh().await?;
        if admin.notifier.targets.get(&name.to_string()).is_none() {
            return Ok(());
        }
    }
    events::change(admin, &name, Some(&changes)).await.map(drop)
}

/// Carries out one line of `reset`: it removes the settings that are listed after the target's
/// name. If the line lists none, it removes the whole target.
pub(super) async fn reset(admin: &Admin, line: &str) -> AdminResult<()> {
    let mut words = line.split_whitespace();
    let name = parse_subsystem(words.next().unwrap_or_default()).map_err(wrong)?;
    let mut changes = holdfast_notify::settings::TargetSettings::default();
    changes.0.extend(words.map(|key| (key.to_owned(), String::new())));
    let changes = Some(&changes).filter(|changes| !changes.0.is_empty());
    events::change(admin, &name, changes).await.map(drop)
}

fn description(kind: TargetKind) -> String {
    format!("send bucket notifications to {} targets", kind.name())
}

fn wrong(why: String) -> AdminError {
    invalid("XMinioConfigError", why)
}
