//! The names and paths under which the image and the package install the program and its configuration.

use std::path::Path;

/// The configuration of the package. The image reads it too, if an operator mounts it.
pub const PACKAGE_CONFIG: &str = "/etc/roadstead/config.yml";

/// The configuration in the CNCF registry's image of release 2.
pub const RELEASE_2_CONFIG: &str = "/etc/docker/registry/config.yml";

/// The unedited copy of that file. Only Roadstead's image has it.
pub const MARK_OF_IMAGE: &str = "/usr/share/roadstead/config.yml";

/// The name by which the program was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgramName {
    /// `roadstead`: without a configuration it serves with defaults of its own.
    Roadstead,
    /// `registry`, as the CNCF registry: it needs a configuration.
    Registry,
    /// `htpasswd`, as Apache's tool.
    Htpasswd,
    /// `roadstead-entrypoint`: the interpreter of the image's `/entrypoint.sh`.
    Entrypoint,
}

impl ProgramName {
    /// The last part of the path by which the program was started decides.
    pub fn of(program: &Path) -> Self {
        match program.file_name() {
            Some(name) if name == "registry" => Self::Registry,
            Some(name) if name == "htpasswd" => Self::Htpasswd,
            Some(name) if name == "roadstead-entrypoint" => Self::Entrypoint,
            _ => Self::Roadstead,
        }
    }
}
