//! A member of the metadata service: `roadstead metadata`, or a part of `roadstead serve` on a machine.

use std::net::Ipv6Addr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use roadstead_api::Announcer;
use roadstead_config::{ClusterSettings, Config, HostPort, ListenAddr, MetadataMember, Secret};
use roadstead_content::Backend;
use roadstead_listen::BindError;
use roadstead_metadata_client::transport::ClusterIdentity;
use roadstead_metadata_client::{BUDGET, RemoteMetadata, boot_clock};
use roadstead_metadata_server::{
    MemberFailure, MemberList, MemberMonitor, MemberOptions, MemberStartError, MemberStoreError,
    Server,
};
use roadstead_storage_driver::DiskSpace;
use roadstead_telemetry::log::LogHandle;
use roadstead_telemetry::program_version;
use roadstead_util::{Problems, system_clock};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::configuration::{FileWatch, PendingRestart, ProcessKind};
use crate::wiring::metadata;
use crate::{debug, machine, signals};

/// The member's log in its directory.
const LOG: &str = "raft.redb";

const WITHOUT_MEMBER: &str =
    "this machine serves without its member: free or replace the disk, and restart it";

/// As for the storage.
const MEASURE_EVERY: Duration = Duration::from_secs(5);

/// Well within the time for which members remember an announcement.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(2);

/// Serves until the drain. `text` is that of the configuration file.
pub async fn serve(
    config: &Config,
    text: Option<&Secret>,
    member: MetadataMember,
    identity: ClusterIdentity,
    import: Option<Vec<u8>>,
    log: LogHandle,
) -> Result<ExitCode> {
    let cluster = config.cluster.as_ref();
    let mut signals = signals::listen(log)?;
    let drain = signals.drain.clone();
    if let Some((file, text)) = FileWatch::of(config, &mut signals)?.zip(text) {
        // The member's own list is for failures, which keep operators from restarting another one.
        let problems = Problems::default();
        let restart = problems
            .clone()
            .in_scope(|| PendingRestart::new(ProcessKind::Member, text))?;
        let peers = member.peers.values().cloned().collect();
        let group = RemoteMetadata::over(Arc::new(identity.clone()), peers, BUDGET, boot_clock())?;

        signals.workers.spawn("configuration", restart.watch(file));
        signals
            .workers
            .spawn("announcements", announce(problems, member.id, group));
    }
    signals.ignore_hangups("a metadata member has nothing to reload");
    let (id, addr) = (member.id, member.addr);
    let others = member.peers.iter().filter(|(other, _)| **other != id);
    let others = others.map(|(_, addr)| addr.clone()).collect();
    let group = RemoteMetadata::over(Arc::new(identity.clone()), others, BUDGET, boot_clock())?;
    group.check_releases(program_version(), BUDGET).await?;
    drop(group);
    let options = MemberOptions {
        id: Some(id),
        dir: member.dir,
        list: MemberList {
            own: member.peers.get(&id).cloned().unwrap_or_default(),
            all: member.peers.into_values().collect(),
            may_found: None,
        },
        identity,
        clock: system_clock(),
        import,
    };
    let (server, listener) = open(
        options,
        cluster,
        ("metadata.addr", addr),
        member.debug,
        &drain,
    )
    .await?;
    tracing::info!(id, "member listening on {}", listener.local_addr()?);
    match server.run(listener, drain).await {
        Err(MemberFailure::Retired) => crate::restart::request(),
        ended => ended?,
    }
    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
}

/// Shows the problem with the member's configuration file in Status, while there is one.
async fn announce(problems: Problems, id: u64, group: RemoteMetadata) {
    loop {
        if let Some(problem) = problems.all().pop() {
            Announcer::announce_member_settings(&group, id, problem.sentence).await;
        }
        tokio::time::sleep(ANNOUNCE_EVERY).await;
    }
}

/// The member of a machine. It has threads of its own, so that a busy node delays no heartbeat.
pub(crate) struct Embedded {
    pub(crate) monitor: MemberMonitor,
    runtime: Runtime,
    drain: CancellationToken,
    running: JoinHandle<Result<()>>,
}

impl Embedded {
    /// `None` if the process is no machine, or one of the further ones. The node outlasts a full or failing
    /// disk of the member, as a separate one does. Blocks.
    pub(crate) fn start(config: &Config, node: &CancellationToken) -> Result<Option<Self>> {
        let (Some(machines), Some(own)) = (config.machines(), config.machine()) else {
            return Ok(None);
        };
        let listed = metadata::members(config)?;
        let dir = crate::storage::local_directory::of(config);
        // A machine that has moved down the list votes until the group has removed it.
        if !listed.iter().any(|it| it == own) && !dir.join(LOG).is_file() {
            tracing::info!("this machine is {own} of cluster.machines: node and gateway");
            return Ok(None);
        }
        let state = dir.display().to_string();
        let options = MemberOptions {
            id: None,
            dir,
            list: MemberList {
                own: own.to_owned(),
                all: listed.into_iter().collect(),
                may_found: Some(crate::cluster::recovery::founding_check(config)),
            },
            identity: metadata::identity(config.cluster.as_ref())?,
            clock: system_clock(),
            import: None,
        };
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(2).enable_all().build()?;
        let (drain, node) = (CancellationToken::new(), node.clone());
        let setting = machines
            .addr
            .as_ref()
            .map_or("cluster.machines", |_| "metadata.addr");
        let addr = (setting, machine::member_addr(machines, own));
        let cluster = config.cluster.as_ref();
        let opening = open(options, cluster, addr, machines.debug.clone(), &drain);
        let (server, listener) = match runtime.block_on(opening) {
            Err(error) if lacks_room(&error, &state) => {
                tracing::error!("{error}; {WITHOUT_MEMBER}");
                return Ok(None);
            }
            opened => opened?,
        };
        tracing::info!(
            "this machine is {own} of cluster.machines: member, node and gateway, with its log in {state}"
        );
        let monitor = server.monitor();
        let running = server.run(listener, drain.clone());
        let running = runtime.spawn(async move {
            let drains_node = node.drop_guard();
            match running.await {
                Ok(()) => drop(drains_node.disarm()),
                Err(MemberFailure::Retired) => crate::restart::request(),
                Err(failure @ MemberFailure::Disk(_)) => {
                    tracing::error!("{failure}; {WITHOUT_MEMBER}");
                    drop(drains_node.disarm());
                    return Err(failure.into());
                }
                Err(failure) => return Err(failure.into()),
            }
            Ok(())
        });
        Ok(Some(Self {
            monitor,
            runtime,
            drain,
            running,
        }))
    }

