//! The line of progress of a command. It is drawn on standard error if that is a terminal, and erased at the end.
//! A remote command sends it to its client.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_server::{Caller, Right};
use roadstead_storage_driver::{
    CallStats, Driver, DriverCall, Intercepted, Interceptor, Operation, StorePath, layout,
};
use rustix::termios::{tcgetpgrp, tcgetwinsize};
use tokio::time::Instant;

use crate::caller;
use crate::table::period;

/// The time between two updates.
const REDRAW_AFTER: Duration = Duration::from_millis(200);

/// For a terminal that does not tell its width.
const COLUMNS: usize = 80;

/// A process has one terminal.
static LOCAL_LINE: LazyLock<SharedLine> = LazyLock::new(SharedLine::default);

thread_local! {
    /// Each remote command has a thread.
    static REMOTE_LINE: SharedLine = SharedLine::default();
}

/// The line of a command, while it is shown.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("SharedLine")]
struct SharedLine(Arc<Mutex<Option<ProgressLine>>>);

impl SharedLine {
    fn of_this_command() -> Self {
        match caller::get() {
            Some(_) => REMOTE_LINE.with(Self::clone),
            None => LOCAL_LINE.clone(),
        }
    }

    fn change(&self, change: impl FnOnce(&mut ProgressLine)) {
        if let Some(line) = self.0.lock().as_mut() {
            change(line);
        }
    }
}

struct ProgressLine {
    /// The client of a remote command, which draws the line itself.
    client: Option<Arc<Caller>>,
    began: Instant,
    text: String,
    /// The end of a wait.
    until: Option<Instant>,
    /// `None` while the text has figures of its own.
    storage: Option<StorageWork>,
    /// Characters on the screen.
    drawn: usize,
}

/// The work on the storage in the present step.
#[derive(Default)]
struct StorageWork {
    read: usize,
    removed: usize,
    repository: String,
}

/// Shows the line until it is dropped.
#[must_use]
#[derive(Debug)]
pub(crate) struct Progress {
    /// Its end stops the thread that draws.
    _drawing: mpsc::Sender<()>,
    line: SharedLine,
}

impl Drop for Progress {
    fn drop(&mut self) {
        let mut shown = self.line.0.lock();
        if let Some(mut line) = shown.take() {
            line.erase();
        }
    }
}

/// Begins with this step. Without a terminal, this and all other functions here do nothing.
pub(crate) fn start(text: &str) -> Progress {
    let client = caller::get();
    let has_terminal = match &client {
        Some(client) => client.wants_progress(),
        None => io::stderr().is_terminal(),
    };

    let (drawing, ended) = mpsc::channel();
    let line = SharedLine::of_this_command();
    if has_terminal {
        *line.0.lock() = Some(ProgressLine {
            client,
            began: Instant::now(),
            text: String::new(),
            until: None,
            storage: None,
            drawn: 0,
        });
        step(text);

        // A thread, since opening a storage blocks the runtime. Without it, the line shows only the steps.
        let line = line.clone();
        let _no_thread = std::thread::Builder::new().spawn(move || {
            while ended.recv_timeout(REDRAW_AFTER) == Err(RecvTimeoutError::Timeout) {
                line.change(ProgressLine::draw);
            }
        });
    }
    Progress {
        _drawing: drawing,
        line,
    }
}

pub(crate) fn is_shown() -> bool {
    SharedLine::of_this_command().0.lock().is_some()
}

fn change(change: impl FnOnce(&mut ProgressLine)) {
    SharedLine::of_this_command().change(change);
}

/// Shows a new step at once, followed by its work on a [`metered`] storage.
pub(crate) fn step(text: &str) {
    change(|line| {
        (line.text, line.until) = (text.to_owned(), None);
        line.storage = Some(StorageWork::default());
        line.draw();
    });
}

/// Shows a step with the time that is left of it.
pub(crate) fn wait(text: &str, time: Duration) {
    change(|line| {
        (line.text, line.until) = (text.to_owned(), Instant::now().checked_add(time));
        line.storage = None;
        line.draw();
    });
}

