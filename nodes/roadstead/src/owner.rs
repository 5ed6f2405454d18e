//! Commands that root runs on the storage of another user. That user's registry could not change files that root creates.

use std::ffi::CString;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use nix::unistd::{self, User};
use roadstead_config::{Config, DriverKind, PACKAGE_CONFIG};
use roadstead_server::storage;
use roadstead_storage_driver::layout;
use roadstead_util::user_name;
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};

use crate::{caller, output};

const READ_ALL: CapabilitySet = CapabilitySet::DAC_READ_SEARCH;

/// The user of the package's services.
const PACKAGE_USER: &str = "roadstead";

/// The storage of a service with `DynamicUser=`, which only systemd can lead that user to.
const PRIVATE_STATE: &str = "/var/lib/private";

const CHANGE_FAILED: &str = "could not change the user; run the command as that user";

/// Makes root write as the owner of the storage, and with no more rights. It keeps the right to read all files: keys, and
/// the way to a storage below systemd's `/var/lib/private`. Call it before the first thread starts: threads inherit this.
pub(crate) fn act_as_owner(config: &Config) -> Result<()> {
    if let Some(mut rights) = rights_of_root()
        && let Some((user @ 1.., group)) = sole_owner(config)
    {
        output::remark(format!(
            "acting as user {}, who owns the storage",
            user_name(user)
        ));
        rights.effective = READ_ALL;
        thread::set_thread_groups(&[])
            .and_then(|()| thread::set_thread_res_gid(None, Gid::from_raw(group), None))
            .and_then(|()| thread::set_thread_res_uid(None, Uid::from_raw(user), None))
            .and_then(|()| thread::set_capabilities(None, rights))
            .context(CHANGE_FAILED)?;
    }
    Ok(())
}

/// Makes root the user of the service, with that user's groups and none of root's rights, so that a check meets the same
/// refusals as the service.
pub(crate) fn become_service_user(config: &Config) -> Result<()> {
    let Some((user, group)) = rights_of_root().and_then(|_rights| service_user(config)) else {
        return Ok(());
    };
    output::remark(format!("checking as user {}", user_name(user)));

    let user = unistd::Uid::from_raw(user);
    let mut group = unistd::Gid::from_raw(group);
    let mut groups = Vec::new();
    if let Ok(Some(account)) = User::from_uid(user) {
        group = account.gid;
        groups = unistd::getgrouplist(&CString::new(account.name)?, group)?;
    }

    unistd::setgroups(&groups)
        .and_then(|()| unistd::setgid(group))
        .and_then(|()| unistd::setuid(user))
        .context(CHANGE_FAILED)
}

/// The user and the group of the service. `None` if it may run as root, or if its user cannot reach the storage from here.
fn service_user(config: &Config) -> Option<(u32, u32)> {
    let directory = storage::log_directory(config);
    let mut ancestors = directory.iter().flat_map(|path| path.ancestors());
    let resolved = ancestors.find_map(|path| path.canonicalize().ok());
    if resolved.is_some_and(|path| path.starts_with(PRIVATE_STATE)) {
        return None;
    }

    if let Some(owner @ (1.., _)) = sole_owner(config) {
        return Some(owner);
    }

    // A directory that root has just made says nothing about the service.
    let file = config.file.as_ref()?.canonicalize().ok()?;
    if file.parent() != Path::new(PACKAGE_CONFIG).parent() {
        return None;
    }
    let account = User::from_name(PACKAGE_USER).ok()??;
    Some((account.uid.as_raw(), account.gid.as_raw()))
}

/// The rights of this command, if it is root's and may change its user.
fn rights_of_root() -> Option<CapabilitySets> {
    if caller::get().is_some() || !geteuid().is_root() {
        return None;
    }

    // Root in a container lacks the first by default, and is usually the user of the registry there.
    let needed = READ_ALL | CapabilitySet::SETUID | CapabilitySet::SETGID;
    let rights = thread::capabilities(None).ok()?;
    rights.effective.contains(needed).then_some(rights)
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
