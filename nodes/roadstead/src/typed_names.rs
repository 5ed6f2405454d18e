//! Names that an operator has copied from docker, which shows them with the host of the registry.
//!
//! Commands do not remove such a host: the name of a repository may begin with one, as those of mirrors do.

use anyhow::{Error, anyhow};
use roadstead_config::Config;
use roadstead_oci::split_host;

use crate::log;

/// The remedy if a name or a pattern begins with a host that belongs to no mirror.
pub(crate) fn host_hint(config: &Config, name: &str) -> Option<String> {
    let (host, rest) = split_host(name)?;
    let is_mirrored = config
        .mirrors
        .iter()
        .filter_map(|mirror| mirror.prefix.as_ref())
        .any(|prefix| prefix.as_str().split('/').next() == Some(host));

    (!is_mirrored).then(|| format!("if {host} is the host of this registry, leave it out: {rest}"))
}

/// Adds the [`host_hint`] to the error of a command that was given this name.
pub(crate) fn with_host_hint(error: Error, config: &Config, name: &str) -> Error {
    match host_hint(config, name) {
        Some(hint) => anyhow!("{}; {hint}", log::causes(&error)),
        None => error,
    }
}
