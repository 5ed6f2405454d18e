//! Writes lines from many threads on a thread of its own.
//!
//! Standard output and standard error may be pipes that no process reads, or files on a full disk. Requests and the
//! shutdown must not wait for them. The queue is bounded: lines beyond it, and lines that the output refuses, are
//! dropped and counted.

use std::cell::Cell;
use std::io::{Error, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::thread_queue::{Queued, ThreadQueue};

/// The capacity of the queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueLimits {
    pub(crate) lines: usize,
    pub(crate) bytes: usize,
}

#[derive(Debug, Default)]
struct Lines {
    count: usize,
    text: String,
    /// The writer is busy and checks the queue again afterwards. It needs no wake-up, which would cost a system call
    /// per line.
    is_writing: bool,
    /// Its report of dropped lines, one per batch, enters even a full queue.
    writer: Option<std::thread::ThreadId>,
}

impl Lines {
    fn is_all_written(&self) -> bool {
        self.text.is_empty() && !self.is_writing
    }
}

/// The maximum number of queued lines and bytes: about one second of a busy registry, and little enough to lose in a
/// crash.
pub(crate) const LIMITS: QueueLimits = QueueLimits {
    lines: 16 * 1024,
    bytes: 4 * 1024 * 1024,
};

/// Batches of this size are written without a pause.
const BATCH: usize = 64 * 1024;

/// The pause after a smaller batch. The first line is written at once, and the lines of a busy server in groups.
/// Otherwise each of ten thousand lines per second would wake the thread, which costs more than the request itself.
const PAUSE: Duration = Duration::from_millis(5);

/// Formats a line in this thread's buffer, and outputs it. The buffer is taken out meanwhile, since both may log.
pub(crate) fn with_line(format: impl FnOnce(&mut String), output: impl FnOnce(&str)) {
    /// A larger buffer is released after its line.
    const KEPT: usize = 16 * 1024;
    thread_local!(static BUFFER: Cell<String> = const { Cell::new(String::new()) });
    let mut buffer = BUFFER.try_with(Cell::take).unwrap_or_default();
    buffer.clear();
    format(&mut buffer);
    output(&buffer);
    if buffer.capacity() <= KEPT {
        let _at_exit = BUFFER.try_with(|kept| kept.set(buffer));
    }
}

/// A problem of the output.
#[derive(Debug)]
pub(crate) enum WriteProblem {
    /// The number of lines dropped since the last report. The output works again.
    Dropped(u64),
    /// The output refuses lines. Reported once, until it works again.
    Failed(Error),
}

/// Which lines a slow output loses first.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Priority {
    Normal,
    /// May fill the queue to twice its limits, so that normal lines leave it room.
    High,
}

/// Queues lines for the thread. Cheap to clone. The thread runs until [`LineWriter::finish`].
#[derive(Clone, Debug)]
pub(crate) struct LineWriter {
    limits: QueueLimits,
    queue: Arc<ThreadQueue<Lines>>,
    dropped: Arc<AtomicU64>,
}

impl LineWriter {
    /// Starts the thread. `report` runs on it, and may log.
    pub(crate) fn start(
        name: &str,
        limits: QueueLimits,
        out: impl Write + Send + 'static,
        report: fn(&WriteProblem),
    ) -> std::io::Result<Self> {
        let lines = Self {
            limits,
            queue: Arc::new(ThreadQueue::new(Lines::default())),
            dropped: Arc::default(),
        };
        let writer = lines.clone();
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || writer.write(out, report))?;
        Ok(lines)
    }

    /// Queues a line with its line end. Never blocks.
    pub(crate) fn push(&self, line: &str) {
        self.push_with(Priority::Normal, line);
    }

    pub(crate) fn push_with(&self, priority: Priority, line: &str) {
        let factor = match priority {
            Priority::Normal => 1,
            Priority::High => 2,
        };
        let mut queued = self.queue.lock();
        let (is_open, lines) = (queued.is_open(), &mut queued.work);
        let fits = lines.count < self.limits.lines.saturating_mul(factor)
            && lines.text.len() + line.len() <= self.limits.bytes.saturating_mul(factor);
        if !is_open || (!fits && lines.writer != Some(std::thread::current().id())) {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        lines.count += 1;
        lines.text.push_str(line);
        let is_awake = lines.is_writing || lines.count > 1;
        drop(queued);
        if !is_awake {
            self.queue.more.notify_one();
        }
    }

    /// Lines dropped since the start.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Waits up to `timeout` until all lines are written. Returns whether they are. Blocks.
    pub(crate) fn flush(&self, timeout: Duration) -> bool {
        let mut queued = self.queue.lock();
        let is_busy = |queued: &mut Queued<Lines>| !queued.work.is_all_written();
        self.queue
            .done
            .wait_while_for(&mut queued, is_busy, timeout);
        queued.work.is_all_written()
    }

    /// Accepts no more lines, and waits up to `timeout` until the queued ones are written or refused by the output.
    /// Returns whether they are. Blocks.
    pub(crate) fn finish(&self, timeout: Duration) -> bool {
        self.queue.finish(timeout).is_closed()
    }

    /// Confirms the previous batch, then waits for lines and puts them in its place. Returns their number; `None` once
    /// the queue is closed.
    fn next_batch(&self, batch: &mut String) -> Option<usize> {
        batch.clear();
        batch.shrink_to(4 * BATCH);
        let mut queued = self.queue.lock();
        queued.work.is_writing = false;
        if queued.work.is_all_written() {
            self.queue.done.notify_all();
        }
        let is_idle = |queued: &mut Queued<Lines>| queued.is_open() && queued.work.text.is_empty();
        self.queue.more.wait_while(&mut queued, is_idle);
        let lines = &mut queued.work;
        if lines.text.is_empty() {
            drop(queued);
            self.queue.close();
            return None;
        }
        lines.is_writing = true;
        std::mem::swap(&mut lines.text, batch);
        Some(std::mem::take(&mut lines.count))
    }

    fn write(&self, mut out: impl Write, report: fn(&WriteProblem)) {
        self.queue.lock().work.writer = Some(std::thread::current().id());
        let (mut reported, mut is_refused, mut batch) = (0, false, String::new());
        while let Some(lines) = self.next_batch(&mut batch) {
            let masked = roadstead_util::mask_tokens(&batch);
            let written = out.write_all(masked.as_bytes()).and_then(|()| out.flush());
            if batch.len() < BATCH {
                #[expect(clippy::disallowed_methods, reason = "a dedicated thread")]
                std::thread::sleep(PAUSE);
            }
            if let Err(error) = written {
                self.dropped.fetch_add(lines as u64, Ordering::Relaxed);
                if !is_refused {
                    is_refused = true;
                    report(&WriteProblem::Failed(error));
                }
                continue;
            }
            is_refused = false;
            let dropped = self.dropped();
            if dropped > reported {
                report(&WriteProblem::Dropped(dropped - reported));
                reported = dropped;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_is_full_of_normal_lines_takes_as_many_important_ones() {
        // Without its thread, the queue is never emptied.
        let writer = LineWriter {
            limits: QueueLimits {
                lines: 2,
                bytes: 100,
            },
            queue: Arc::new(ThreadQueue::new(Lines::default())),
            dropped: Arc::default(),
        };
        for line in ["1", "2", "3"] {
            writer.push(line);
        }
        for line in ["a", "b", "c"] {
            writer.push_with(Priority::High, line);
        }

        assert_eq!(writer.queue.lock().work.text, "12ab");
        assert_eq!(writer.dropped(), 2);
    }
}