    /// Hands the leadership over, and stops. Returns the member's failure, if it had one. Blocks.
    pub(crate) fn end(self) -> Result<()> {
        // It would keep the log open.
        drop(self.monitor);
        self.drain.cancel();
        let ended = self.runtime.block_on(self.running);
        self.runtime.shutdown_background();
        ended.context("the member")?
    }
}

/// Whether the log could not be opened, on a disk that is nearly full.
fn lacks_room(error: &anyhow::Error, directory: &str) -> bool {
    // The disk may have had no room for the directory either.
    let path = std::path::absolute(directory).unwrap_or_default();
    let space = path.ancestors().find_map(DiskSpace::of);
    space.is_some_and(|it| it.is_low())
        && matches!(
            error.downcast_ref(),
            Some(
                MemberStartError::Store {
                    source: MemberStoreError::Database(_),
                    ..
                } | MemberStartError::Raft(_)
            )
        )
}

/// Shows in Status that the member of this machine is about to stop: it cannot run without room for its log.
pub(crate) async fn watch_space(backend: Backend) {
    let directory = crate::storage::local_directory::of(&backend.config);
    let Some(machine) = backend.config.machine() else {
        return;
    };
    loop {
        let path = directory.clone();
        let space = tokio::task::spawn_blocking(move || DiskSpace::of(&path)).await;
        let low = space.ok().flatten().filter(DiskSpace::is_low);
        let sentence = low.map(|space| {
            let directory = directory.display();
            format!("Machine {machine} has little free space in {directory}: {space}. Its member stops when none is left")
        });
        let count = usize::from(sentence.is_some());
        backend
            .health()
            .problems
            .set("metadata disk", count, sentence.unwrap_or_default());
        tokio::time::sleep(MEASURE_EVERY).await;
    }
}

/// Opens the log, and the ports. `addr` has the name of its setting.
async fn open(
    options: MemberOptions,
    cluster: Option<&ClusterSettings>,
    (setting, addr): (&'static str, HostPort),
    debug: Option<HostPort>,
    drain: &CancellationToken,
) -> Result<(Server, TcpListener)> {
    let (list, identity) = (options.list.clone(), options.identity.clone());
    let server = Server::build(options).await?;
    if let Some(placeholder) = cluster.and_then(ClusterSettings::placeholder)
        && server.is_blank()
        && !has_group(list, identity).await?
    {
        bail!(
            "{placeholder}, and no new cluster starts with such a placeholder, since strangers can guess it; give all processes the \
             output of: openssl rand -base64 32. If this member is to join an existing cluster, start the other members first"
        );
    }

    let listener = bind(&addr).await;
    let listener = listener.map_err(|error| bind_error(error, setting, addr))?;
    if let Some(addr) = debug {
        debug::serve_member(&addr, server.monitor(), drain.clone()).await?;
    }
    Ok((server, listener))
}

/// Whether another listed member answers that it belongs to a group.
async fn has_group(mut list: MemberList, identity: ClusterIdentity) -> Result<bool> {
    list.all.remove(&list.own);
    let others = list.all.into_iter().collect();
    let group = RemoteMetadata::over(Arc::new(identity), others, BUDGET, boot_clock())?;

    let answers = group.status().await;
    let mut members = answers.into_iter().filter_map(|(_, answer)| answer.ok());
    Ok(members.any(|member| !member.blank))
}

/// In the words of the other listeners.
fn bind_error(source: std::io::Error, setting: &'static str, addr: HostPort) -> BindError {
    let address = ListenAddr::Tcp(addr);
    match source.kind() {
        std::io::ErrorKind::AddrInUse => BindError::InUse { setting, address },
        _ => BindError::System {
            setting,
            address,
            source,
        },
    }
}

async fn bind(addr: &HostPort) -> std::io::Result<TcpListener> {
    match &addr.host {
        Some(host) => TcpListener::bind((host.as_str(), addr.port)).await,
        None => match TcpListener::bind((Ipv6Addr::UNSPECIFIED, addr.port)).await {
            Ok(listener) => Ok(listener),
            // A machine without IPv6.
            Err(_unsupported) => TcpListener::bind(("0.0.0.0", addr.port)).await,
        },
    }
}
