//! `adminctl replicate verify`: starts jobs that compare both sides, and prints their results.

use clap::Args;
use holdfast_types::{
    amount::show_bytes,
    view::{JobState, JobView},
};

use crate::{
    client::{Client, ClientError, routes},
    jobs,
    tables::{print, table},
};

/// The job counters for what was not compared, each with its description.
const EXCLUSIONS: [(&str, &str); 7] = [
    ("skipped", "versions that the rules exclude or the destination's lifecycle expires"),
    ("outside_prefix", "versions outside the replicated prefixes"),
    ("unread", "bodies whose listings or ETags match; --content reads them"),
    ("without_tags", "tag sets, because the destination does not support tags"),
    ("kept", "versions only at the destination, because their deletion is not replicated"),
    ("changing", "versions that kept changing during the comparison"),
    ("local_buckets", "buckets that are not sent to the standby"),
];

/// The counters of problems, and their fixes.
const FIXES: [(&str, &str); 10] = [
    ("stalled_backlog", "The backlog does not shrink; see `adminctl replicate status`."),
    ("missing", "--repair sends missing versions."),
    (
        "missing_again",
        "If the other side has deleted or lost them, that needs --unmatched restore.",
    ),
    ("expired", "The destination's lifecycle rules expire current objects; change those rules."),
    ("hidden", "Check the destination's lifecycle rules, and remove those delete markers there."),
    ("unstorable", "Rename keys that the destination cannot store, and do so only at the source."),
    ("different", "If --repair leaves a different version, delete that copy and repair again."),
    ("extra", "For extra versions that came from the source, see --unmatched in the help."),
    ("later", "If the source has lost later objects, --repair --unmatched restore fetches them."),
    (
        "unreadable",
        "If --content --repair leaves an unreadable version, check that side's drives and keys.",
    ),
];

#[derive(Args)]
pub(crate) struct VerifyArgs {
    /// The source bucket. Omit it to verify all destinations, including a standby site.
    bucket: Option<String>,
    /// Only the destination with this ID, ARN or URL.
    #[arg(long)]
    destination: Option<String>,
    /// Also read and compare all bytes on both sides.
    #[arg(long)]
    content: bool,
    /// First send what the destination lacks, and fetch the versions that only a standby has.
    #[arg(long)]
    repair: bool,
    /// What to do with versions that one side has deleted or lost: copy them back to that side,
    /// remove those that only the destination has, or accept the difference. `restore-all` also
    /// fetches those whose deletion is not replicated.
    #[arg(long, requires = "repair", value_parser = ["restore", "restore-all", "remove", "keep"])]
    unmatched: Option<String>,
    /// With `--unmatched remove`, also remove the versions that this repair job has listed because
    /// they may be from another source.
    #[arg(long, value_name = "JOB", requires = "unmatched")]
    confirm: Option<String>,
}

pub(super) async fn run(
    client: &Client,
    arguments: &VerifyArgs,
    json: bool,
) -> Result<String, ClientError> {
    let mut ended = Vec::new();
    if arguments.repair {
        ended =
            run_jobs(client, arguments, arguments.unmatched.as_deref().unwrap_or("true")).await?;
    }
    if ended.iter().all(has_passed) {
        ended.extend(run_jobs(client, arguments, "false").await?);
    }
    let text = print(json, &ended, || ended.iter().map(report).collect::<Vec<_>>().join("\n\n"))?;
    // Check the failure counters too. A version that the repair could not fetch is still only at
    // the destination. The comparison does not count that version as a difference if the source may
    // have deleted it.
    let is_complete =
        ended.iter().all(|job| has_passed(job) && job.count("failed") + job.count("corrupt") == 0);
    if is_complete { Ok(text) } else { Err(ClientError::PartlyDone(text)) }
}

async fn run_jobs(
    client: &Client,
    arguments: &VerifyArgs,
    repair: &str,
) -> Result<Vec<JobView>, ClientError> {
    let query = [
        ("bucket", arguments.bucket.as_deref().unwrap_or_default()),
        ("destination", arguments.destination.as_deref().unwrap_or_default()),
        ("content", if arguments.content { "true" } else { "false" }),
        ("repair", repair),
        ("id", arguments.confirm.as_deref().filter(|_| repair != "false").unwrap_or_default()),
    ];
    jobs::wait(client, routes::VERIFY_JOB, client.call(routes::VERIFY_START, &query).await?).await
}

fn has_passed(job: &JobView) -> bool {
    job.state == JobState::Done && job.count("differences") == 0
}

fn repair_notes(job: &JobView) -> Vec<String> {
    let unproven = format!(
        "versions were not removed, because they do not name this bucket as their source. If \
         those above are not needed, add --confirm {} to remove them and list the next ones.",
        job.id
    );
    let unverified = "fetched bodies could not be verified, because the destination has no usable \
                      hash of them.";
    let notes = [(job.count("unproven"), &*unproven), (job.count("unverified"), unverified)];
    notes
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, it)| format!("{count} {it}"))
        .collect()
}

fn report(job: &JobView) -> String {
    let title = format!("{} -> {}", jobs::scope(job), job.argument("url"));
    if job.state != JobState::Done {
        return format!("{title}: not verified\n{}", jobs::describe(job));
    }
    if job.kind == "repair" {
        let [queued, removed, fetched] =
            ["queued", "removed", "fetched"].map(|name| job.count(name));
        let summary =
            format!("{title}: queued {queued} versions and {removed} removals, fetched {fetched}");
        return [vec![summary], job.progress.findings.clone(), repair_notes(job)]
            .concat()
            .join("\n");
    }
    let mut sides = table(&["SIDE", "VERSIONS", "SIZE", "DIGEST"]);
    for side in ["source", "destination"] {
        sides.add_row([
            side,
            &job.count(&format!("{side}_versions")).to_string(),
            &show_bytes(job.count(&format!("{side}_bytes"))),
            job.progress.digests.get(side).map_or("-", String::as_str),
        ]);
    }
    let differences = job.count("differences");
    let result = match differences {
        0 => "no differences".to_owned(),
        1 => "1 difference".to_owned(),
        _ => format!("{differences} differences"),
    };
    let mut lines = vec![format!("{title}: {result}"), sides.to_string()];
    for (name, meaning) in EXCLUSIONS.iter().filter(|(name, _)| job.count(name) > 0) {
        lines.push(format!("not compared: {} {meaning}", job.count(name)));
    }
    lines.extend(job.progress.findings.iter().cloned());
    let unlisted = differences.saturating_sub(job.progress.findings.len() as u64);
    lines.extend((unlisted > 0).then(|| format!("... and {unlisted} more")));
    let fixes = FIXES.iter().filter(|(name, _)| job.count(name) > 0);
    lines.extend(fixes.map(|(_, fix)| (*fix).to_owned()));
    lines.join("\n")
}
