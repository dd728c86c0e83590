//! Keeps the last lines of the log in memory, so that operators can fetch them from all nodes at
//! once.

use std::{collections::VecDeque, io};

use parking_lot::Mutex;

/// The size of the tail, which is enough for a few thousand lines.
const BYTES_MAX: usize = 1 << 20;

static TAIL: Mutex<TailEvents> =
    Mutex::new(TailEvents { events: VecDeque::new(), bytes: 0, added: 0 });

struct TailEvents {
    events: VecDeque<String>,
    bytes: usize,
    /// The number of events that were ever added.
    added: usize,
}

impl TailEvents {
    fn add(&mut self, event: &[u8]) {
        // Truncate the event, so that it cannot evict all others.
        let text = String::from_utf8_lossy(&event[..event.len().min(BYTES_MAX / 16)]);
        let text = plain(text.trim_end());
        self.added += 1;
        self.bytes += text.len();
        self.events.push_back(text);
        while self.bytes > BYTES_MAX {
            let Some(oldest) = self.events.pop_front() else { return };
            self.bytes -= oldest.len();
        }
    }

    /// The retained lines that were added since the caller's last read, oldest first. `seen` is the
    /// value that `added` had at that read.
    fn after(&self, seen: usize) -> Vec<String> {
        let known = self.events.len().saturating_sub(self.added - seen);
        self.events.iter().skip(known).cloned().collect()
    }
}

/// A log writer that appends to the tail.
#[derive(Clone, Copy)]
pub(crate) struct TailWriter;

impl io::Write for TailWriter {
    /// Adds `event` as one line, because the logger passes a whole event in each call.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        TAIL.lock().add(event);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The lines, oldest first.
#[must_use]
pub fn lines() -> Vec<String> {
    lines_after(0).0
}

/// Returns the retained lines that are new since an earlier call, oldest first, and the total
/// number of lines logged so far. Pass that total as `seen` to the next call, and 0 to the first.
#[must_use]
pub(crate) fn lines_after(seen: usize) -> (Vec<String>, usize) {
    let tail = TAIL.lock();
    (tail.after(seen), tail.added)
}

/// Removes the terminal colour codes (`ESC [ ... m`) from a line.
fn plain(text: &str) -> String {
    let mut pieces = text.split("\u{1b}[");
    let first = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(first, |plain, piece| {
        plain + piece.split_once('m').map_or(piece, |(_, behind)| behind)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The newest lines are kept within the size limit. A very long line is truncated, and colour
    /// codes are removed.
    #[test]
    fn the_newest_lines_are_kept() {
        let mut tail = TailEvents { events: VecDeque::new(), bytes: 0, added: 0 };
        tail.add(&vec![b'x'; 2 * BYTES_MAX]);
        assert_eq!(tail.bytes, BYTES_MAX / 16);
        for n in 0..BYTES_MAX / 10 {
            tail.add(format!("line {n:020}\n").as_bytes());
        }
        tail.add(b"\x1b[2mtoday\x1b[0m \x1b[32m INFO\x1b[0m ready\n");
        assert!(tail.bytes <= BYTES_MAX && tail.bytes > BYTES_MAX - 100);
        assert_eq!(tail.bytes, tail.events.iter().map(String::len).sum::<usize>());
        assert_eq!(tail.events.back().map(String::as_str), Some("today  INFO ready"));
        assert_eq!(tail.after(tail.added - 1), ["today  INFO ready"]);
        assert_eq!((tail.after(tail.added).len(), tail.after(0).len()), (0, tail.events.len()));
    }
}
