//! `roadstead import`: the registry or cluster that serves the storage stores the images; without one, this process does.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use roadstead_admin::{AdminCommand, AdminError, AdminReply};
use roadstead_archive::{
    Destination, ImportOptions, Layout, Receiver, Renaming, UndeliveredFiles, import,
};
use roadstead_commands::{ImageReply, ImportBatch};
use roadstead_config::{Config, DriverKind};
use roadstead_oci::{Name, Tag};
use roadstead_replication::ReadThrough;
use roadstead_server::{serve, storage};
use roadstead_storage_driver::Driver;

use super::CommonArguments;
use super::output::{Action, Printer};
use crate::admin::{self, Access, Endpoint};
use crate::output::Output;
use crate::token::store::check_user;
use crate::{configuration, log, process};

#[derive(Debug, Args)]
pub(crate) struct ImportArguments {
    #[command(flatten)]
    common: CommonArguments,
    /// Import into this repository. With a tag, the layout must have a single image, which gets this tag.
    #[arg(long, value_name = "REPOSITORY[:TAG]")]
    to: Option<Destination>,
    /// Put this namespace before each repository.
    #[arg(long, value_name = "NAMESPACE", value_parser = |text: &str| text.trim_end_matches('/').parse::<Name>())]
    prefix: Option<Name>,
    /// Move existing tags to the imported images, unless they are immutable.
    #[arg(long)]
    overwrite: bool,
    /// Create a storage directory with a relative path, although this machine seems to have another storage.
    #[arg(long)]
    create: bool,
    /// Check the layout and list the images, without changing the registry.
    #[arg(short, long)]
    dry_run: bool,
}

pub(crate) fn run(
    arguments: &ImportArguments,
    file: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    let action = if arguments.dry_run {
        Action::DryRun
    } else {
        Action::Import
    };
    let mut printer = Printer::new(action, output.is_json);
    let ended = read_layout(arguments, file, &mut printer);
    printer.finish(output, ended)
}

fn read_layout(
    arguments: &ImportArguments,
    file: Option<PathBuf>,
    printer: &mut Printer,
) -> Result<()> {
    let (config, path, selection) = arguments.common.load(file)?;
    let layout = Layout::open(path)?;
    let options = ImportOptions {
        selection,
        renaming: Renaming {
            to: arguments.to.clone(),
            prefix: arguments.prefix.clone(),
        },
        overwrite: arguments.overwrite,
        undelivered: UndeliveredFiles::default(),
    };
    let importing = async |receiver: Option<Registry<'_>>| {
        let content = Box::pin(storage::content_to_read(&config)).await?;
        // Without immutable tags, an import needs neither the peers nor their certificates.
        let peers = (!config.immutable.is_empty()).then(|| ReadThrough::for_command(&content));
        let peers = peers.transpose()?;
        let at_peer = async |name: &Name, tag: &Tag| match &peers {
            Some(peers) => Box::pin(peers.immutable_image(name, tag)).await,
            None => Ok(None),
        };
        let work = import(
            &content,
            &layout,
            &options,
            receiver,
            at_peer,
            &mut *printer,
        );
        anyhow::Ok(Box::pin(work).await?)
    };
    if !arguments.dry_run {
        check_new_storage(&config, arguments.create)?;
    }
    with_registry(&config, arguments.dry_run, &options.undelivered, importing)
}

/// Runs `importing` with the registry that stores its images, or in a dry run with none.
pub(super) fn with_registry(
    config: &Config,
    dry_run: bool,
    undelivered: &UndeliveredFiles,
    mut importing: impl AsyncFnMut(Option<Registry<'_>>) -> Result<()>,
) -> Result<()> {
    if dry_run {
        admin::check_storage(config)?;
        return process::block_on(importing(None));
    }
    check_writable(config)?;
    process::run_command(config, async |instance| {
        let endpoint = Box::pin(Endpoint::connect(config, instance, Access::Write)).await?;
        let work = async {
            let interrupted = crate::interruption::listen()?;
            let store = endpoint.store(config).await?;
            let registry = Registry {
                endpoint: &endpoint,
                store: Arc::clone(&store),
            };
            let ended = interrupted
                .run_until_cancelled(Box::pin(importing(Some(registry))))
                .await;
            undelivered.discard(&*store).await;
            ended.context("interrupted; run the command again to continue")?
        };

        let ended = Box::pin(work).await;
        endpoint.close().await.and(ended)
    })
}

fn check_writable(config: &Config) -> Result<()> {
    ensure!(
        !config.storage.read_only,
        "storage.maintenance.readonly: the registry is read-only; repeat the command when it accepts pushes"
    );
    let DriverKind::Filesystem { root, .. } = &config.storage.driver else {
        return admin::check_storage(config);
    };
    used_directory(root).map_or(Ok(()), |it| check_user(&it))
}

/// An import may fill a directory before the registry's first start. Only a probable second storage needs `--create`.
fn check_new_storage(config: &Config, create: bool) -> Result<()> {
    if let DriverKind::Filesystem { root, .. } = &config.storage.driver
        && used_directory(root).is_none()
    {
        let is_asked = create || !may_be_second_storage(config, root);
        let root = serve::storage_location(&config.storage);
        ensure!(
            is_asked,
            "{root} has no content of a registry; check --config and the working directory, or add --create for a new storage"
        );
        log::warn(&format!(
            "{root} has no content of a registry: creating a new storage there"
        ));
    }
    Ok(())
}

/// From another working directory, a relative path misses the installed registry's storage, or the one beside the file.
fn may_be_second_storage(config: &Config, root: &Path) -> bool {
    let directory_of_file = config.file.as_deref().and_then(Path::parent);
    let is_beside_file =
        directory_of_file.is_some_and(|directory| used_directory(&directory.join(root)).is_some());
    root.is_relative() && (is_beside_file || configuration::has_installation())
}

fn used_directory(root: &Path) -> Option<PathBuf> {
    let signs = [roadstead_storage_driver::home(root), root.join("docker")];
    signs.into_iter().find(|it| it.is_dir())
}

pub(super) struct Registry<'a> {
    endpoint: &'a Endpoint,
    store: Arc<dyn Driver>,
}

impl Receiver for Registry<'_> {
    fn store(&self) -> &dyn Driver {
        &*self.store
    }

    async fn deliver(
        &mut self,
        batch: ImportBatch,
        replies: &mut Vec<ImageReply>,
    ) -> Result<(), String> {
        let mut on_reply = |reply| {
            if let AdminReply::Import(image) = reply {
                replies.push(image);
            }
            Ok(())
        };
        let command = crate::caller::envelope(AdminCommand::Import(batch));

        let sent = self.endpoint.send(command, &mut on_reply).await;
        sent.map_err(|error| match error {
            AdminError::NoResponse => {
                format!("{error}; check that it runs and accepts pushes, and repeat the command")
            }
            _ => error.to_string(),
        })
    }
}
