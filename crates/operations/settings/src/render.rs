//! The table as help text, as a man page section and as Markdown.

use crate::{
    NONE, Setting,
    table::{ADMINCTL, DAEMON},
};

/// The width of the help text.
pub const HELP_COLUMNS: usize = 80;

const INTRODUCTION: &str = "A flag takes precedence over its variable, and a Holdfast variable \
    over MinIO's. The `_FILE` form of a secret names a file that contains the value. The systemd \
    service reads its variables from `/etc/default/holdfast`.";

const CACHE_INTRODUCTION: &str = "A flag takes precedence over its variable. The `_FILE` form of \
    a secret names a file that contains the value. The systemd service reads its variables from \
    `/etc/default/holdfast-cache`.";

/// How the names of the settings that `holdfastd cache` reads begin.
const CACHE_PREFIXES: &[&str] = &[
    "HOLDFAST_UPSTREAM",
    "HOLDFAST_ADDRESS",
    "HOLDFAST_CERTS_DIR",
    "HOLDFAST_ALLOW_PLAIN_HTTP",
    "HOLDFAST_CACHE_",
    "HOLDFAST_MEMORY",
    "HOLDFAST_READ_CACHE",
    "HOLDFAST_RUNTIMES",
    "HOLDFAST_LOG",
    "SSL_CERT_",
    "MIMALLOC_",
    "OTEL_",
];

/// The daemon's settings for `--help`.
#[must_use]
pub fn help() -> String {
    help_for(INTRODUCTION, |_| true)
}

/// The settings of a cache for `--help`. They include none of the cluster's secrets.
#[must_use]
pub fn cache_help() -> String {
    help_for(CACHE_INTRODUCTION, |name| CACHE_PREFIXES.iter().any(|it| name.starts_with(it)))
}

fn help_for(introduction: &str, is_listed: fn(&str) -> bool) -> String {
    let mut paragraphs = vec![format!("Environment variables:\n{}", wrap(introduction, 2))];
    for group in DAEMON {
        let listed: Vec<_> = group.settings.iter().filter(|it| is_listed(it.name)).collect();
        if listed.is_empty() {
            continue;
        }
        let has_note = !group.note.is_empty() && listed.len() == group.settings.len();
        let note = has_note.then(|| wrap(group.note, 2));
        let entries = listed.into_iter().map(|setting| {
            let mut lines = vec![wrap(&spellings(setting).join(", "), 2)];
            lines.extend(details(setting).iter().map(|detail| wrap(detail, 10)));
            lines.join("\n")
        });
        let body: Vec<_> = note.into_iter().chain(entries).collect();
        paragraphs.push(format!("{}:\n{}", group.title, body.join("\n\n")));
    }
    paragraphs.join("\n\n")
}

/// The ENVIRONMENT section of the daemon's man page, in roff.
#[must_use]
pub fn man_section() -> String {
    // Hyphenation would split the names of variables.
    let mut lines = vec![".SH ENVIRONMENT\n.nh\n.ad l".to_owned(), roff(INTRODUCTION)];
    for group in DAEMON {
        lines.push(format!(".SS {}", group.title));
        lines.extend((!group.note.is_empty()).then(|| roff(group.note)));
        for setting in group.settings {
            lines.push(format!(".TP\n\\fB{}\\fR", roff(&spellings(setting).join(", "))));
            lines.extend(details(setting).iter().map(|detail| roff(detail) + "\n.br"));
        }
    }
    lines.join("\n") + "\n"
}

/// The generated part of docs/settings.md.
#[must_use]
pub fn markdown() -> String {
    let mut lines = vec![INTRODUCTION.to_owned()];
    for group in DAEMON.iter().chain([&ADMINCTL]) {
        lines.push(format!("\n## {}\n", group.title));
        lines.extend((!group.note.is_empty()).then(|| format!("{}\n", group.note)));
        let has_minio = group.settings.iter().any(|setting| !setting.minio_names.is_empty());
        let columns = if has_minio { 4 } else { 3 };
        let row = |cells: [&str; 4]| format!("| {} |", cells[..columns].join(" | "));
        lines.push(row(["Setting", "Default", "Meaning", "MinIO variable"]));
        lines.push(row(["---"; 4]));
        for setting in group.settings {
            let names = format!("`{}`", spellings(setting).join("`, `"));
            let minio: Vec<_> = setting.minio_names.iter().map(|it| format!("`{it}`")).collect();
            lines.push(row([&names, setting.default, setting.meaning, &minio.join(", ")]));
        }
    }
    lines.join("\n")
}

/// The variable, its `_FILE` form and its flag.
fn spellings(setting: &Setting) -> Vec<String> {
    let mut all = vec![setting.name.to_owned()];
    all.extend(setting.is_secret.then(|| format!("{}_FILE", setting.name)));
    all.extend(setting.flag.map(str::to_owned));
    all
}

/// The lines below a setting's name.
fn details(setting: &Setting) -> Vec<String> {
    let mut lines = vec![setting.meaning.to_owned()];
    if setting.default != NONE {
        lines.push(format!("[default: {}]", setting.default.replace('`', "")));
    }
    if !setting.minio_names.is_empty() {
        lines.push(format!("[MinIO: {}]", setting.minio_names.join(", ")));
    }
    lines
}

/// Replaces each Markdown link with its label.
fn remove_links(text: &str) -> String {
    let first_removed = || {
        let (start, rest) = text.split_once("](")?;
        let (before, label) = start.rsplit_once('[')?;
        let (_, after) = rest.split_once(')')?;
        Some(format!("{before}{label}{}", remove_links(after)))
    };
    first_removed().unwrap_or_else(|| text.to_owned())
}

fn wrap(text: &str, indent: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in remove_links(text).split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= HELP_COLUMNS => line.extend([" ", word]),
            _ => lines.push(" ".repeat(indent) + word),
        }
    }
    lines.join("\n")
}

/// One line of roff, with code in bold. `\&` keeps a leading dot from starting a roff command.
fn roff(text: &str) -> String {
    let escaped = remove_links(text).replace('\\', "\\e").replace('-', "\\-");
    let fonts = std::iter::once("\\&").chain(["\\fB", "\\fR"].into_iter().cycle());
    fonts.zip(escaped.split('`')).flat_map(<[&str; 2]>::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_removed_and_other_brackets_stay() {
        let text = "[default: [a](a.md#b) and [c](c.md), as `N[:P]` (or not)]";
        assert_eq!(remove_links(text), "[default: a and c, as `N[:P]` (or not)]");
    }

    #[test]
    fn roff_escapes_requests_and_hyphens() {
        assert_eq!(roff(r"./a `--b` \c"), r"\&./a \fB\-\-b\fR \ec");
    }

    #[test]
    fn help_and_man_page_show_every_daemon_setting() {
        assert_eq!(help().lines().find(|line| line.len() > HELP_COLUMNS), None);
        for text in [help(), man_section()] {
            assert!(!text.contains(".md"), "a link is left in {text}");
            for setting in DAEMON.iter().flat_map(|group| group.settings) {
                assert!(text.contains(setting.name), "{}", setting.name);
            }
        }
    }
}
