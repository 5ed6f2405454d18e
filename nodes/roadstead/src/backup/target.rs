//! The place of the backups, as an operator names it.

use std::fs::{DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use roadstead_config::{Config, DriverKind};
use roadstead_server::configuration::read_text;
use roadstead_server::storage::local_directory::resolved;
use rustix::fs::Access;

use crate::command_line::options::UsageError;
use crate::log;

/// The configuration of a registry that would serve the target. The variables of this process describe the other storage, so
/// they do not count.
pub(crate) fn load(target: &Path) -> Result<Config> {
    // The URL may have a password, so it is not repeated.
    if target.to_string_lossy().contains("://") {
        bail!(UsageError(
            "the target is a URL; for a bucket, write its settings into a file, as in the section `storage` of a configuration, and name that file"
                .to_owned()
        ));
    }

    let ending = target.extension().unwrap_or_default().to_ascii_lowercase();
    ensure!(
        ending != "tar" || target.is_dir(),
        "a backup is a directory or a bucket; for a tar file with some images, use `roadstead export`"
    );

    let is_file = !target.is_dir() && (ending == "yml" || ending == "yaml" || target.is_file());
    if !is_file {
        let root = std::path::absolute(target).context("the target")?;
        return Ok(Config::load_without_file(root, Vec::new())?.config);
    }

    let context = || {
        format!(
            "the target {}, which is no directory, and so must be a configuration",
            target.display()
        )
    };
    let config = Config::load(&read_text(target)?, Vec::new())
        .with_context(context)?
        .config;
    ensure!(
        !matches!(
            config.storage.driver,
            DriverKind::InMemory | DriverKind::Unnamed
        ),
        "{} names neither a directory nor a bucket in its section `storage`",
        target.display()
    );
    Ok(config)
}

/// Fails for a directory among the registry's images or records, where the backup would be taken for them.
pub(super) fn refuse_within(target: &Config, source: &Config) -> Result<()> {
    if let DriverKind::Filesystem { root: target, .. } = &target.storage.driver
        && let DriverKind::Filesystem { root, .. } = &source.storage.driver
    {
        let parts = [root.join("docker"), roadstead_storage_driver::home(root)];
        ensure!(
            !parts
                .iter()
                .any(|part| resolved(target).starts_with(resolved(part))),
            "{} is in the registry's storage; name a directory on another disk",
            target.display()
        );
    }
    Ok(())
}

/// Takes the rights of other users from an empty directory that becomes a target. The top of a volume may not allow that.
pub(super) fn make_private(target: &Config) {
    if let DriverKind::Filesystem { root, .. } = &target.storage.driver
        && let Ok(directory) = root.metadata()
    {
        let private = Permissions::from_mode(directory.permissions().mode() & !0o007);
        if let Err(error) = std::fs::set_permissions(root, private) {
            log::warn(&format!(
                "could not close {} to other users, who may read private images there: {error}",
                root.display()
            ));
        }
    }
}

/// Creates a directory that only this user can read: it gets all private images.
pub(super) fn prepare(target: &Config) -> Result<()> {
    let DriverKind::Filesystem { root, .. } = &target.storage.driver else {
        return Ok(());
    };

    let prepared = || {
        std::fs::create_dir_all(root.parent().unwrap_or(root))?;
        DirBuilder::new().recursive(true).mode(0o700).create(root)?;
        let flags = rustix::fs::AtFlags::EACCESS;
        std::io::Result::Ok(rustix::fs::accessat(
            rustix::fs::CWD,
            root,
            Access::WRITE_OK,
            flags,
        )?)
    };
    prepared().with_context(|| {
        let user = rustix::process::geteuid().as_raw();
        format!("user {user} cannot write to {}", root.display())
    })
}
