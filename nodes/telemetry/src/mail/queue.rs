//! The queue of a mail sender.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::message::MailMessage;
use super::rate_limit::MailRateLimit;
use crate::thread_queue::{Queued, ThreadQueue};

/// The maximum number of queued mails: an hour of a failing server, or two megabytes.
const CAPACITY: usize = 64;

#[derive(Debug)]
struct QueuedMails {
    rate: MailRateLimit,
    /// The sender may be sending the first one.
    mails: VecDeque<MailMessage>,
    /// Lines that were not mailed, and not reported in a mail yet.
    unmailed: u64,
}

/// Mails from many threads for one sender.
#[derive(Debug)]
pub(super) struct MailQueue(ThreadQueue<QueuedMails>);

impl MailQueue {
    pub(super) fn new(now: Instant) -> Self {
        Self(ThreadQueue::new(QueuedMails {
            rate: MailRateLimit::new(now),
            mails: VecDeque::new(),
            unmailed: 0,
        }))
    }

    /// Whether a line may be mailed now. Counts it if not.
    pub(super) fn admits(&self, now: Instant) -> bool {
        let mut queued = self.0.lock();
        let admitted =
            queued.is_open() && queued.work.mails.len() < CAPACITY && queued.work.rate.admits(now);
        if !admitted {
            queued.work.unmailed += 1;
        }
        admitted
    }

    /// Queues the mail for an admitted line.
    pub(super) fn push(&self, message: MailMessage) {
        let mut queued = self.0.lock();
        if queued.is_open() {
            queued.work.mails.push_back(message);
        } else {
            queued.work.unmailed += 1;
        }
        drop(queued);
        self.0.more.notify_one();
    }

    /// Waits for a mail, and returns it with the number of lines that were not mailed. The mail stays in the queue
    /// until [`sent`](Self::sent) or [`lost`](Self::lost). `None` when all are sent and the queue is closing.
    pub(super) fn next(&self) -> Option<(MailMessage, u64)> {
        let mut queued = self.0.lock();
        let is_idle = |it: &mut Queued<QueuedMails>| it.is_open() && it.work.mails.is_empty();
        self.0.more.wait_while(&mut queued, is_idle);
        Some((queued.work.mails.front()?.clone(), queued.work.unmailed))
    }

    /// Removes the mail, which reported this many lines.
    pub(super) fn sent(&self, reported: u64) {
        let mut queued = self.0.lock();
        queued.work.mails.pop_front();
        queued.work.unmailed = queued.work.unmailed.saturating_sub(reported);
    }

    /// Removes a mail that the server rejects for good.
    pub(super) fn lost(&self) {
        let mut queued = self.0.lock();
        queued.work.mails.pop_front();
        queued.work.unmailed += 1;
    }

    /// Waits before a retry. False if the queue is closing: no more retries.
    pub(super) fn pause(&self, pause: Duration) -> bool {
        let mut queued = self.0.lock();
        self.0
            .more
            .wait_while_for(&mut queued, |it| it.is_open(), pause);
        queued.is_open()
    }

    /// The sender has stopped.
    pub(super) fn close(&self) {
        self.0.close();
    }

    /// Accepts no more mails, and waits up to `timeout` until the sender has finished. Returns the number of unsent
    /// mails.
    pub(super) fn finish(&self, timeout: Duration) -> u64 {
        self.0.finish(timeout).work.mails.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mail::rate_limit::{AT_ONCE, EVERY};

    const LONG: Duration = Duration::from_mins(1);

    #[test]
    fn the_next_mail_reports_lines_that_were_not_mailed() {
        let begin = Instant::now();
        let queue = MailQueue::new(begin);
        for _ in 0..AT_ONCE + 5 {
            if queue.admits(begin) {
                queue.push(MailMessage::default());
            }
        }
        // The server rejects the first for good, and accepts the second.
        assert_eq!(queue.next().map(|(_, unmailed)| unmailed), Some(5));
        queue.lost();
        assert_eq!(queue.next().map(|(_, unmailed)| unmailed), Some(6));
        queue.sent(6);
        assert_eq!(queue.next().map(|(_, unmailed)| unmailed), Some(0));
    }

    #[test]
    fn the_queue_is_bounded_while_the_server_is_down() {
        let mut now = Instant::now();
        let queue = MailQueue::new(now);
        for _ in 0..3 * CAPACITY {
            now += EVERY;
            if queue.admits(now) {
                queue.push(MailMessage::default());
            }
        }
        assert_eq!(queue.0.lock().work.mails.len(), CAPACITY);
        assert_eq!(queue.0.lock().work.unmailed, 2 * CAPACITY as u64);
        assert_eq!(
            queue.finish(Duration::ZERO),
            CAPACITY as u64,
            "there is no sender"
        );
        assert!(!queue.pause(LONG), "no more retries");
        assert!(!queue.admits(now));
    }

    #[test]
    fn finishing_waits_for_the_sender() {
        let queue = MailQueue::new(Instant::now());
        queue.push(MailMessage::default());
        let left = std::thread::scope(|scope| {
            scope.spawn(|| {
                while let Some((_, unmailed)) = queue.next() {
                    queue.sent(unmailed);
                }
                queue.close();
            });
            queue.finish(LONG)
        });
        assert_eq!(left, 0);
        assert_eq!(queue.next(), None);
    }
}
