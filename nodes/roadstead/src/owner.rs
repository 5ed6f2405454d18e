//! Commands that root runs on the storage of another user. That user's registry could not change files that root creates.

use std::os::unix::fs::MetadataExt as _;

use anyhow::{Context as _, Result};
use roadstead_config::{Config, DriverKind};
use roadstead_server::storage;
use roadstead_storage_driver::layout;
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{self, CapabilitySet};

use crate::{caller, output};

/// Makes root write as the owner of the storage, and with no more rights. It keeps the right to read all files: keys, and
/// the way to a storage below systemd's `/var/lib/private`. Call it before the first thread starts: threads inherit this.
pub(crate) fn act_as_owner(config: &Config) -> Result<()> {
    const READ_ALL: CapabilitySet = CapabilitySet::DAC_READ_SEARCH;
    let needed = READ_ALL | CapabilitySet::SETUID | CapabilitySet::SETGID;
    // Root in a container lacks the first by default, and is usually the user of the registry there.
    if caller::get().is_none()
        && geteuid().is_root()
        && let Ok(mut rights) = thread::capabilities(None)
        && rights.effective.contains(needed)
        && let Some((user @ 1.., group)) = sole_owner(config)
    {
        output::note(format!("acting as user {user}, who owns the storage"));
        rights.effective = READ_ALL;
        thread::set_thread_groups(&[])
            .and_then(|()| thread::set_thread_res_gid(None, Gid::from_raw(group), None))
            .and_then(|()| thread::set_thread_res_uid(None, Uid::from_raw(user), None))
            .and_then(|()| thread::set_capabilities(None, rights))
            .context("could not change the user; run the command as that user")?;
    }
    Ok(())
}

/// The user and the group of the registry's directories. `None` if their users differ: the registry may run as root.
fn sole_owner(config: &Config) -> Option<(u32, u32)> {
    let mut paths = vec![storage::log_directory(config)?];
    let entries = paths[0].read_dir().into_iter().flatten().flatten();
    paths.extend(entries.map(|it| it.path()));
    if let DriverKind::Filesystem { root, .. } = &config.storage.driver {
        paths.extend([layout::blobs(), layout::repositories()].map(|it| root.join(it.relative())));
    }
    paths.retain(|path| path.metadata().is_ok());
    // An empty storage belongs to the owner of its root.
    if let DriverKind::Filesystem { root, .. } = &config.storage.driver
        && paths.is_empty()
    {
        paths.push(root.clone());
    }

    let mut found = paths.iter().filter_map(|it| it.metadata().ok());
    let (user, group) = found.next().map(|it| (it.uid(), it.gid()))?;
    found.all(|it| it.uid() == user).then_some((user, group))
}
