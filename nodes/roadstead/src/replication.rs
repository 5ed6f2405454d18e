//! `roadstead replication`: the state of the copies from other sites, proofs, and the operator's decisions.

mod proofs;
mod status;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use roadstead_admin::{AdminClient, AdminCommand, AdminReply};
use roadstead_commands::{ImageName, Request};
use roadstead_config::{Config, ReplicationSettings, parse_period};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Tag};
use roadstead_replication::{SiteReport, SiteStatus, WantedImage};
use roadstead_server::{Right, storage};
use roadstead_storage_driver::Driver;
use roadstead_util::system_clock;
use serde_json::{Value, json};

use crate::command_line::options;
use crate::output::{self, Output};
use crate::{admin, configuration, process, progress};

/// As for `roadstead verify`.
const PROBLEM: u8 = 1;
const UNCHECKED: u8 = 2;

/// Longer than the interval at which the leading node saves the status.
const SAVED_WITHIN: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub(crate) struct ReplicationArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the lag of each peer, and its problems with their remedies.
    Status,
    /// List what the rules select at the peers, under which names, and what is missing here. Changes nothing.
    Preview(PeerChoice),
    /// Prove that each selected image of the peers is here, with its digest, its layers and its signatures.
    ///
    /// Lists the peers and reads the storage. Images that were removed here are left out, unless they are in use at the peer.
    Verify(PeerChoice),
    /// Wait until this site has a complete copy of an image of a peer, with its signatures.
    #[command(arg = options::file().index(2))]
    Wait {
        /// name:tag for the image that has this tag at the peer; name:tag@digest or name@digest for a specific image.
        image: WantedImage,
        /// How long to wait; 0 checks once.
        #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = timeout)]
        timeout: Duration,
    },
    /// Copy an image or a repository from a peer again, with its signatures, and wait for it.
    ///
    /// Brings back what this site has lost, removed or deleted. A tag that has another image here stays as it is. The
    /// images keep their push times, so correct your retention rules first, or they remove the images again.
    #[command(arg = options::file().index(2))]
    Fetch {
        /// name:tag, name@digest, or the name of a repository at this site.
        image: ImageName,
        /// How long to wait. The registry goes on copying afterwards.
        #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = timeout)]
        timeout: Duration,
    },
    /// Make the running registry compare everything with its peers now, and retry failing images.
    Compare(PeerChoice),
    /// Apply a peer's deletions that are waiting for confirmation.
    ///
    /// Deletions wait if there are unusually many, if they happened before the rules changed, or if the peer seems to have been
    /// restored from a backup.
    Confirm {
        /// The name of the peer.
        peer: String,
    },
    /// Move a tag to the peer's image, although replication has refused to.
    ///
    /// Replication refuses if the tag is immutable, or if the peer seems to have been restored from a backup. If the tag is
    /// deleted, you can restore its previous image.
    Accept {
        /// The tag, as in team/app:1.2.
        #[arg(value_parser = tagged)]
        image: TaggedImage,
    },
    /// Move a tag back to the image that lost a conflict. Run it at the site to which that image was pushed.
    Restore {
        /// name:tag for the image that lost last, or name:tag@digest.
        #[arg(value_parser = tagged)]
        image: TaggedImage,
    },
}

#[derive(Debug, Args)]
struct PeerChoice {
    /// Only this peer.
    #[arg(long, value_name = "NAME")]
    peer: Option<String>,
}

#[derive(Debug, Clone)]
struct TaggedImage {
    repository: Name,
    tag: Tag,
    digest: Option<Digest>,
}

fn tagged(text: &str) -> Result<TaggedImage> {
    let (text, digest) = match text.split_once('@') {
        Some((text, digest)) => (text, Some(digest.parse()?)),
        None => (text, None),
    };

    // In `host:5000/app`, the colon begins a port, not a tag.
    let parts = text.split_once(':').filter(|(_, tag)| !tag.contains('/'));
    let (repository, tag) =
        parts.context("name a tag, without the address of the registry, as in team/app:1.2")?;

    Ok(TaggedImage {
        repository: repository.parse()?,
        tag: tag.parse()?,
        digest,
    })
}

fn timeout(text: &str) -> Result<Duration, String> {
    match text {
        "0" | "0s" => Ok(Duration::ZERO),
        _ => parse_period(text),
    }
}

impl ReplicationArguments {
    /// The right that is enough for a command about one repository. `accept` overrides an immutable tag, so it has none.
    pub(crate) fn right_in_repository(&self) -> Option<Right<'_>> {
        match &self.action {
            Action::Wait { image, .. } => Some(Right::Pull(&image.name)),
            Action::Fetch { image, .. } => Some(Right::Push(&image.repository)),
            Action::Restore { image } => Some(Right::Restore(&image.repository)),
            Action::Status
            | Action::Preview(_)
            | Action::Verify(_)
            | Action::Compare(_)
            | Action::Confirm { .. }
            | Action::Accept { .. } => None,
        }
    }

    pub(crate) fn removes(&self) -> bool {
        matches!(self.action, Action::Confirm { .. })
    }
}

impl Action {
    /// The named peer.
    fn peer(&self) -> Option<&str> {
        match self {
            Self::Preview(choice) | Self::Verify(choice) | Self::Compare(choice) => {
                choice.peer.as_deref()
            }
            Self::Confirm { peer } => Some(peer),
            Self::Status
            | Self::Wait { .. }
            | Self::Fetch { .. }
            | Self::Accept { .. }
            | Self::Restore { .. } => None,
        }
    }
}

