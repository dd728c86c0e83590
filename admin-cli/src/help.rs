//! The top-level help, which lists the commands by task.
//!
//! clap has no headings for subcommands, so it renders the list, and the headings are put between
//! its lines. The list stays one block below "Commands:", which is what scripts look for.

use std::fmt::Write as _;

/// Each heading with its commands, in the order in which they are shown.
const GROUPS: &[(&str, &[&str])] = &[
    ("Monitor and diagnose", &["status", "health", "trace", "top", "metrics", "perf", "support"]),
    ("Set up, grow and upgrade", &["preflight", "apply", "import", "cluster", "pool", "level"]),
    ("Protect and repair data", &["drive", "set", "heal", "scrub", "quarantine", "object"]),
    ("Keep copies elsewhere", &["backup", "replicate", "site"]),
    ("Manage buckets", &["bucket", "tier", "events", "jobs"]),
    ("Serve models", &["hub", "cache"]),
    ("Control access and encryption", &["app", "user", "group", "policy", "accesskey", "kms"]),
    ("Get help", &["help"]),
];

/// Makes the help of `command` list its subcommands in [`GROUPS`].
pub(crate) fn with_groups(command: clap::Command) -> clap::Command {
    let summaries = GROUPS.iter().flat_map(|(_, names)| *names).filter_map(|&name| {
        let about = command.find_subcommand(name)?.get_about()?.clone();
        Some(clap::Command::new(name).about(about))
    });
    let list = clap::Command::new("adminctl").subcommands(summaries);
    let list = list.help_template("{subcommands}").render_help();
    let style = command.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    let _ = writeln!(template, "{style}Commands:{style:#}");
    for (plain, styled) in list.to_string().lines().zip(list.ansi().to_string().lines()) {
        let name = plain.strip_prefix("  ").and_then(|line| line.split(' ').next());
        if let Some((title, _)) = GROUPS.iter().find(|(_, names)| name == Some(names[0])) {
            let _ = writeln!(template, " {style}{title}{style:#}");
        }
        let _ = writeln!(template, "{styled}");
    }
    let _ = write!(template, "\n{style}Options:{style:#}\n{{options}}");
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_listed_once_and_below_its_heading() {
        let mut command = with_groups(crate::command());
        let help = command.render_long_help().to_string();
        let (_, rest) = help.split_once("Commands:\n").unwrap();
        let (list, _) = rest.split_once("\n\nOptions:").unwrap();
        let mut heading = "";
        let mut listed = Vec::new();
        for line in list.lines().filter(|line| !line.starts_with("   ")) {
            match line.strip_prefix("  ") {
                Some(line) => listed.push((heading, line.split(' ').next().unwrap())),
                None => heading = line.trim(),
            }
        }
        assert!(listed.contains(&("Monitor and diagnose", "status")), "{help}");
        assert!(listed.contains(&("Control access and encryption", "kms")), "{help}");
        let mut listed: Vec<_> = listed.into_iter().map(|(_, name)| name).collect();
        let visible = command.get_subcommands().filter(|it| !it.is_hide_set());
        let mut visible: Vec<_> = visible.map(clap::Command::get_name).collect();
        listed.sort_unstable();
        visible.sort_unstable();
        assert_eq!(listed, visible, "a command is missing from GROUPS");
    }
}
