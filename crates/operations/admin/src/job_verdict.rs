//! Summarizes the result of a bucket job in one sentence, for adminctl and the console.

use holdfast_admin_api::JobWithVerdict;
use holdfast_types::view::{JobState, JobView};

/// The counters of a verification job for versions that it did not compare.
const UNCOMPARED: [&str; 4] = ["skipped", "outside_prefix", "kept", "changing"];

pub(crate) fn with_verdict(job: JobView) -> JobWithVerdict {
    let verdict = result(&job).map(|result| match job.state {
        JobState::Done => result,
        JobState::Running | JobState::Waiting => format!("so far: {result}"),
        JobState::Failed | JobState::Cancelled => format!("incomplete: {result}"),
    });
    JobWithVerdict { job, verdict: verdict.unwrap_or_default() }
}

fn result(job: &JobView) -> Option<String> {
    let counted = |counter: &str, noun: &str| match job.count(counter) {
        0 => format!("no {noun}s"),
        1 => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    };
    let share = |part: &str, whole: &str| {
        format!("{part} {} of {}", job.count(part), counted(whole, "version"))
    };
    let mut remarks = Vec::new();
    let summary = match job.kind.as_str() {
        "verify" => {
            remarks
                .push((UNCOMPARED.iter().map(|name| job.count(name)).sum::<u64>(), "not compared"));
            let found = counted("differences", "difference");
            format!("{found}, {} compared", counted("source_versions", "version"))
        }
        "repair" => {
            let handled = job.count("fetched") + job.count("removed");
            remarks.extend([
                (job.count("fetched"), "fetched"),
                (job.count("removed"), "to remove"),
                (job.count("extra").saturating_sub(handled), "only at the destination"),
                (job.count("skipped"), "left out"),
                (job.count("undecided"), "in need of a decision"),
            ]);
            format!("found {} to send", counted("queued", "version"))
        }
        "heal" | "rewrap" if job.count("examined") == 0 => "examined no versions".to_owned(),
        "heal" => share("healed", "examined"),
        "rewrap" => share("rewrapped", "examined"),
        "tier-recall" => format!("brought back {}", counted("recalled", "version")),
        "lifecycle" if !job.argument("part").is_empty() => {
            let [part, parts] = ["part", "parts"].map(|name| job.argument(name));
            format!("deleted {} in part {part} of {parts}", counted("deleted", "version"))
        }
        "lifecycle" => {
            remarks.push((job.count("parts"), "parts started for the rest"));
            let uploads = counted("aborted_uploads", "upload");
            format!("deleted {} and {uploads}", counted("deleted", "version"))
        }
        _ => return None,
    };
    remarks.extend([
        (job.count("moved"), "moved to tiers"),
        (job.count("unmoved"), "not moved"),
        (job.count("missing_tiers"), "of its tiers missing"),
    ]);
    remarks.extend([(job.count("degraded"), "still degraded"), (job.count("failed"), "failed")]);
    let remarks = remarks.into_iter().filter(|(count, _)| *count > 0);
    Some(remarks.fold(summary, |text, (count, remark)| format!("{text}, {count} {remark}")))
}
