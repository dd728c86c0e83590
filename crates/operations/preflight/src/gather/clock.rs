//! Whether the clock is synchronised, and how far off it is.
//!
//! chrony reports both. Without chrony, systemd reports whether the kernel considers the clock
//! synchronised, and it reports the offset if systemd-timesyncd is in use.

use serde::{Deserialize, Serialize};

use crate::machine::{Computer, Known};

/// The state of the clock.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ClockFacts {
    /// Whether it is synchronised with a time server.
    pub is_kept: Known<bool>,
    /// Its offset in seconds, as the NTP client estimates it.
    pub offset: Option<f64>,
}

impl ClockFacts {
    pub(super) fn gather(machine: &Computer) -> Self {
        let ask = |command: &[&str]| {
            let run = machine.live().run(command)?;
            if run.is_success { Ok(run.output) } else { Err(run.complaint) }
        };
        if let Some(clock) = ask(&["chronyc", "-c", "tracking"]).ok().and_then(|text| chrony(&text))
        {
            return clock;
        }
        let is_kept = ask(&["timedatectl", "show", "--property=NTPSynchronized", "--value"]);
        let is_kept =
            is_kept.and_then(|text| match text.trim() {
                "yes" => Ok(true),
                "no" => Ok(false),
                _ => Err("neither chrony nor systemd reports whether the clock is synchronised"
                    .to_owned()),
            });
        let status = ask(&["timedatectl", "timesync-status"]).unwrap_or_default();
        Self { is_kept, offset: timesync(&status) }
    }
}

/// Parses `chronyc -c tracking`: field 5 is the offset in seconds, and field 14 is the leap status.
fn chrony(text: &str) -> Option<ClockFacts> {
    let fields: Vec<&str> = text.trim().split(',').collect();
    let offset = fields.get(4)?.parse::<f64>().ok().filter(|offset| offset.is_finite());
    let is_kept = Ok(*fields.get(13)? != "Not synchronised");
    Some(ClockFacts { is_kept, offset })
}

/// Parses the line `Offset: +1min 2.345s` of `timedatectl timesync-status` into seconds.
fn timesync(text: &str) -> Option<f64> {
    let offset = text.lines().find_map(|line| line.trim().strip_prefix("Offset:"))?.trim();
    let sign = if offset.starts_with('-') { -1.0 } else { 1.0 };
    let parts = offset.trim_start_matches(['+', '-']).split_whitespace().map(|part| {
        let end = part.find(|c: char| c.is_ascii_alphabetic())?;
        let seconds = match &part[end..] {
            "us" => 0.000_001,
            "ms" => 0.001,
            "s" => 1.0,
            "min" => 60.0,
            "h" => 3_600.0,
            "d" | "day" | "days" => 86_400.0,
            "w" | "week" | "weeks" => 604_800.0,
            // Months and years both count as one month, which is far beyond every limit.
            _ => 2_600_000.0,
        };
        Some(part[..end].parse::<f64>().ok()? * seconds)
    });
    parts.sum::<Option<f64>>().map(|sum| sign * sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_read() {
        let line = "B97DBE38,192.0.2.1,3,1788459803.0,-0.000113,-0.0007,0.0007,19.8,-4.3,1.0,0.02,0.05,64.2,Normal\n";
        let kept = ClockFacts { is_kept: Ok(true), offset: Some(-0.000_113) };
        assert_eq!(chrony(line), Some(kept));
        let lost = "7F7F0101,,0,0.0,0.0,0,0,0,0,0,1,1,0,Not synchronised";
        assert_eq!(chrony(lost).map(|clock| clock.is_kept), Some(Ok(false)));
        for odd in ["", "506 Cannot talk to daemon", ",,,,,,", "a,b,c,d,NaN"] {
            assert_eq!(chrony(odd), None, "{odd}");
        }
        let read = |offset: &str| timesync(&format!(" Server: x\n  Offset: {offset}\n"));
        assert_eq!(read("-15.5ms"), Some(-0.0155));
        assert_eq!(read("+1min 2s"), Some(62.0));
        assert_eq!([read("n/a"), read("5"), timesync("")], [None, None, None]);
    }
}
