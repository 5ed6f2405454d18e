//! A cluster: three members of the metadata service, and three nodes that share a directory or a bucket.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use roadstead_mock_http::free_ports;
use rustix::process::Signal;
use serde_json::Value;
use tokio::time::Instant;

use crate::content::Blob;
use crate::http::Target;
use crate::process::{Process, pause, wait_until};
use crate::registry::Client;
use crate::server::{Server, ServerOptions, answers, home, local, storage, tls_setting};
use crate::work::{WorkDone, together};

pub(crate) const NODES: usize = 3;
pub(crate) const MEMBERS: usize = 3;
pub(crate) const SECRET: &str = "a-secret-of-the-benchmark";

/// The deadline for a push after the loss of a leader.
const GOES_ON_WITHIN: Duration = Duration::from_mins(1);
/// The pause of a refused client before it retries.
const AGAIN: Duration = Duration::from_millis(10);

/// `more` are further sections for the nodes. They come first among the processes, because they must release their
/// leases before the members stop.
pub(crate) fn start(setting: ServerOptions<'_>, more: &str) -> Result<Server> {
    start_behind(setting, more, Ok)
}

/// The same, where each member is called at the port that `link` returns for its own.
pub(crate) fn start_behind(
    setting: ServerOptions<'_>,
    more: &str,
    mut link: impl FnMut(u16) -> Result<u16>,
) -> Result<Server> {
    let home = home()?;
    let [one, two, three, nodes @ ..] = free_ports::<{ MEMBERS + NODES }>();
    let members = [link(one)?, link(two)?, link(three)?];
    let begun = Instant::now();
    let mut kept = Vec::new();
    for (id, port) in (1..).zip([one, two, three]) {
        let text = member(id, port, &members, home.path());
        kept.push(launch(setting, home.path(), "metadata", id, &text)?);
    }
    let mut processes = Vec::new();
    for (number, port) in nodes.iter().enumerate() {
        let text = node(setting, *port, &members) + setting.logs + more;
        processes.push(launch(setting, home.path(), "registry", number, &text)?);
    }
    let targets = nodes.map(|port| Target::plain(local(port)));
    for (process, target) in processes.iter_mut().zip(&targets) {
        answers(process, target, "/readyz")?;
        answers(process, target, setting.ready)?;
    }
    processes.append(&mut kept);
    let [target, others @ ..] = targets;
    Ok(Server {
        processes,
        target,
        others: others.into(),
        started_in: begun.elapsed(),
        home,
    })
}

/// Three machines, each with all roles in one process.
pub(crate) fn start_machines(setting: ServerOptions<'_>, more: &str) -> Result<Server> {
    let home = home()?;
    let [one, two, three, nodes @ ..] = free_ports::<{ MEMBERS + NODES }>();
    let members = [one, two, three];
    let begun = Instant::now();
    let mut processes = Vec::new();
    for (number, (member, port)) in members.iter().zip(nodes).enumerate() {
        let own = format!("  self: '{}'\n  machines:", local(*member));
        let text = node(setting, port, &members).replace("  metadata:", &own);
        let text = format!("{text}metadata: {{dir: member}}\n{}{more}", setting.logs);
        processes.push(launch(setting, home.path(), "serve", number, &text)?);
    }
    // For the commands.
    fs::copy(
        home.path().join("serve-0.yml"),
        home.path().join("registry-0.yml"),
    )?;
    let targets = nodes.map(|port| Target::plain(local(port)));
    for (process, target) in processes.iter_mut().zip(&targets) {
        answers(process, target, setting.ready)?;
    }
    let [target, others @ ..] = targets;
    Ok(Server {
        processes,
        target,
        others: others.into(),
        started_in: begun.elapsed(),
        home,
    })
}

/// A gateway that finds the nodes by itself, and gives each its full share at once.
pub(crate) fn gateway(cluster: &Server, setting: ServerOptions<'_>) -> Result<(Process, Target)> {
    let home = cluster.home.path();
    let [addr, debug] = free_ports().map(local);
    let node = fs::read_to_string(home.join("registry-0.yml"))?;
    let text = format!(
        "{node}gateway:\n  addr: '{addr}'\n  debug: {{addr: '{debug}'}}\n  timeouts: {{lameduck: 0s}}\n  \
         health: {{slowstart: 0}}\n{}",
        tls_setting(setting, home)?
    );
    let mut process = launch(setting, home, "gateway", 0, &text)?;
    let target = Target {
        tls: setting.tls.map(|tls| Arc::clone(&tls.client)),
        ..Target::plain(addr)
    };
    uses_all_nodes(&mut process, &target, &Target::plain(debug))?;
    Ok((process, target))
}

