//! Images survive the accidents of an operator: lost mounts, copies, damaged files and restored backups. The simulation
//! covers random histories of clients and faults.

mod agreement;
mod backup;
mod combinations;
mod files;
mod missing_tags;
mod signed;
mod sites;
mod storage_id;

use std::time::Duration;

const DEADLINE: Duration = Duration::from_mins(4);
