//! A process's driver for a real directory. Each call waits for its turn like a request to the bucket, and has the same faults.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_storage_driver::{
    Driver, DriverCall, FilesystemDriver, Intercepted, Interceptor, Operation, StoreError,
};
use roadstead_util::Clock;
use tokio::sync::oneshot;

use super::traffic::{Fate, SharedTraffic, StorageRequest};
use crate::counts::count;
use crate::world::trace::{self, Detail};
use crate::world::{Address, network};

/// `clock` is that of the file system.
pub(crate) fn connect(
    from: Address,
    driver: FilesystemDriver,
    clock: Clock,
    traffic: &SharedTraffic,
) -> Arc<dyn Driver> {
    driver.simulate_time(clock);
    let disk = SimulatedDisk {
        from,
        traffic: Arc::clone(traffic),
        unanswered: Mutex::default(),
    };
    Arc::new(Intercepted::with(Arc::new(driver), disk))
}

#[derive(Debug)]
struct SimulatedDisk {
    from: Address,
    traffic: SharedTraffic,
    /// The running calls that have to fail after their effect.
    unanswered: Mutex<Vec<(Operation, String)>>,
}

impl Interceptor for SimulatedDisk {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        let request = StorageRequest::new(self.from, operation_name(call.operation), &key(call));
        let delay = self.traffic.lock().delay(&request);

        let (decided, fate) = oneshot::channel();
        let traffic = Arc::clone(&self.traffic);
        network::after(delay, move || {
            // The caller has given up, or its process has ended.
            if decided.is_closed() {
                return;
            }
            let fate = traffic.lock().fate(&request);
            record(&request, fate);
            let _is_open = decided.send(fate);
        });

        match fate.await.expect("the caller waits") {
            Fate::Refused => return Err(failure()),
            _ if self.traffic.lock().faults.is_full && needs_room(call) => {
                return Err(StoreError::Full(ErrorKind::StorageFull.into()));
            }
            Fate::Unanswered => self.unanswered.lock().push((call.operation, key(call))),
            Fate::Answered => {}
        }
        Ok(())
    }

    fn confirm(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        let ended = (call.operation, key(call));
        let mut unanswered = self.unanswered.lock();
        match unanswered
            .extract_if(.., |failing| *failing == ended)
            .next()
        {
            Some(_) => Err(failure()),
            None => Ok(()),
        }
    }
}

fn record(request: &StorageRequest, fate: Fate) {
    let StorageRequest {
        from,
        operation,
        key,
        ..
    } = request;
    count(&format!("directory: {operation}"));
    trace::mix((from, operation, key));
    trace::record(
        Detail::Requests,
        format_args!("      {from} {operation} {key}: {fate:?}"),
    );
}

fn failure() -> StoreError {
    let cause = io::Error::from_raw_os_error(libc::EIO);
    StoreError::other("using the simulated disk".to_owned(), cause)
}

/// The last path of the call, since a tag follows its index. A call without a path is known by its kind.
fn key(call: &DriverCall<'_>) -> String {
    match call.paths.last() {
        Some(path) => path.relative().to_owned(),
        None if matches!(call.operation, Operation::Stage | Operation::StageWhole) => {
            "roadstead/uploads/".to_owned()
        }
        None => format!("({:?})", call.operation),
    }
}

/// The corresponding request to a bucket.
fn operation_name(operation: Operation) -> &'static str {
    use Operation as Op;
    match operation {
        Op::Stat
        | Op::Settle
        | Op::Versions
        | Op::WhichExist
        | Op::AreStillThere
        | Op::CreatesOnce
        | Op::ProveFences
        | Op::Redirect => "head",
        Op::Get | Op::GetSettled | Op::GetEach | Op::Open | Op::OpenStaged => "get",
        Op::List | Op::ListEach | Op::Scan | Op::Staged | Op::Epochs => "list",
        Op::Put
        | Op::Ensure
        | Op::PutNew
        | Op::PutFenced
        | Op::Stage
        | Op::StageWhole
        | Op::BeginEpoch => "put",
        Op::Publish => "copy",
        Op::Remove
        | Op::RemoveIf
        | Op::RemoveEachIf
        | Op::RemoveFenced
        | Op::Prune
        | Op::Discard
        | Op::Sweep
        | Op::EndEpochs => "delete",
    }
}

/// Records and links get their room from the directory's reserve.
fn needs_room(call: &DriverCall<'_>) -> bool {
    match call.operation {
        Operation::Stage | Operation::StageWhole => true,
        Operation::Put | Operation::Ensure => key(call).ends_with("/data"),
        _ => false,
    }
}

pub(super) fn files_below(root: &Path, prefix: &str) -> Vec<String> {
    let entries = std::fs::read_dir(root.join(prefix)).into_iter().flatten();

    let mut files = Vec::new();
    for entry in entries.map(|entry| entry.expect("a scratch directory")) {
        let key = format!("{prefix}{}", entry.file_name().display());
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            files.extend(files_below(root, &format!("{key}/")));
        } else {
            files.push(key);
        }
    }
    files.sort_unstable();
    files
}
