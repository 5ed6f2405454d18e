//! Finds and reads the configuration of the process.

mod installed;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use roadstead_config::{
    Config, LoadedConfig, Mistakes, ProgramName, ShippedConfig, config_path, registry_variables,
};
use roadstead_server::configuration::read_text;
use roadstead_server::{DEFAULT_ROOT, program_name, serve};

use crate::{caller, log, output, owner};

/// The beginning of the variables that name a storage.
pub(crate) const STORAGE: &str = "REGISTRY_STORAGE";
/// The beginning of all variables that are settings.
const ANY_SETTING: &str = "REGISTRY_";

/// Reads the configuration: the file of the command line, else that of the environment, else that of an image if the
/// program was started as `registry`, else the defaults.
pub(crate) fn load(argument: Option<PathBuf>) -> Result<LoadedConfig> {
    load_with_path(argument).map(|(loaded, _)| loaded)
}

/// As [`load`], for a command that works on the storage. It finds an installed file, and warns if nothing is configured:
/// the operator may mean another storage. Root then writes as the owner of the storage.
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
        return Ok(Config::clone(&caller.backend().config));
    }
    let (loaded, path) = load_with_path(or_installed(argument, prefix.unwrap_or(STORAGE))?)?;
    if let Some(prefix) = prefix {
        warn_of_defaults(&loaded.config, path.as_deref(), prefix)?;
    }
    Ok(loaded.config)
}

/// The file of a command: the named one, else that of the package, the chart or the image. A server never looks for one.
fn or_installed(argument: Option<PathBuf>, prefix: &str) -> Result<Option<PathBuf>> {
    let named = named_file(argument)?;
    // A registry that was started here without a file.
    if named.is_some() || roadstead_storage_driver::home(Path::new(DEFAULT_ROOT)).is_dir() {
        return Ok(named);
    }
    let found = installed::find(Path::new("/"), has_variables(prefix)?)?;
    if let Some(path) = &found {
        output::note(format!("using the configuration {}", path.display()));
    }
    Ok(found)
}

/// Warns if there is neither a file nor a variable whose name begins with `prefix`.
fn warn_of_defaults(config: &Config, path: Option<&Path>, prefix: &str) -> Result<()> {
    if path.is_none() && !has_variables(prefix)? {
        let location = serve::storage_location(&config.storage);
        log::warn(&format!(
            "no configuration file was given: using {location}, as a registry with the default settings; name one with --config"
        ));
    }
    Ok(())
}

/// As [`load`], for `roadstead check`: a file for a gateway need not have `storage`, and the text names it in errors.
pub(crate) fn load_to_check(argument: Option<PathBuf>) -> Result<(LoadedConfig, String)> {
    let argument = or_installed(argument, ANY_SETTING)?;
    let (loaded, path) = read_with(argument, Config::load_to_check)?;
    warn_of_defaults(&loaded.config, path.as_deref(), ANY_SETTING)?;
    let name = match path {
        Some(path) => format!("the configuration {}", path.display()),
        None => "the configuration".to_owned(),
    };
    Ok((loaded, name))
}

/// As [`load`], for a gateway: the file need not have `storage`.
pub(crate) fn load_for_gateway(argument: Option<PathBuf>) -> Result<LoadedConfig> {
    read_with(argument, Config::load_for_gateway).map(|(loaded, _)| loaded)
}

/// As [`load`], with the path of the file, if there is one.
pub(crate) fn load_with_path(argument: Option<PathBuf>) -> Result<(LoadedConfig, Option<PathBuf>)> {
    read_with(argument, Config::load)
}

fn read_with(
    argument: Option<PathBuf>,
    read: impl FnOnce(&str, Vec<(String, String)>) -> Result<LoadedConfig, Mistakes>,
) -> Result<(LoadedConfig, Option<PathBuf>)> {
    let environment = registry_variables()?;
    let path = match (named_file(argument)?, program_name()) {
        (Some(path), _) => path,
        (None, ProgramName::Roadstead | ProgramName::Htpasswd) => {
            let loaded = Config::load_without_file(DEFAULT_ROOT.into(), environment)?;
            return Ok((loaded, None));
        }
        (None, ProgramName::Registry) => bail!(
            "configuration path unspecified: name the file, as an argument or in REGISTRY_CONFIGURATION_PATH"
        ),
    };
    let text = read_text(&path)?;
    let loaded = read(&text, environment)
        .with_context(|| format!("the configuration {}", path.display()))?;
    Ok((loaded, Some(path)))
}

/// Compares a configuration file of an image with the original.
fn compare_shipped(path: &Path, shipped: &Path) -> ShippedConfig {
    match std::fs::read(path) {
        Ok(content) if std::fs::read(shipped).is_ok_and(|shipped| shipped == content) => {
            ShippedConfig::AsShipped
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => ShippedConfig::Missing,
        Ok(_) | Err(_) => ShippedConfig::Edited,
    }
}

/// The file that the command line or the environment names, or under the name `registry` that of the image.
fn named_file(argument: Option<PathBuf>) -> Result<Option<PathBuf>> {
    let (variables, program) = (registry_variables()?, program_name());
    Ok(config_path(argument, variables, program, compare_shipped)?)
}

fn has_variables(prefix: &str) -> Result<bool> {
    let all = registry_variables()?;
    Ok(all.iter().any(|(name, _)| name.starts_with(prefix)))
}
