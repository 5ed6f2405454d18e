//! A process: a tokio runtime with a paused clock. A crash drops the runtime with all its tasks; a pause stops its ticks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use roadstead_metadata_client::BootClock;
use roadstead_seeded::chance;
use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;
use tokio::time::{Instant, advance, sleep};

use super::clock::{self, HostClock, RUNNING};
use super::{Address, trace};

thread_local! {
    static HOSTS: RefCell<BTreeMap<Address, Rc<Host>>> = RefCell::default();

    /// A runtime cannot be dropped from within another, so these wait for the next tick.
    static KILLED: RefCell<Vec<Rc<Host>>> = RefCell::default();

    /// The machine whose time of day is wrong, and the seconds by which it is ahead. That outlasts its processes.
    static WRONG_CLOCK: Cell<Option<(Address, i64)>> = const { Cell::new(None) };
}

struct Host {
    runtime: Runtime,
    local_tasks: LocalSet,
    clock: HostClock,
    blocking: Arc<BlockingWork>,
    is_paused: Cell<bool>,
}

impl Host {
    fn new(address: Address) -> Self {
        let mut builder = Builder::new_current_thread();
        let blocking = BlockingWork::of(&mut builder);
        let runtime = builder.enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without I/O");

        let entered = runtime.enter();
        let clock = HostClock {
            host: address,
            started: clock::start_of_tick(),
            started_by_runtime: Instant::now(),
            seconds_ahead: 0,
        };
        drop(entered);

        Self {
            runtime,
            local_tasks: LocalSet::new(),
            clock,
            blocking,
            is_paused: Cell::new(false),
        }
    }

    /// Runs the host's tasks until the end of the present tick.
    fn tick(&self, length: Duration) {
        let mut clock = self.clock;
        if let Some((address, seconds_ahead)) = WRONG_CLOCK.get()
            && address == clock.host
        {
            clock.seconds_ahead = seconds_ahead;
        }

        RUNNING.set(Some(clock));
        self.local_tasks
            .block_on(&self.runtime, self.end_of_tick(length));
        self.blocking.finish();
        RUNNING.set(None);
    }

    async fn end_of_tick(&self, length: Duration) {
        let reached = self.clock.started + self.clock.started_by_runtime.elapsed();
        let missed = clock::start_of_tick().saturating_sub(reached);
        if !missed.is_zero() {
            advance(missed).await;
        }
        sleep(length).await;
    }
}

/// Makes `spawn_blocking` repeatable: its one thread runs only while the host's tasks are idle, and the simulation waits for it.
struct BlockingWork {
    has_thread: AtomicBool,
    /// The thread's seed, and its host's clock.
    handed_over: Mutex<(u64, Option<HostClock>)>,
    /// The simulation meets the thread here at its start, and again at its end.
    meeting: Barrier,
}

impl BlockingWork {
    fn of(builder: &mut Builder) -> Arc<Self> {
        let work = Arc::new(Self {
            has_thread: AtomicBool::new(false),
            handed_over: Mutex::default(),
            meeting: Barrier::new(2),
        });
        let [at_spawn, at_start, at_stop, when_idle] = [(); 4].map(|()| Arc::clone(&work));

        // The thread ends with its queue, so new work needs a new one. Its name is the only hook that runs in the spawning task.
        builder
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::ZERO);
        builder.thread_name_fn(move || {
            at_spawn.has_thread.store(true, Ordering::SeqCst);
            "blocking".to_owned()
        });
        builder.on_thread_start(move || {
            at_start.meeting.wait();
            let (seed, clock) = *at_start.handed_over.lock();
            chance::begin(seed);
            RUNNING.set(clock);
        });
        builder.on_thread_stop(move || {
            RUNNING.set(None);
            at_stop.meeting.wait();
        });
        builder.on_thread_park(move || when_idle.finish());
        work
    }

    fn finish(&self) {
        if self.has_thread.swap(false, Ordering::SeqCst) {
            *self.handed_over.lock() = (chance::next(), RUNNING.get());
            self.meeting.wait();
            self.meeting.wait();
        }
    }
}

fn drop_killed() {
    for host in KILLED.take().into_iter().filter_map(Rc::into_inner) {
        // Destructors may spawn tasks, which never run.
        let entered = host.runtime.enter();
        drop(host.local_tasks);
        drop(entered);
        host.runtime.shutdown_background();
    }
}

pub(super) fn tick_all(length: Duration) {
    drop_killed();

    let hosts: Vec<_> = HOSTS.with_borrow(|hosts| hosts.values().cloned().collect());
    for host in hosts {
        if !host.is_paused.get() {
            host.tick(length);
        }
    }
}

pub(super) fn kill_all() {
    KILLED.with_borrow_mut(|killed| killed.extend(HOSTS.take().into_values()));
    drop_killed();
}

/// Starts a process, which ends with `main`.
pub(crate) fn start(address: Address, main: impl Future<Output = ()> + 'static) {
    let host = Host::new(address);
    host.local_tasks.spawn_local(async move {
        if AssertUnwindSafe(main).catch_unwind().await.is_err() {
            trace::violated(&[], format_args!("{address} has panicked"));
        }
        kill(address);
    });

    kill(address);
    HOSTS.with_borrow_mut(|hosts| hosts.insert(address, Rc::new(host)));
}

pub(crate) fn kill(address: Address) {
    let host = HOSTS.with_borrow_mut(|hosts| hosts.remove(&address));
    KILLED.with_borrow_mut(|killed| killed.extend(host));
}

/// The host whose task calls this.
pub(super) fn running() -> Address {
    RUNNING.get().expect("a task of a host").host
}

pub(crate) fn exists(address: Address) -> bool {
    find(address).is_some()
}

pub(crate) fn set_paused(address: Address, is_paused: bool) {
    if let Some(host) = find(address) {
        host.is_paused.set(is_paused);
    }
}

pub(crate) fn is_paused(address: Address) -> bool {
    find(address).is_some_and(|host| host.is_paused.get())
}

/// Sets the time of day of one machine wrong, and that of all others right.
pub(crate) fn set_wrong_clock(wrong: Option<(Address, i64)>) {
    WRONG_CLOCK.set(wrong);
}

/// The boot clock of a machine that has been up for some time.
pub(crate) fn boot_clock() -> BootClock {
    let uptime = chance::millis(1_000..1_000_000);
    Arc::new(move || uptime + clock::now())
}

fn find(address: Address) -> Option<Rc<Host>> {
    HOSTS.with_borrow(|hosts| hosts.get(&address).cloned())
}
