//! Writes standard output and standard error from a thread of their own.
//!
//! A pipe or socket whose reader has stalled blocks its writer forever. Threads that serve
//! requests therefore only add to a bounded queue. Lines that do not fit, or that cannot be
//! written, are dropped and counted.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    collections::VecDeque,
    io::{self, Write},
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use parking_lot::{Condvar, Mutex};

/// The queue's limit, about 20,000 lines. That is enough for a burst of logging, or for a restart
/// of the program that reads the log.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// How long a process that exits or panics waits for its last lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: LineQueue = LineQueue::new();

/// Whether the writer thread runs. It starts with the first line, which is logged after the process
/// has given up root. A thread that started earlier would remain root, because Linux changes the
/// user of one thread at a time.
static HAS_WRITER: LazyLock<bool> = LazyLock::new(|| {
    let run = || {
        loop {
            if let Some(lines) = QUEUE.write_next(write_line) {
                tracing::warn!(lines, "dropped log lines because the log could not be written");
            }
        }
    };
    thread::Builder::new().name("log-writer".to_owned()).spawn(run).is_ok()
});

/// Where a line goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OutputStream {
    /// Standard output.
    Stdout,
    /// Standard error, which is the log.
    Stderr,
}

impl OutputStream {
    /// Queues `text` and a newline. Blocks only if the writer thread could not be started.
    pub fn print(self, text: &str) {
        self.enqueue(format!("{text}\n").into_bytes());
    }

    fn enqueue(self, line: Vec<u8>) {
        if *HAS_WRITER {
            QUEUE.push(self, line);
        } else {
            // No thread could be started. The node is about to fail, and this line reports why.
            let _ = write_line(self, &line);
        }
    }
}

impl Write for OutputStream {
    /// Queues `line` as one unit, because the logger passes a whole event in each call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.enqueue(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits until all queued lines are written, for one second at most.
pub fn flush() {
    QUEUE.flush(FLUSH_TIMEOUT);
}

/// Sends panic messages through the queue, so that a blocked log cannot stop a thread from
/// unwinding.
pub fn queue_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = thread::current();
        let mut text = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            text += &format!("\nstack backtrace:\n{backtrace}");
        }
        OutputStream::Stderr.print(&text);
        flush();
    }));
}

/// The number of lines dropped since the process started.
pub(crate) fn dropped_lines() -> u64 {
    QUEUE.dropped.load(Ordering::Relaxed)
}

fn write_line(stream: OutputStream, line: &[u8]) -> io::Result<()> {
    match stream {
        OutputStream::Stdout => io::stdout().write_all(line),
        OutputStream::Stderr => io::stderr().write_all(line),
    }
}

struct LineQueue {
    pending: Mutex<PendingLines>,
    added: Condvar,
    emptied: Condvar,
    dropped: AtomicU64,
}

struct PendingLines {
    lines: VecDeque<(OutputStream, Vec<u8>)>,
    /// The size of `lines` and of the line that is being written.
    bytes: usize,
    /// How many of the dropped lines the log has reported.
    reported: u64,
}

impl LineQueue {
    const fn new() -> Self {
        Self {
            pending: Mutex::new(PendingLines { lines: VecDeque::new(), bytes: 0, reported: 0 }),
            added: Condvar::new(),
            emptied: Condvar::new(),
            dropped: AtomicU64::new(0),
        }
    }

    fn push(&self, stream: OutputStream, line: Vec<u8>) {
        let mut pending = self.pending.lock();
        if pending.bytes + line.len() > QUEUED_BYTES_MAX {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        pending.bytes += line.len();
        pending.lines.push_back((stream, line));
        self.added.notify_one();
    }

    /// Waits for a line and writes it. If the write succeeds and leaves the queue empty, returns
    /// the number of dropped lines that have not been reported yet, if there are any.
    fn write_next(&self, write: impl FnOnce(OutputStream, &[u8]) -> io::Result<()>) -> Option<u64> {
        let mut pending = self.pending.lock();
        self.added.wait_while(&mut pending, |pending| pending.lines.is_empty());
        let (stream, line) = pending.lines.pop_front()?;
        drop(pending);
        let is_written = write(stream, &line).is_ok();
        if !is_written {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        let mut pending = self.pending.lock();
        pending.bytes -= line.len();
        if pending.bytes > 0 {
            return None;
        }
        self.emptied.notify_all();
        let unreported = self.dropped.load(Ordering::Relaxed) - pending.reported;
        // Report dropped lines only after a successful write. While writes fail, the report would
        // itself be dropped, which would cause another report.
        (is_written && unreported > 0).then(|| {
            pending.reported += unreported;
            unreported
        })
    }

    fn flush(&self, timeout: Duration) {
        let mut pending = self.pending.lock();
        self.emptied.wait_while_for(&mut pending, |pending| pending.bytes > 0, timeout);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stalled reader costs limited memory, and the dropped lines are reported once after it has
    /// caught up.
    #[test]
    fn lines_beyond_the_limit_are_dropped_and_reported_once() {
        let queue = LineQueue::new();
        for byte in 0..6 {
            queue.push(OutputStream::Stderr, vec![byte; QUEUED_BYTES_MAX / 4]);
        }
        queue.flush(Duration::from_millis(1));
        let mut written = Vec::new();
        let mut write_next = || {
            queue.write_next(|_, line| {
                written.push(line[0]);
                Ok(())
            })
        };
        assert_eq!([(); 4].map(|()| write_next()), [None, None, None, Some(2)]);
        queue.push(OutputStream::Stderr, vec![9]);
        assert_eq!(write_next(), None);
        assert_eq!(written, [0, 1, 2, 3, 9]);
    }

    /// A failed write is reported only after a later write succeeds, so a full disk causes no
    /// endless chain of reports.
    #[test]
    fn failed_writes_are_reported_after_the_next_success() {
        let queue = LineQueue::new();
        queue.push(OutputStream::Stderr, b"lost".to_vec());
        assert_eq!(queue.write_next(|_, _| Err(io::ErrorKind::StorageFull.into())), None);
        queue.push(OutputStream::Stderr, b"kept".to_vec());
        assert_eq!(queue.write_next(|_, _| Ok(())), Some(1));
    }
}
