//! `roadstead mirror`: commands for the registry or cluster that serves the storage.

pub(crate) mod output;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use roadstead_admin::{AdminCommand, AdminReply};
use roadstead_commands::{ImageName, MirrorCommand, UnmanagedRepository, WantedPlatform};
use roadstead_config::{Config, DriverKind};
use roadstead_mirror::read_unmanaged;
use roadstead_repository::{MirrorScope, mirror_scope};
use roadstead_storage_driver::FilesystemDriver;

use crate::output::Output;
use crate::{admin, configuration, process, progress};
use output::{MirrorOutput, UNMANAGED};

#[derive(Debug, Subcommand)]
pub(crate) enum MirrorSubcommand {
    /// Show the number of cached images, their size and its limit, and the traffic of each mirror.
    Status,
    /// List cached images with their size, last use and pins, and the tags that wait for `delay`.
    List {
        /// Only this repository or image.
        image: Option<ImageName>,
    },
    /// Compare tags with the mirrored registry now, without waiting for `freshness` or `delay` to pass.
    Refresh(Images),
    /// Download images with their layers, before clients ask for them.
    ///
    /// The tag is compared with the mirrored registry first. Without a tag, `latest` is fetched.
    Prefetch {
        /// The platform to fetch from a multi-platform image: linux/arm64, linux/arm/v7, or `all`. Repeat it for more. Default: the
        /// platform of the registry.
        #[arg(long = "platform", value_name = "PLATFORM")]
        platforms: Vec<WantedPlatform>,
        /// The images, as in docker.io/library/nginx:1.27.
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<ImageName>,
    },
    /// Keep images in the cache: they are never evicted.
    Pin(Images),
    /// Allow the eviction of pinned images again.
    Unpin(Images),
    /// Remove images from the cache. The next pull fetches them again.
    Evict(Images),
    /// Let a mirror treat unmanaged images under its path as cached images.
    ///
    /// An image is unmanaged if there is no record that a mirror fetched it, as with a pushed image; `status` lists the
    /// repositories of such images. After this command, the mirror may evict them, and updates their tags from the mirrored
    /// registry. If that registry does not have an evicted image, the image is lost.
    Adopt {
        /// Adopt the images of all repositories below all mirrors.
        #[arg(long, conflicts_with = "images")]
        all: bool,
        /// The repositories or images, as in docker.io/library/nginx:1.27.
        #[arg(required_unless_present = "all", value_name = "IMAGE")]
        images: Vec<ImageName>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Images {
    /// The images, as in docker.io/library/nginx:1.27.
    #[arg(required = true, value_name = "IMAGE")]
    pub(crate) images: Vec<ImageName>,
}

impl From<MirrorSubcommand> for MirrorCommand {
    fn from(command: MirrorSubcommand) -> Self {
        match command {
            MirrorSubcommand::Status => Self::Status,
            MirrorSubcommand::List { image } => Self::List { image },
            MirrorSubcommand::Refresh(Images { images }) => Self::Refresh { images },
            MirrorSubcommand::Prefetch { platforms, images } => {
                Self::Prefetch { images, platforms }
            }
            MirrorSubcommand::Pin(Images { images }) => Self::Pin { images },
            MirrorSubcommand::Unpin(Images { images }) => Self::Unpin { images },
            MirrorSubcommand::Evict(Images { images }) => Self::Evict { images },
            MirrorSubcommand::Adopt { all: true, .. } => Self::AdoptAll,
            MirrorSubcommand::Adopt { images, .. } => Self::Adopt { images },
        }
    }
}

pub(crate) fn run(
    command: MirrorSubcommand,
    path: Option<PathBuf>,
    form: &Output,
) -> Result<ExitCode> {
    let config = configuration::load_for_command(path)?;
    check(&config)?;
    if let MirrorSubcommand::Evict(Images { images }) = &command
        && let Some(refusal) = images
            .iter()
            .find_map(|it| config.suspects.eviction(&it.repository))
    {
        bail!(refusal);
    }
    let is_list = matches!(command, MirrorSubcommand::List { .. });
    let mut output = MirrorOutput::new(form.is_json, is_list);
    let mut on_reply = |reply| match reply {
        AdminReply::Mirror(reply) => output.add(reply),
        _ => Ok(()),
    };
    let _progress = progress::start("waiting for the registry");
    let ended = process::block_on(async {
        let server = admin::server(&config).await?;
        let server = server.context("no registry serves the storage; start it first")?;
        let command = crate::caller::envelope(AdminCommand::Mirror(command.into()));
        Ok(server.send(command, &mut on_reply).await?)
    });
    output.finish(form, ended)
}

/// Warnings of `roadstead check` about repositories that were pushed to before they became a mirror's. Only a directory
/// is read: the check sends no requests.
pub(crate) fn unmanaged_warnings(config: &Config) -> Vec<String> {
    let DriverKind::Filesystem { root, .. } = &config.storage.driver else {
        return Vec::new();
    };
    if mirror_scope(config) == MirrorScope::None || !root.join("docker").is_dir() {
        return Vec::new();
    }
    let reading = async {
        let store = FilesystemDriver::open_read_only(root)?;
        Ok(read_unmanaged(&store, config).await?)
    };
    let warning = |UnmanagedRepository { repository, images }| {
        format!(
            "{repository} lies below a mirror, and has content that no mirror is known to have fetched (images: {images}): {UNMANAGED}"
        )
    };
    match process::block_on(reading) {
        Ok(unmanaged) => unmanaged.into_iter().map(warning).collect(),
        Err(error) => vec![format!(
            "could not read the repositories of the mirrors: {error}"
        )],
    }
}

/// Refuses configurations without anything to manage.
fn check(config: &Config) -> Result<()> {
    if config.proxy.is_none() && config.mirrors.is_empty() {
        bail!(
            "the configuration has neither `proxy` nor `mirrors`; pass the mirror's configuration with --config, or its address with --server"
        );
    }
    if config.storage.read_only {
        bail!(
            "storage.maintenance.readonly: the mirrors of a read-only registry cannot be managed"
        );
    }
    admin::check_storage(config)
}
