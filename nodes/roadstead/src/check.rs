//! `roadstead check`.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use roadstead_config::DriverKind;

use crate::configuration::load_to_check;
use crate::serve::storage_location;

pub(crate) fn run(config: Option<PathBuf>) -> Result<ExitCode> {
    let loaded = load_to_check(config)?;
    let mut out = std::io::stdout().lock();
    for warning in &loaded.warnings {
        writeln!(out, "warning: {warning}")?;
    }
    let config = &loaded.config;
    for warning in crate::mirror::unmanaged_warnings(config) {
        writeln!(out, "warning: {warning}")?;
    }
    match (&config.storage.driver, &config.metadata) {
        (DriverKind::Unnamed, Some(member)) => writeln!(
            out,
            "the configuration is valid: member {} of the metadata service on {}; a registry would need storage",
            member.id, member.addr
        )?,
        (DriverKind::Unnamed | DriverKind::InMemory, None)
            if let Some(gateway) = &config.gateway =>
        {
            writeln!(
                out,
                "the configuration is valid: a gateway on {}",
                gateway.addr
            )?;
        }
        (DriverKind::Unnamed, None) => writeln!(
            out,
            "the configuration is valid for `roadstead cluster` only, since it has no storage"
        )?,
        _ => writeln!(
            out,
            "the configuration is valid: a registry on {}, storing in {}",
            config.http.addr,
            storage_location(&config.storage)
        )?,
    }
    Ok(ExitCode::SUCCESS)
}
