//! `roadstead check`.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use roadstead_check::{Finding, InForce, Report, Role};
use roadstead_config::{Config, LoadedConfig, parse_period};
use roadstead_server::serve::storage_location;
use roadstead_util::permission_remedy;
use rustix::fs::{Access, access};
use tokio::runtime::Runtime;

use crate::configuration::load_to_check;
use crate::output::{self, Output};
use crate::{owner, progress, typed_names};

#[derive(Debug, clap::Args)]
pub(crate) struct CheckArguments {
    /// Also try the files and servers that the configuration names.
    #[arg(long)]
    connect: bool,
    /// How long --connect waits for each answer.
    #[arg(long, requires = "connect", value_name = "DURATION", default_value = "10s", value_parser = time_limit)]
    timeout: Duration,
}

fn time_limit(text: &str) -> Result<Duration, String> {
    let limit = parse_period(text)?;
    if limit.is_zero() || limit > Duration::from_hours(1) {
        return Err("must be between 1ms and 1h".to_owned());
    }
    Ok(limit)
}

pub(crate) fn run(
    arguments: &CheckArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    let mut out = output::Stdout;
    let mut in_force = Vec::new();
    let judged = load_to_check(path).and_then(|(loaded, name)| {
        owner::become_service_user(&loaded.config)?;
        judge(loaded, &mut in_force).context(name)
    });
    let clauses = InForce::clauses(&in_force);
    let summary = |config: &Config| summary(config) + &clauses;
    let report = match (judged, output.is_json) {
        (Err(error), false) => return Err(error),
        (Err(error), true) => {
            let causes = crate::log::causes(&error);
            let failed = Finding::failed("configuration", causes, "correct the file");
            Report::from(vec![failed])
        }
        (Ok(loaded), false) => {
            let warnings = warnings(&loaded);
            for warning in &warnings {
                writeln!(out, "warning: {warning}")?;
            }
            note_hosts_in_rules(&loaded.config);
            if let Some(file) = &loaded.config.file {
                note_refusal("the configuration", file);
            }
            if !arguments.connect {
                note_unusable_files(&loaded);
            }
            writeln!(out, "{}", summary(&loaded.config))?;
            if !arguments.connect {
                return Ok(ExitCode::SUCCESS);
            }
            connect(&loaded.config, arguments.timeout, Vec::new())?.after_warnings(warnings.len())
        }
        (Ok(loaded), true) => {
            let warned = |text| Finding::warning("configuration", text, "correct the file");
            let mut known: Vec<_> = warnings(&loaded).into_iter().map(warned).collect();
            known.push(Finding::passed("configuration", summary(&loaded.config)));
            if arguments.connect {
                connect(&loaded.config, arguments.timeout, known)?
            } else {
                Report::from(known)
            }
        }
    };
    if output.is_json {
        let mut document = report.to_json();
        document["in_force"] = in_force.iter().map(InForce::to_json).collect();
        writeln!(out, "{document:#}")?;
    } else {
        writeln!(out, "\n{}{clauses}", report.to_string().trim_end())?;
    }
    Ok(ExitCode::from(u8::from(report.has_failed())))
}

/// Fails where a start fails, and for doubtful settings. Adds the protections of servers that would start.
fn judge(loaded: LoadedConfig, in_force: &mut Vec<InForce>) -> Result<LoadedConfig> {
    let (config, roles) = (&loaded.config, Role::all_of(&loaded.config));
    if let Err(error) = Role::all_accept(config) {
        // An unknown key is often the cause of a missing one.
        let mut lines = vec![crate::log::causes(&error)];
        lines.extend(loaded.warnings.iter().map(|it| format!("warning: {it}")));
        return Err(anyhow!(lines.join("\n")));
    }
    in_force.extend(roles.iter().map(|role| InForce::of(config, *role)));
    let clauses = InForce::clauses(in_force);
    let certain = loaded.without_suspects();
    certain.map_err(|suspects| {
        anyhow!("{suspects}\na server would start, and log this as an error{clauses}")
    })
}

fn connect(config: &Config, limit: Duration, mut findings: Vec<Finding>) -> Result<Report> {
    let _progress = progress::start("trying the files and servers of the configuration");
    let runtime = Runtime::new()?;
    findings.extend(runtime.block_on(Box::pin(roadstead_check::run(config, limit))));
    // A thread may still wait for a disk or a server that hangs.
    runtime.shutdown_background();
    Ok(Report::from(findings))
}

/// They fail no check, which may run on another machine than the server.
fn note_unusable_files(loaded: &LoadedConfig) {
    for (key, path) in &loaded.files {
        // A key set may be a URL, and the server creates its ACME cache.
        if path.contains("://") || key.ends_with("cachefile") {
            continue;
        }

        let path = Path::new(path.trim());
        let is_hidden = path
            .try_exists()
            .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
        if path.is_file() || is_hidden {
            note_refusal(key, path);
        } else {
            output::note(format_args!(
                "note: {key} names no file on this machine; --connect shows whether a server can start"
            ));
        }
    }
}

/// Names the remedy if this user may not read the file.
fn note_refusal(name: &str, path: &Path) {
    if let Err(errno) = access(path, Access::READ_OK)
        && let Some(remedy) = permission_remedy(path, errno.kind())
    {
        output::note(format_args!("note: {name} cannot be read: {remedy}"));
    }
}

/// This is no warning, since an operator could not silence it for a namespace that is named after a domain.
fn note_hosts_in_rules(config: &Config) {
    let access = config.access.iter().flat_map(|access| &access.rules);
    let retention = config
        .retention
        .iter()
        .flat_map(|retention| &retention.rules);
    let patterns: BTreeSet<&String> = access
        .map(|rule| &rule.repositories)
        .chain(retention.map(|rule| &rule.repositories))
        .chain(config.immutable.iter().map(|rule| &rule.repositories))
        .flatten()
        .collect();

    for pattern in patterns {
        if let Some(hint) = typed_names::host_hint(config, pattern) {
            output::note(format_args!("note: a rule names {pattern}: {hint}"));
        }
    }
}

fn warnings(loaded: &LoadedConfig) -> Vec<String> {
    let mut all: Vec<String> = loaded.warnings.iter().map(ToString::to_string).collect();
    all.extend(crate::mirror::unmanaged_warnings(&loaded.config));
    if loaded.config.storage.read_only {
        let reading = async { Ok(roadstead_check::unsaved_pulls_warning(&loaded.config).await) };
        all.extend(crate::process::block_on(reading).unwrap_or_default());
    }
    all
}

fn summary(config: &Config) -> String {
    match (
        Role::all_of(config).first(),
        &config.metadata,
        &config.gateway,
    ) {
        (Some(Role::Member), Some(member), _) => format!(
            "the configuration is valid: member {} of the metadata service on {}; a registry would need storage",
            member.id, member.addr
        ),
        (Some(Role::Gateway), _, Some(gateway)) => {
            format!("the configuration is valid: a gateway on {}", gateway.addr)
        }
        (None, ..) => {
            "the configuration is valid for `roadstead cluster` only, since it has no storage"
                .to_owned()
        }
        _ => format!(
            "the configuration is valid: {} on {}, storing in {}",
            config
                .machines()
                .map_or("a registry", |_| "a machine of a cluster"),
            config.http.addr,
            storage_location(&config.storage)
        ),
    }
}
