//! The line of progress of a command. It is drawn on standard error if that is a terminal, and erased at the end.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_storage_driver::{
    CallStats, Driver, DriverCall, Intercepted, Interceptor, Operation, StorePath, layout,
};
use rustix::termios::{tcgetpgrp, tcgetwinsize};
use tokio::time::Instant;

use crate::table::period;

/// The time between two updates.
const REDRAW_AFTER: Duration = Duration::from_millis(200);

/// For a terminal that does not tell its width.
const COLUMNS: usize = 80;

/// A process has one terminal.
static LINE: Mutex<Option<ProgressLine>> = Mutex::new(None);

struct ProgressLine {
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
}

impl Drop for Progress {
    fn drop(&mut self) {
        let mut shown = LINE.lock();
        if let Some(mut line) = shown.take() {
            line.erase();
        }
    }
}

/// Begins with this step. Without a terminal, this and all other functions here do nothing.
pub(crate) fn start(text: &str) -> Progress {
    let (drawing, ended) = mpsc::channel();
    if io::stderr().is_terminal() && crate::caller::get().is_none() {
        *LINE.lock() = Some(ProgressLine {
            began: Instant::now(),
            text: String::new(),
            until: None,
            storage: None,
            drawn: 0,
        });
        step(text);
        // A thread, since opening a storage blocks the runtime.
        std::thread::spawn(move || {
            while ended.recv_timeout(REDRAW_AFTER) == Err(RecvTimeoutError::Timeout) {
                change(ProgressLine::draw);
            }
        });
    }
    Progress { _drawing: drawing }
}

pub(crate) fn is_shown() -> bool {
    LINE.lock().is_some()
}

fn change(change: impl FnOnce(&mut ProgressLine)) {
    if let Some(line) = LINE.lock().as_mut() {
        change(line);
    }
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
    let mut shown = LINE.lock();
    if let Some(line) = shown.as_mut() {
        line.erase();
    }
    print()
}

/// The storage, with its reads and removals counted in the line.
pub(crate) fn metered(store: Arc<dyn Driver>) -> Arc<dyn Driver> {
    if is_shown() {
        Arc::new(Intercepted::with(store, StorageMeter))
    } else {
        store
    }
}

#[derive(Debug)]
struct StorageMeter;

impl Interceptor for StorageMeter {
    fn after(&self, call: &DriverCall<'_>, stats: &CallStats) -> impl Future<Output = ()> + Send {
        change(|line| line.count(call, stats));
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
        let elapsed = period(self.began.elapsed().as_secs());
        let mut parts = vec![format!("[{elapsed}] {}", self.text)];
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
        // A job in the background would draw over the shell's prompt.
        if tcgetpgrp(io::stderr()).is_ok_and(|group| group != rustix::process::getpgrp()) {
            return;
        }
        let columns = tcgetwinsize(io::stderr()).map_or(0, |size| usize::from(size.ws_col));
        let columns = if columns == 0 { COLUMNS } else { columns };
        let content = self.content();
        // Texts of a peer must not control the terminal, and a line that wraps cannot be erased.
        let visible = content.chars().filter(|it| !it.is_control());
        self.drawn = self.drawn.min(columns - 1);
        self.overwrite(&visible.take(columns - 1).collect::<String>());
    }

    fn erase(&mut self) {
        if self.drawn > 0 {
            self.overwrite("");
        }
    }

    /// Leaves the cursor in the first column, so that a line of the log, which another thread writes, covers the text.
    fn overwrite(&mut self, text: &str) {
        let width = std::mem::replace(&mut self.drawn, text.chars().count());
        let _closed = io::stderr().write_all(format!("{text:width$}\r").as_bytes());
    }
}
