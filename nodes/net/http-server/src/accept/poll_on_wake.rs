//! Rare events that a connection waits for beside its requests.
//!
//! A connection waits for requests, and also for a drain, a stalled client and eviction. Without this wrapper, each
//! wake-up for a request would poll the rare events too, at the cost of a lock or two each.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

/// A future that is polled only when its own waker was called.
pub(super) struct PollOnWake<F> {
    future: Pin<Box<F>>,
    flag: Arc<WakeFlag>,
    waker: Waker,
}

#[derive(Debug)]
struct WakeFlag {
    is_woken: AtomicBool,
    outer: AtomicWaker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.outer.wake();
    }
}

impl<F: Future> PollOnWake<F> {
    pub(super) fn new(future: F) -> Self {
        let flag = Arc::new(WakeFlag {
            // The first poll registers the waker.
            is_woken: AtomicBool::new(true),
            outer: AtomicWaker::new(),
        });
        Self {
            future: Box::pin(future),
            waker: Waker::from(Arc::clone(&flag)),
            flag,
        }
    }
}

impl<F: Future> Future for PollOnWake<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        // Registered before the flag is checked: a wake-up after that reaches this task.
        this.flag.outer.register(context.waker());
        if !this.flag.is_woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        this.future
            .as_mut()
            .poll(&mut Context::from_waker(&this.waker))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn a_future_is_polled_only_for_its_own_wake_ups() {
        let (other, event) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let polls = Arc::new(AtomicUsize::new(0));
        let waiting = tokio::spawn({
            let (other, event) = (Arc::clone(&other), Arc::clone(&event));
            let polls = Arc::clone(&polls);
            async move {
                let mut come = Box::pin(async move { event.notified().await });
                let mut poll_on_wake = PollOnWake::new(std::future::poll_fn(move |context| {
                    polls.fetch_add(1, Ordering::Relaxed);
                    come.as_mut().poll(context)
                }));
                let mut others = 0;
                loop {
                    tokio::select! {
                        biased;
                        () = &mut poll_on_wake => return others,
                        () = other.notified() => others += 1,
                    }
                }
            }
        });
        for _ in 0..10 {
            other.notify_one();
            tokio::task::yield_now().await;
        }
        assert_eq!(polls.load(Ordering::Relaxed), 1, "to register the waker");
        event.notify_one();
        assert_eq!(waiting.await.unwrap(), 10);
        assert_eq!(polls.load(Ordering::Relaxed), 2);
    }

    #[tokio::test]
    async fn a_wake_up_from_another_thread_wakes_the_task() {
        let event = Arc::new(Notify::new());
        let waiting = tokio::spawn({
            let event = Arc::clone(&event);
            async move { PollOnWake::new(async move { event.notified().await }).await }
        });
        tokio::task::yield_now().await;
        std::thread::scope(|threads| threads.spawn(|| event.notify_one()).join().unwrap());
        waiting.await.unwrap();
    }
}