/// The result of an action.
struct Outcome {
    text: String,
    json: Value,
    code: u8,
}

pub(crate) fn run(
    arguments: ReplicationArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    let Outcome { text, json, code } = execute(arguments, path)?;
    let text = if output.is_json {
        json.to_string()
    } else {
        text
    };

    // Errors repeat texts of a peer, which must not control the terminal.
    let text = text.replace(
        |character: char| character.is_control() && character != '\n',
        " ",
    );
    output::line(text.trim_end())?;
    Ok(ExitCode::from(code))
}

fn execute(arguments: ReplicationArguments, path: Option<PathBuf>) -> Result<Outcome> {
    let config = configuration::load_expecting(path, None)?;
    crate::owner::act_as_owner(&config)?;

    let settings = config.replication.as_ref().context(
        "the configuration has no section `replication`; name this site's file with --config, or its address with --server",
    )?;
    if let Some(peer) = arguments.action.peer() {
        check_peer(settings, peer)?;
    }

    let _progress = progress::start("opening the storage");
    process::block_on(act(arguments.action, &config, settings))
}

/// Fails unless the site has a peer of this name.
fn check_peer(settings: &ReplicationSettings, peer: &str) -> Result<()> {
    if settings.peer(peer).is_some() {
        return Ok(());
    }

    let site = &settings.site;
    let names: Vec<&str> = settings
        .peers
        .iter()
        .map(|known| known.name.as_str())
        .collect();
    let names = names.join(", ");
    let names = if names.is_empty() { "none" } else { &names };
    bail!("the site {site} has no peer {peer}; its peers are: {names}")
}

async fn act(action: Action, config: &Config, settings: &ReplicationSettings) -> Result<Outcome> {
    let request = match action {
        Action::Status => return show_status(config, settings).await,
        Action::Preview(choice) => return proofs::preview(config, choice.peer.as_deref()).await,
        Action::Verify(choice) => return proofs::verify(config, choice.peer.as_deref()).await,
        Action::Wait { image, timeout } => return proofs::wait(config, &image, timeout).await,
        Action::Fetch { image, timeout } => return proofs::fetch(config, &image, timeout).await,
        Action::Compare(choice) => Request::Compare { peer: choice.peer },
        Action::Confirm { peer } => Request::Confirm { peer },
        Action::Accept { image } if image.digest.is_some() => {
            bail!("accept takes the image that the peer has; name the tag without a digest")
        }
        Action::Accept { image } => Request::Accept {
            repository: image.repository,
            tag: image.tag,
        },
        Action::Restore { image } => Request::Restore {
            user: crate::caller::operator().user,
            repository: image.repository,
            tag: image.tag,
            digest: image.digest,
        },
    };

    let site = RunningSite::connect(config).await?;
    progress::step("waiting for the registry");
    let text = site.send(request).await?;

    Ok(Outcome {
        json: json!({"result": text}),
        text,
        code: 0,
    })
}

struct RunningSite {
    server: AdminClient,
    store: Arc<dyn Driver>,
}

impl RunningSite {
    async fn connect(config: &Config) -> Result<Self> {
        admin::check_storage(config)?;
        if config.storage.read_only {
            bail!("storage.maintenance.readonly: a read-only registry does not replicate");
        }

        let server = admin::server(config).await?;
        Ok(Self {
            server: server.context("no registry serves the storage; start it first")?,
            store: storage::open_unclaimed(config).await?,
        })
    }

    /// Returns a sentence about the outcome.
    async fn send(&self, request: Request) -> Result<String> {
        let mut sentence = String::new();
        let mut on_reply = |reply| {
            match reply {
                AdminReply::Replication(outcome) => sentence = outcome.to_string(),
                AdminReply::Warning(text) => crate::log::warn(&text),
                _ => {}
            }
            Ok(())
        };
        let command = crate::caller::envelope(AdminCommand::Replication(request));

        Box::pin(self.server.send(command, &mut on_reply)).await?;
        Ok(sentence)
    }
}

async fn open_to_read(config: &Config) -> Result<Arc<dyn Driver>> {
    admin::check_storage(config)?;
    let store = storage::open_to_read(config).await?;
    store.map(progress::metered).context(storage::NO_DRIVER)
}

async fn show_status(config: &Config, settings: &ReplicationSettings) -> Result<Outcome> {
    let store = open_to_read(config).await?;
    let load = async || {
        let saved = SiteStatus::load(settings, &*store).await;
        saved.context("could not read the status of replication")
    };
    let clock = || Timestamp::from(system_clock()());

    let mut status = load().await?;
    progress::step("reading the status");

    // A read-only registry does not replicate, but a node beside it may: only a further save shows that.
    let mut is_stopped = config.storage.read_only;
    let first_saved = status.saved;
    let began = clock();
    let deadline = first_saved.map_or(began, |saved| saved.min(began).plus(SAVED_WITHIN));
    while is_stopped && clock() < deadline {
        tokio::time::sleep(Duration::from_secs(1)).await;
        status = load().await?;
        is_stopped = status.saved == first_saved;
    }

    let now = clock();
    let report = if is_stopped {
        SiteReport::stopped(settings, &status, now)
    } else {
        SiteReport::new(settings, &status, now)
    };

    Ok(Outcome {
        text: status::text(&report, now),
        json: serde_json::to_value(&report)?,
        code: if report.has_problems() { PROBLEM } else { 0 },
    })
}
