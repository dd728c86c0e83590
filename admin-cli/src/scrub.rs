//! `adminctl scrub`: controls the scrub and shows its status. The node at `--endpoint` forwards a
//! command to the drives of all nodes.

use comfy_table::Cell;
use holdfast_types::view::{ScrubPassView, ScrubRow, ScrubView};

use crate::{
    ScrubCommand,
    client::{Client, ClientError, routes},
    tables::{bytes, format_timestamp, number, table},
};

/// Runs an `adminctl scrub` command.
pub(crate) async fn scrub(
    client: &Client,
    command: &ScrubCommand,
    json: bool,
) -> Result<String, ClientError> {
    let report = match command {
        ScrubCommand::Status => {
            return client.fetch(routes::SCRUB, &[], &()).await?.show(json, rows);
        }
        ScrubCommand::Start => client.call(routes::SCRUB_START, &[]).await?,
        ScrubCommand::Pause => client.call(routes::SCRUB_PAUSE, &[]).await?,
        ScrubCommand::Resume => client.call(routes::SCRUB_RESUME, &[]).await?,
        ScrubCommand::Rate { bytes } => {
            client.call(routes::SCRUB_RATE, &[("bytes", &bytes.to_string())]).await?
        }
    };
    // Each line after the first names a drive that did not get the command.
    if report.lines().count() > 1 { Err(ClientError::PartlyDone(report)) } else { Ok(report) }
}

/// A table with a row for each drive, followed by any problems.
fn rows(view: &ScrubView) -> String {
    let mut rows = table(&[
        "NODE",
        "PATH",
        "STATE",
        "PASS",
        "SHARDS",
        "READ",
        "LEFT",
        "TIME LEFT",
        "RATE",
        "FOUND",
        "LAST COMPLETE PASS",
    ]);
    let mut text = Vec::new();
    for row in &view.drives {
        let left = row.seconds_left.map_or_else(String::new, |left| format!("{left} s"));
        let state = if row.error.is_empty() { &row.state } else { "unreachable" };
        rows.add_row([
            Cell::new(&row.node),
            Cell::new(&row.path),
            Cell::new(state),
            number(row.pass),
            number(row.shards_read),
            number(bytes(row.bytes_read)),
            number(bytes(row.bytes_left)),
            number(left),
            number(format!("{}/s", bytes(row.bytes_per_second))),
            number(row.found),
            Cell::new(row.last_complete.as_ref().map_or_else(|| "never".to_owned(), whole)),
        ]);
        text.extend(describe_drive_problem(row));
    }
    format!("{rows}\n{}", text.join("\n"))
}

fn whole(pass: &ScrubPassView) -> String {
    let took = pass.finished_at.saturating_sub(pass.started_at);
    let read = bytes(pass.bytes + pass.run_bytes);
    let at = format_timestamp(pass.finished_at);
    let shards = pass.shards;
    let found = pass.found;
    format!("{at}, pass {}: {shards} shards, {read} in {took} s, {found} corrupt", pass.pass)
}

/// A line for a drive that did not respond, or whose last pass was incomplete.
fn describe_drive_problem(row: &ScrubRow) -> Option<String> {
    let place = format!("{}{}", row.node, row.path);
    if !row.error.is_empty() {
        return Some(format!("no status from {place}: {}", row.error));
    }
    let last = row.last.as_ref().filter(|last| !last.complete)?;
    let (shards, missed) = (last.shards_missed, bytes(last.bytes_missed));
    Some(format!("{place}: pass {} did not read {shards} shards, {missed}", last.pass))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pass that missed shards is not shown as complete, and a drive that did not respond is
    /// named.
    #[test]
    fn what_was_not_read_is_told() {
        let passed = ScrubPassView { pass: 3, shards_missed: 2, ..ScrubPassView::default() };
        let row = ScrubRow { path: "/a".into(), last: Some(passed), ..ScrubRow::default() };
        let silent = ScrubRow { path: "/b".into(), error: "hung".into(), ..ScrubRow::default() };
        let text = rows(&ScrubView { drives: vec![row, silent] });
        assert!(text.contains("never") && text.contains("pass 3 did not read 2 shards"), "{text}");
        assert!(text.contains("no status from /b: hung"), "{text}");
        let whole =
            ScrubPassView { pass: 4, complete: true, shards: 7, ..ScrubPassView::default() };
        let row = ScrubRow {
            last: Some(whole.clone()),
            last_complete: Some(whole),
            ..ScrubRow::default()
        };
        let text = rows(&ScrubView { drives: vec![row] });
        assert!(text.contains("pass 4: 7 shards") && !text.contains("did not"), "{text}");
    }
}
