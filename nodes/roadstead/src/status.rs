//! `roadstead status`: the web UI's page "Status".

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use roadstead_admin::{AdminClient, AdminCommand, AdminReply};
use roadstead_config::Config;
use roadstead_metadata_client::BUDGET;
use roadstead_server::status::Status;
use roadstead_server::wiring::metadata;
use roadstead_server::{read_only_sockets, storage};
use roadstead_storage_driver::budget::RequestBudget;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use crate::output::Output;
use crate::table::columns;
use crate::{admin, caller, configuration, owner, process};

/// An operator gets an answer within five seconds.
const WITHIN: Duration = Duration::from_millis(4700);

/// A server looks into its mailbox only every five seconds, and may then wait for its storage.
const BY_MAILBOX_WITHIN: Duration = Duration::from_secs(15);

const NO_REGISTRY: &str =
    "no registry serves this storage; start it, or name a running one with --server URL";

pub(crate) fn run(path: Option<PathBuf>, output: &Output) -> Result<ExitCode> {
    let status = if let Some(caller) = caller::get() {
        process::block_on(async { Ok(caller.status().await) })?
    } else {
        let config = configuration::load_expecting(path, Some(configuration::STORAGE))?;
        ask(&config, Extent::Whole)?.context(NO_REGISTRY)?
    };

    output.report(text(&status), &status)?;
    Ok(ExitCode::from(u8::from(
        !list(&status, "problems").is_empty(),
    )))
}

/// How much of a cluster's status a command needs.
#[derive(Clone, Copy)]
pub(crate) enum Extent {
    Whole,
    /// The reports of the nodes, which cost no request to the storage.
    Nodes,
}

/// The status of the registry or cluster that has this configuration. `None` if no single registry runs.
pub(crate) fn ask(config: &Config, extent: Extent) -> Result<Option<Value>> {
    let knows_members = metadata::members(config).is_ok();
    if knows_members && metadata::identity(config.cluster.as_ref()).is_ok() {
        return process::block_on_without_waiting(observe_cluster(config, extent)).map(Some);
    }

    // A read-only registry need not run as the owner of its storage, and a writing one may run beside it.
    if config.storage.read_only {
        let asking = ask_server(config, async |config| Ok(read_only_server(config)));
        if let Some(status) = process::block_on_without_waiting(asking)? {
            return Ok(Some(status));
        }
    }

    owner::act_as_owner(config)?;
    let asking = ask_server(config, async |config| Box::pin(find_server(config)).await);
    process::block_on_without_waiting(asking)
}

/// The members know the state of all nodes, so this needs no node, leader or quorum.
async fn observe_cluster(config: &Config, extent: Extent) -> Result<Value> {
    let members = metadata::client(config, BUDGET)?;
    members.look_up_members().await;

    let opening = async {
        if matches!(extent, Extent::Nodes) {
            return Ok(None);
        }
        let opened = on_a_thread(config, async |config| storage::open_to_read(config).await);
        opened.await.map_err(|error| format!("{error:#}"))
    };
    Ok(Status::of_cluster(config, &members, opening)
        .await
        .document())
}

/// Asks a single registry. Without the cluster's secret, it asks the leading node.
async fn ask_server(
    config: &Config,
    find: impl AsyncFnOnce(&Config) -> Result<Option<AdminClient>> + Send + 'static,
) -> Result<Option<Value>> {
    let began = Instant::now();
    let found = timeout_at(began + WITHIN, on_a_thread(config, find)).await.map_err(|_elapsed| {
        anyhow!("the storage does not answer; for the registry's own status, name it with --server URL")
    })??;
    let Some(server) = found else {
        return Ok(None);
    };

    let mut status = String::new();
    let mut on_reply = |reply| {
        if let AdminReply::Status(document) = reply {
            status = document;
        }
        Ok(())
    };
    let limit = match server {
        AdminClient::Mailbox(_) if has_left_socket(config) => WITHIN,
        AdminClient::Mailbox(_) => BY_MAILBOX_WITHIN,
        AdminClient::Socket(..) | AdminClient::Node(_) => WITHIN,
    };
    let sending = server.send(AdminCommand::Status.into(), &mut on_reply);
    let sent = timeout_at(began + limit, Box::pin(sending)).await;

    sent.map_err(|_elapsed| {
        if metadata::is_cluster(config) {
            anyhow!("no node answers: none is running, or the cluster has no quorum. With cluster.secret, this command asks the members, and names the cause")
        } else {
            anyhow!("the registry does not answer: it has crashed, or it hangs. Restart it; if it runs on another machine, name it with --server URL")
        }
    })??;
    Ok(Some(serde_json::from_str(&status)?))
}