/// Shows new figures with the next update.
pub(crate) fn update(text: impl FnOnce() -> String) {
    change(|line| (line.text, line.storage) = (text(), None));
}

/// Prints something else. The line returns below it with the next update.
pub(crate) fn above<T>(print: impl FnOnce() -> T) -> T {
    let mut shown = LOCAL_LINE.0.lock();
    if let Some(line) = shown.as_mut() {
        line.erase();
    }
    print()
}

/// The storage, with its reads and removals counted in the line.
pub(crate) fn metered(store: Arc<dyn Driver>) -> Arc<dyn Driver> {
    // The names and counts are those of all repositories.
    if is_shown() && caller::has(Right::Oversee) {
        let meter = StorageMeter(SharedLine::of_this_command());
        Arc::new(Intercepted::with(store, meter))
    } else {
        store
    }
}

#[derive(Debug)]
struct StorageMeter(SharedLine);

impl Interceptor for StorageMeter {
    fn after(&self, call: &DriverCall<'_>, stats: &CallStats) -> impl Future<Output = ()> + Send {
        self.0.change(|line| line.count(call, stats));
        std::future::ready(())
    }
}

fn repository_of(path: &StorePath) -> Option<&str> {
    let root = layout::repositories();
    let below = path.as_str().strip_prefix(root.as_str())?;
    Some(below.strip_prefix('/')?.split_once("/_")?.0)
}

impl ProgressLine {
    fn count(&mut self, call: &DriverCall<'_>, stats: &CallStats) {
        if let Some(name) = call.paths.first().and_then(repository_of) {
            name.clone_into(&mut self.storage.get_or_insert_default().repository);
        }
        let Some(work) = &mut self.storage else {
            return;
        };
        match call.operation {
            Operation::Remove | Operation::RemoveIf | Operation::RemoveFenced => {
                work.removed += call.count;
            }
            Operation::List | Operation::ListEach | Operation::Scan => work.read += stats.names,
            Operation::Get | Operation::GetEach | Operation::Stat | Operation::WhichExist => {
                work.read += call.count;
            }
            _ => {}
        }
    }

    fn content(&self) -> String {
        let mut parts = vec![self.text.clone()];
        let left = self.until.map(|it| it.duration_since(Instant::now()));
        let left = left.filter(|left| !left.is_zero());
        parts.extend(left.map(|left| format!("{} left", period(left.as_secs()))));
        if let Some(work) = &self.storage {
            parts.extend((work.read > 0).then(|| format!("{} entries read", work.read)));
            parts.extend((work.removed > 0).then(|| format!("{} removed", work.removed)));
            let name = &work.repository;
            parts.extend((!name.is_empty()).then(|| format!("at {name}")));
        }
        parts.join(", ")
    }

    fn draw(&mut self) {
        if let Some(client) = &self.client {
            return client.show_progress(self.content());
        }

        // A job in the background would draw over the shell's prompt.
        if tcgetpgrp(io::stderr()).is_ok_and(|group| group != rustix::process::getpgrp()) {
            return;
        }
        let columns = tcgetwinsize(io::stderr()).map_or(0, |size| usize::from(size.ws_col));
        let columns = if columns == 0 { COLUMNS } else { columns };
        let elapsed = period(self.began.elapsed().as_secs());
        let content = format!("[{elapsed}] {}", self.content());
        // Texts of a peer must not control the terminal, and a line that wraps cannot be erased.
        let visible = content.chars().filter(|it| !it.is_control());
        self.drawn = self.drawn.min(columns - 1);
        self.overwrite(&visible.take(columns - 1).collect::<String>());
    }

    fn erase(&mut self) {
        if let Some(client) = &self.client {
            client.show_progress(String::new());
        } else if self.drawn > 0 {
            self.overwrite("");
        }
    }

    /// Leaves the cursor in the first column, so that a line of the log, which another thread writes, covers the text.
    fn overwrite(&mut self, text: &str) {
        let width = std::mem::replace(&mut self.drawn, text.chars().count());
        let _closed = io::stderr().write_all(format!("{text:width$}\r").as_bytes());
    }
}
