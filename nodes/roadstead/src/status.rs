//! `roadstead status`: the web UI's page "Status".

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use roadstead_admin::{AdminClient, AdminCommand, AdminReply};
use roadstead_config::Config;
use serde_json::Value;

use crate::output::Output;
use crate::table::columns;
use crate::{admin, caller, configuration, process};

/// A remote command is in its server, and sees what its caller may see.
async fn ask(config: &Config) -> Result<Value> {
    if let Some(caller) = caller::get() {
        return Ok(caller.status().await);
    }
    admin::check_storage(config)?;
    let server = admin::server(config).await?;
    let server = server.context(
        "no registry serves this storage; start it, or name a running one with --server URL",
    )?;
    // A registry in an outage does not read its mailbox.
    if let AdminClient::Store(store) = &server {
        let read = store.check_image_reads().await;
        read.context("the storage does not return images; for the registry's own status, name it with --server URL")?;
    }
    let mut status = String::new();
    let mut on_reply = |reply| {
        if let AdminReply::Status(document) = reply {
            status = document;
        }
        Ok(())
    };
    let command = AdminCommand::Status.into();
    server.send(command, &mut on_reply).await?;
    Ok(serde_json::from_str(&status)?)
}

pub(crate) fn run(path: Option<PathBuf>, output: &Output) -> Result<ExitCode> {
    let config = &configuration::load_for_command(path)?;
    let status = process::run_command(config, async |_instance| Box::pin(ask(config)).await)?;
    let cell = |of: &Value, field: &str| match of.get(field) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Bool(it)) => if *it { "yes" } else { "no" }.to_owned(),
        None | Some(Value::Null) => "-".to_owned(),
        Some(number) => number.to_string(),
    };
    let list = |field| {
        status
            .get(field)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };
    let problems = list("problems").filter_map(Value::as_str);
    let problems: Vec<_> = problems.map(|it| format!("problem: {it}")).collect();
    let is_well = problems.is_empty();
    let mut sections = vec![if is_well {
        "All is well.".to_owned()
    } else {
        problems.join("\n")
    }];
    let facts = [
        ("Accepts pushes", "accepts_pushes"),
        ("Uploads in progress", "uploads"),
        ("Free space", "free_space"),
        ("Garbage collection", "collection"),
        ("Configuration", "configuration"),
        ("Login", "login"),
        ("TLS", "tls"),
    ];
    let facts = facts.map(|(label, field)| [label.to_owned(), cell(&status, field)]);
    sections.push(columns(&facts, [false; 2]));
    let fields = ["kind", "name", "state", "version"];
    let mut rows = vec![fields.map(str::to_uppercase)];
    rows.extend(list("parts").map(|part| fields.map(|field| cell(part, field))));
    sections.extend((rows.len() > 1).then(|| columns(&rows, [false; 4])));
    output.report(sections.join("\n\n"), &status)?;
    Ok(ExitCode::from(u8::from(!is_well)))
}
