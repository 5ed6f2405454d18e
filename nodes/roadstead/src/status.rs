//! `roadstead status`: the web UI's page "Status".

use std::process::ExitCode;

use anyhow::Result;
use serde_json::Value;

use crate::command_line::options::UsageError;
use crate::output::Output;
use crate::table::columns;
use crate::{caller, process};

pub(crate) fn run(output: &Output) -> Result<ExitCode> {
    let text = "status asks a running registry; name it with --server URL or ROADSTEAD_SERVER";
    let caller = caller::get().ok_or_else(|| UsageError(text.to_owned()))?;
    let status = process::block_on(async { Ok(caller.status().await) })?;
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
