//! The queue of a line writer, bounded in lines and bytes.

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
}

impl Lines {
    fn is_all_written(&self) -> bool {
        self.text.is_empty() && !self.is_writing
    }
}

/// Lines from many threads for one writer.
#[derive(Debug)]
pub(crate) struct LineQueue {
    limits: QueueLimits,
    queue: ThreadQueue<Lines>,
}

impl LineQueue {
    pub(crate) fn new(limits: QueueLimits) -> Self {
        let queue = ThreadQueue::new(Lines::default());
        Self { limits, queue }
    }

    /// Adds a line. False if the queue is full or closing.
    pub(crate) fn push(&self, line: &str) -> bool {
        let mut queued = self.queue.lock();
        let (is_open, lines) = (queued.is_open(), &mut queued.work);
        let fits =
            lines.count < self.limits.lines && lines.text.len() + line.len() <= self.limits.bytes;
        if !is_open || !fits {
            return false;
        }
        lines.count += 1;
        lines.text.push_str(line);
        let is_awake = lines.is_writing || lines.count > 1;
        drop(queued);
        if !is_awake {
            self.queue.more.notify_one();
        }
        true
    }

    /// Confirms the previous batch, then waits for lines and returns all of them with their number. `None` once the
    /// queue is closed. `capacity` is reserved for the next batch.
    pub(crate) fn next(&self, capacity: usize) -> Option<(String, usize)> {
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
        let text = std::mem::replace(&mut lines.text, String::with_capacity(capacity));
        Some((text, std::mem::take(&mut lines.count)))
    }

    /// Waits until all lines are written. Returns whether they were in time.
    pub(crate) fn flush(&self, timeout: Duration) -> bool {
        let mut queued = self.queue.lock();
        let is_busy = |queued: &mut Queued<Lines>| !queued.work.is_all_written();
        self.queue
            .done
            .wait_while_for(&mut queued, is_busy, timeout);
        queued.work.is_all_written()
    }

    /// Accepts no more lines, and waits until the writer has finished. Returns whether it has in time.
    pub(crate) fn finish(&self, timeout: Duration) -> bool {
        self.queue.finish(timeout).is_closed()
    }
}