/// A registry removes its socket when it stops. If none answers there, the last one on this machine has crashed.
fn has_left_socket(config: &Config) -> bool {
    let sockets = [
        storage::local_directory::fixed_socket(config),
        storage::full::socket(config),
    ];
    !metadata::is_cluster(config)
        && sockets
            .iter()
            .flatten()
            .any(|socket| socket.symlink_metadata().is_ok())
}

fn read_only_server(config: &Config) -> Option<AdminClient> {
    read_only_sockets::find(config).map(AdminClient::Socket)
}

async fn find_server(config: &Config) -> Result<Option<AdminClient>> {
    match find_writing_server(config).await {
        Ok(Some(server)) => Ok(Some(server)),
        // The file may have changed since the start, or a variable may have made the registry read-only.
        absent => read_only_server(config).map_or(absent, |server| Ok(Some(server))),
    }
}

async fn find_writing_server(config: &Config) -> Result<Option<AdminClient>> {
    admin::check_storage(config)?;
    if let Some(server) = admin::socket_of_bucket(config).await {
        return Ok(Some(server));
    }

    let server = admin::server(config).await?;
    // A registry in an outage does not read its mailbox.
    if let Some(AdminClient::Mailbox(mailbox)) = &server {
        let read = mailbox.store.check_image_reads().await;
        read.context("the storage does not return images; for the registry's own status, name it with --server URL")?;
    }
    Ok(server)
}

/// A directory that hangs blocks the thread that opens it, so the timeout has to run on another thread.
async fn on_a_thread<T: Send + 'static>(
    config: &Config,
    work: impl AsyncFnOnce(&Config) -> Result<T> + Send + 'static,
) -> Result<T> {
    let config = config.clone();
    let runtime = Handle::current();
    let budget = RequestBudget::for_diagnosis(WITHIN);

    let run = move || runtime.block_on(RequestBudget::scope(Some(budget), Box::pin(work(&config))));
    tokio::task::spawn_blocking(run).await?
}

fn text(status: &Value) -> String {
    let problems = list(status, "problems").iter().filter_map(Value::as_str);
    let problems: Vec<_> = problems
        .map(|sentence| format!("problem: {sentence}"))
        .collect();

    let mut head = Vec::from_iter(problems.is_empty().then_some("All is well."));
    head.extend(status.get("summary").and_then(Value::as_str));

    let facts = [
        ("Accepts pushes", "accepts_pushes"),
        ("Uploads in progress", "uploads"),
        ("Free space", "free_space"),
        ("Garbage collection", "collection"),
        ("Configuration", "configuration"),
        ("Login", "login"),
        ("TLS", "tls"),
    ];
    let facts = facts.map(|(label, field)| [label.to_owned(), cell(status, field)]);

    // The row of a machine stands for its gateway, its node and its member.
    let mut other_parts = list(status, "parts").to_vec();
    other_parts.retain(|part| part["machine"].is_null());

    let machine_fields = ["name", "state", "member", "version"];
    let part_fields = ["kind", "name", "state", "version"];
    let mut sections = vec![
        head.join("\n"),
        table(
            ["machine", "state", "member", "version"],
            machine_fields,
            list(status, "machines"),
        ),
        problems.join("\n"),
        columns(&facts, [false; 2]),
        table(part_fields, part_fields, &other_parts),
    ];
    sections.retain(|section| !section.is_empty());
    sections.join("\n\n")
}

fn table(titles: [&str; 4], fields: [&str; 4], items: &[Value]) -> String {
    if items.is_empty() {
        return String::new();
    }

    let mut rows = vec![titles.map(str::to_uppercase)];
    rows.extend(
        items
            .iter()
            .map(|item| fields.map(|field| cell(item, field))),
    );
    columns(&rows, [false; 4])
}

fn list<'a>(status: &'a Value, field: &str) -> &'a [Value] {
    status
        .get(field)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

fn cell(item: &Value, field: &str) -> String {
    match item.get(field) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Bool(true)) => "yes".to_owned(),
        Some(Value::Bool(false)) => "no".to_owned(),
        None | Some(Value::Null) => "-".to_owned(),
        Some(number) => number.to_string(),
    }
}
