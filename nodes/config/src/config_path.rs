//! The path of the configuration file.

use std::path::{Path, PathBuf};

use crate::environment::PATH_VARIABLE;

/// The configuration files of the CNCF registry's images, release 2 and release 3, each with the copy of the original
/// that Roadstead's image keeps.
const OF_IMAGES: [(&str, &str); 2] = [
    (
        "/etc/docker/registry/config.yml",
        "/usr/share/roadstead/config.yml",
    ),
    (
        "/etc/distribution/config.yml",
        "/usr/share/roadstead/config-v3.yml",
    ),
];

/// Whether the path is that of the CNCF registry's image of release 2.
pub fn is_release_2_path(path: &Path) -> bool {
    path == Path::new(OF_IMAGES[0].0)
}

/// The state of a configuration file of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShippedConfig {
    /// There is no file.
    Missing,
    /// The file is part of the image and unedited.
    AsShipped,
    /// The operator has changed the file, or it cannot be read; reading it then reports the error.
    Edited,
}

/// The operator has changed both files, and neither the command line nor a variable names one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "there are two configurations, {} and {}: name one, as an argument or in REGISTRY_CONFIGURATION_PATH",
    OF_IMAGES[0].0,
    OF_IMAGES[1].0
)]
pub struct AmbiguousConfig;

/// The name by which the program was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgramName {
    /// `roadstead`: without a configuration it serves with defaults of its own.
    Roadstead,
    /// `registry`, as the CNCF registry: it looks for the configuration of an image.
    Registry,
    /// `htpasswd`, as Apache's tool.
    Htpasswd,
}

impl ProgramName {
    /// The last part of the path by which the program was started decides.
    pub fn of(program: &Path) -> Self {
        match program.file_name() {
            Some(name) if name == "registry" => Self::Registry,
            Some(name) if name == "htpasswd" => Self::Htpasswd,
            _ => Self::Roadstead,
        }
    }
}

/// The path of the configuration: the command line's, else `REGISTRY_CONFIGURATION_PATH`, else, for a program started
/// as `registry`, that of an image.
///
/// An image has the files of both releases. The file that the operator changed is used. If neither was changed, that
/// of release 2 is used, which allows less. `state_of` compares a file with its original.
pub fn config_path(
    argument: Option<PathBuf>,
    env: impl IntoIterator<Item = (String, String)>,
    called: ProgramName,
    state_of: impl Fn(&Path, &Path) -> ShippedConfig,
) -> Result<Option<PathBuf>, AmbiguousConfig> {
    let is_path = |(name, value): &(String, String)| name == PATH_VARIABLE && !value.is_empty();
    let named = argument.or_else(|| Some(env.into_iter().find(is_path)?.1.into()));
    if named.is_some() || called != ProgramName::Registry {
        return Ok(named);
    }
    let states = OF_IMAGES.map(|(path, shipped)| (path, state_of(path.as_ref(), shipped.as_ref())));
    let with_state = |wanted| states.iter().filter(move |(_, state)| *state == wanted);
    if with_state(ShippedConfig::Edited).count() > 1 {
        return Err(AmbiguousConfig);
    }
    let chosen = with_state(ShippedConfig::Edited)
        .chain(with_state(ShippedConfig::AsShipped))
        .next();
    Ok(chosen.map(|(path, _)| PathBuf::from(path)))
}