/// Waits until a gateway, with this debug address, knows that all nodes are up.
pub(crate) fn uses_all_nodes(gateway: &mut Process, target: &Target, debug: &Target) -> Result<()> {
    answers(gateway, target, "/readyz")?;
    answers(gateway, debug, "/debug/nodes")?;
    wait_until("the gateway uses all nodes", || {
        let answer = Client::new(debug)?.call("GET", "/debug/nodes", b"")?;
        let nodes: Value = serde_json::from_slice(&answer.body)?;
        let states = nodes.as_object().context("no list of nodes")?.values();
        Ok(states.filter(|state| *state == "up").count() == NODES)
    })
}

/// Kills the leader of the metadata service, and measures the time until clients of all nodes have an acknowledged
/// push; refused clients retry.
pub(crate) fn failover(server: &Server, roadstead: &str, round: usize) -> Result<WorkDone> {
    let leader = leader(server, roadstead)?;
    let member = server.processes.get(NODES + leader - 1);
    let pushed = |client: usize, number: u64| {
        let mut blob = Blob::new((round as u64) << 32 | (client as u64) << 16 | number, 1024);
        let digest = blob.digest();
        let name = format!("bench/failover{client}");
        Client::new(server.target_of(client))?.push_blob(&name, &digest, &blob.bytes())
    };
    // The first push initializes the servers.
    together(NODES, |client| pushed(client, 0))?;
    member.context("no such member")?.signal(Signal::KILL)?;
    let begun = Instant::now();
    together(NODES, |client| {
        let mut number = 1;
        while let Err(error) = pushed(client, number) {
            if begun.elapsed() > GOES_ON_WITHIN {
                return Err(error.context("no push was acknowledged after the leader's end"));
            }
            number += 1;
            pause(AGAIN);
        }
        Ok(())
    })?;
    Ok(WorkDone {
        units: 1.0,
        wall: begun.elapsed(),
        ..WorkDone::default()
    })
}

/// The output of `cluster status --json`.
pub(crate) fn status(server: &Server, roadstead: &str) -> Result<Value> {
    let output = Command::new(roadstead)
        .args(["cluster", "status", "--json", "--config"])
        .arg(server.home.path().join("registry-0.yml"))
        .output()?;
    serde_json::from_slice(&output.stdout).with_context(|| {
        format!(
            "cluster status: {}",
            String::from_utf8_lossy(&output.stderr)
        )
    })
}

/// The id of the leading member, from 1.
pub(crate) fn leader(server: &Server, roadstead: &str) -> Result<usize> {
    let reported = status(server, roadstead)?;
    let leader = reported.pointer("/group/leader").and_then(Value::as_u64);
    match leader.map(usize::try_from) {
        Some(Ok(leader)) if leader > 0 => Ok(leader),
        _ => bail!("no member leads: {reported}"),
    }
}

pub(crate) fn launch(
    setting: ServerOptions<'_>,
    home: &Path,
    command: &str,
    number: usize,
    text: &str,
) -> Result<Process> {
    let name = format!("{command}-{number}");
    let file = home.join(&name).with_extension("yml");
    fs::write(&file, text)?;
    let arguments = [command.to_owned(), file.display().to_string()];
    // Each node needs its own directory.
    let own = home.join(&name);
    fs::create_dir(&own)?;
    Process::start(setting.roadstead, &arguments, &own)
}

fn of_cluster(members: &[u16]) -> String {
    let members: Vec<String> = members
        .iter()
        .map(|port| format!("'{}'", local(*port)))
        .collect();
    format!(
        "version: 0.1\ncluster:\n  secret: {SECRET}\n  metadata: [{}]\n",
        members.join(", ")
    )
}

fn member(id: usize, port: u16, members: &[u16], home: &Path) -> String {
    let peers: Vec<String> = (1..)
        .zip(members)
        .map(|(id, port)| format!("{id}: '{}'", local(*port)))
        .collect();
    format!(
        "{}metadata:\n  id: {id}\n  addr: '{}'\n  dir: {}\n  peers: {{{}}}\n",
        of_cluster(members),
        local(port),
        home.join(format!("member-{id}")).display(),
        peers.join(", ")
    )
}

fn node(setting: ServerOptions<'_>, port: u16, members: &[u16]) -> String {
    format!(
        "{}storage:\n{}  delete:\n    enabled: true\nhttp:\n  addr: {}\n  lameduck: 0s\n",
        of_cluster(members),
        storage(setting),
        local(port)
    )
}
