//! Finds and reads the configuration of the process.

mod location;
mod running_server;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use roadstead_config::{
    Config, LoadedConfig, Mistakes, PATH_VARIABLE, ProgramName, registry_variables,
};
use roadstead_server::configuration::read_text;
use roadstead_server::{DEFAULT_ROOT, program_name, serve};

use crate::{caller, log, output, owner};
use location::Search;
use running_server::RunningServer;

/// The beginning of the variables that name a storage.
pub(crate) const STORAGE: &str = "REGISTRY_STORAGE";
/// The beginning of all variables that are settings.
const ANY_SETTING: &str = "REGISTRY_";

/// Reads the configuration of a registry or a member.
pub(crate) fn load_for_server(argument: Option<PathBuf>) -> Result<LoadedConfig> {
    let file = search(&registry_variables()?).for_server(argument)?;
    read_with(file, Config::load)
}

/// The file of a gateway need not have `storage`.
pub(crate) fn load_for_gateway(argument: Option<PathBuf>) -> Result<LoadedConfig> {
    let file = search(&registry_variables()?).for_server(argument)?;
    read_with(file, Config::load_for_gateway)
}

/// For a command that works on the storage. It warns if nothing is configured: the operator may mean another storage.
/// Root then writes as the owner of the storage.
pub(crate) fn load_for_command(argument: Option<PathBuf>) -> Result<Config> {
    let config = load_expecting(argument, Some(STORAGE))?;
    owner::act_as_owner(&config)?;
    Ok(config)
}

/// As [`load_for_command`], for a command that may need no storage: any variable counts as a configuration.
pub(crate) fn load_for_cluster_command(argument: Option<PathBuf>) -> Result<Config> {
    load_expecting(argument, Some(ANY_SETTING))
}

/// A remote command has the settings of its server. With a `prefix`, a local one warns of the defaults.
pub(crate) fn load_expecting(argument: Option<PathBuf>, prefix: Option<&str>) -> Result<Config> {
    if let Some(caller) = caller::get() {
        return Ok(Config::clone(&caller.backend().policy.get()));
    }

    let config = read_with(file_of_command(argument)?, Config::load)?.config;
    if let Some(prefix) = prefix {
        warn_of_defaults(&config, prefix)?;
    }
    Ok(config)
}

/// For `roadstead check`: a file for a gateway need not have `storage`, and the text names it in errors.
pub(crate) fn load_to_check(argument: Option<PathBuf>) -> Result<(LoadedConfig, String)> {
    let loaded = read_with(file_of_command(argument)?, Config::load_to_check)?;
    warn_of_defaults(&loaded.config, ANY_SETTING)?;

    let name = match &loaded.config.file {
        Some(path) => format!("the configuration {}", path.display()),
        None => "the configuration".to_owned(),
    };
    Ok((loaded, name))
}

/// The file that `REGISTRY_CONFIGURATION_PATH` names.
fn exported_file() -> Result<Option<PathBuf>> {
    Ok(search(&registry_variables()?).variable())
}

/// The name of a variable that tells commands which registry to work on: by its file, its storage or its cluster.
pub(crate) fn exported_target() -> Result<Option<String>> {
    let variables = registry_variables()?;
    let search = search(&variables);

    let of_file = search.variable().map(|_file| PATH_VARIABLE);
    Ok(of_file
        .or_else(|| search.target_variable())
        .map(str::to_owned))
}

/// Whether the package or the image has installed a registry here.
pub(crate) fn has_installation() -> bool {
    search(&[]).has_installation()
}

fn search(variables: &[(String, String)]) -> Search<'_> {
    Search {
        root: Path::new("/"),
        working_directory: Path::new("."),
        program: program_name(),
        variables,
    }
}

/// Tells the operator which file it is, unless they have named it.
fn file_of_command(argument: Option<PathBuf>) -> Result<Option<PathBuf>> {
    let named = argument.clone().or(exported_file()?);
    let found = search(&registry_variables()?).for_command(argument, RunningServer::find)?;

    if let Some(path) = &found
        && found != named
    {
        output::remark(format!("using the configuration {}", path.display()));
    }
    Ok(found)
}

/// Warns if there is neither a file nor a variable whose name begins with `prefix`.
fn warn_of_defaults(config: &Config, prefix: &str) -> Result<()> {
    let has_variables = registry_variables()?
        .iter()
        .any(|(name, _)| name.starts_with(prefix));
    if config.file.is_none() && !has_variables {
        let location = serve::storage_location(&config.storage);
        log::warn(&format!(
            "no configuration file was given: using {location}, as a registry with the default settings; name one with --config"
        ));
    }
    Ok(())
}

fn read_with(
    file: Option<PathBuf>,
    read: impl FnOnce(&str, Vec<(String, String)>) -> Result<LoadedConfig, Mistakes>,
) -> Result<LoadedConfig> {
    let environment = registry_variables()?;
    let Some(path) = file else {
        ensure!(
            program_name() != ProgramName::Registry,
            "configuration path unspecified: name the file, as an argument or in REGISTRY_CONFIGURATION_PATH"
        );
        return Ok(Config::load_without_file(DEFAULT_ROOT.into(), environment)?);
    };

    let text = read_text(&path)?;
    let mut loaded = read(&text, environment)
        .with_context(|| format!("the configuration {}", path.display()))?;
    loaded.config.file = Some(path);
    loaded.text = Some(text.into());
    Ok(loaded)
}
