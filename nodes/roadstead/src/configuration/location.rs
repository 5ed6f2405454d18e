//! The one search for the configuration file, for servers and commands (docs/configuration.md#location).

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use roadstead_config::{
    MARK_OF_IMAGE, PACKAGE_CONFIG, PATH_VARIABLE, ProgramName, RELEASE_2_CONFIG,
};
use roadstead_server::DEFAULT_ROOT;

use super::running_server::RunningServer;

/// Roadstead's own paths. The first is in each pod of the chart and of the sample manifests.
const OWN: [&str; 2] = ["/etc/roadstead/config/config.yml", PACKAGE_CONFIG];

/// The paths in the CNCF registry's images of releases 2 and 3, each with the copy of the original in Roadstead's image.
const OF_CNCF: [(&str, &str); 2] = [
    (RELEASE_2_CONFIG, MARK_OF_IMAGE),
    (
        "/etc/distribution/config.yml",
        "/usr/share/roadstead/config-v3.yml",
    ),
];

/// Variables with these beginnings describe a registry or a cluster of their own.
const TARGET_VARIABLES: [&str; 5] = [
    "REGISTRY_STORAGE",
    "REGISTRY_CLUSTER_METADATA",
    "REGISTRY_CLUSTER_MACHINES",
    "REGISTRY_METADATA_PEERS",
    "REGISTRY_GATEWAY_UPSTREAMS",
];

/// The surroundings of a process.
#[derive(Debug, Clone, Copy)]
pub(super) struct Search<'a> {
    /// `/`, except in tests.
    pub(super) root: &'a Path,
    pub(super) working_directory: &'a Path,
    pub(super) program: ProgramName,
    pub(super) variables: &'a [(String, String)],
}

impl Search<'_> {
    /// `None` stands for the defaults.
    pub(super) fn for_server(&self, argument: Option<PathBuf>) -> Result<Option<PathBuf>> {
        let named: Vec<PathBuf> = argument.into_iter().chain(self.variable()).collect();
        if self.is_image() {
            return self.in_image(named);
        }

        match named.into_iter().next() {
            Some(file) => Ok(Some(file)),
            // Outside the image, these paths belong to a CNCF registry, which only a program of its name replaces.
            None if self.program == ProgramName::Registry => {
                self.only_one(self.mounted(&OF_CNCF.map(|paths| paths.0)))
            }
            None if self.has_other_target() => Ok(None),
            None => Ok(self.mounted(&[PACKAGE_CONFIG]).pop()),
        }
    }

    /// A command that names no file uses a server's file. In a container, that is the running server.
    pub(super) fn for_command(
        &self,
        argument: Option<PathBuf>,
        running: impl FnOnce() -> Option<RunningServer>,
    ) -> Result<Option<PathBuf>> {
        let named = argument.or_else(|| self.variable().filter(|file| !self.is_unedited(file)));
        if named.is_some() {
            return Ok(named);
        }
        if !self.is_image() {
            return self.for_server(None);
        }

        let server = running().unwrap_or_else(|| RunningServer {
            // The image's default command, unless a registry without a file has stored here.
            program: if self.has_default_storage() {
                self.program
            } else {
                ProgramName::Registry
            },
            argument: None,
        });
        Search {
            program: server.program,
            ..*self
        }
        .for_server(server.argument)
    }

    /// The image's default command names an unedited file, so that is no choice of the operator, and comes last.
    fn in_image(&self, named: Vec<PathBuf>) -> Result<Option<PathBuf>> {
        let (unedited, mut chosen): (Vec<_>, Vec<_>) =
            named.into_iter().partition(|file| self.is_unedited(file));

        if chosen.is_empty() {
            chosen = self.mounted(&OF_CNCF.map(|paths| paths.0));
            chosen.extend(self.mounted(&OWN));
        } else if chosen == [Path::new(RELEASE_2_CONFIG)] && self.variable().is_none() {
            // The default command may have named it, while the operator means the other file.
            chosen.extend(self.mounted(&OWN));
        }

        let default = (self.program == ProgramName::Registry).then(|| RELEASE_2_CONFIG.into());
        Ok(self
            .only_one(chosen)?
            .or_else(|| unedited.into_iter().next())
            .or(default))
    }

    /// Fails if the files differ: the ignored file could have the login.
    fn only_one(&self, files: Vec<PathBuf>) -> Result<Option<PathBuf>> {
        let mut files = files.into_iter();
        let Some(first) = files.next() else {
            return Ok(None);
        };

        if let Some(other) = files.find(|other| *other != first && !self.are_equal(other, &first)) {
            bail!(
                "there are two configurations, {} and {}: remove one, or name the same one as the argument and in {PATH_VARIABLE}",
                first.display(),
                other.display()
            );
        }
        Ok(Some(first))
    }

    pub(super) fn variable(&self) -> Option<PathBuf> {
        let mut variables = self.variables.iter();
        let (_, path) =
            variables.find(|(name, value)| name == PATH_VARIABLE && !value.is_empty())?;
        Some(path.into())
    }

    /// Whether the package or the image has installed a registry here.
    pub(super) fn has_installation(&self) -> bool {
        self.is_image() || !self.mounted(&[PACKAGE_CONFIG]).is_empty()
    }

    /// The rules of the installed registry must not apply to another storage.
    fn has_other_target(&self) -> bool {
        self.has_default_storage() || self.target_variable().is_some()
    }

    /// The name of a variable that describes a registry or a cluster of its own.
    pub(super) fn target_variable(&self) -> Option<&str> {
        let is_target = |name: &&str| {
            TARGET_VARIABLES
                .iter()
                .any(|beginning| name.starts_with(beginning))
        };
        let mut names = self.variables.iter().map(|(name, _)| name.as_str());
        names.find(is_target)
    }

    /// `data/roadstead` alone is no sign: a registry on a bucket keeps its local files there.
    fn has_default_storage(&self) -> bool {
        let storage = self.working_directory.join(DEFAULT_ROOT);
        storage.join("roadstead/lock").is_file() || storage.join("docker/registry").is_dir()
    }

    fn is_image(&self) -> bool {
        self.resolved(Path::new(MARK_OF_IMAGE)).is_file()
    }

    /// Those of these files that an operator has put there. One in a closed directory counts, so that reading it reports
    /// the missing permission.
    fn mounted(&self, paths: &[&str]) -> Vec<PathBuf> {
        let is_present = |file: &PathBuf| self.resolved(file).try_exists().unwrap_or(true);
        let present = paths.iter().map(PathBuf::from).filter(is_present);
        present.filter(|file| !self.is_unedited(file)).collect()
    }

    fn is_unedited(&self, file: &Path) -> bool {
        OF_CNCF.iter().any(|(path, original)| {
            file == Path::new(path) && self.are_equal(file, Path::new(original))
        })
    }

    fn are_equal(&self, one: &Path, other: &Path) -> bool {
        let content = |file| std::fs::read(self.resolved(file)).ok();
        content(one).is_some_and(|one| content(other) == Some(one))
    }

    fn resolved(&self, file: &Path) -> PathBuf {
        match file.strip_prefix("/") {
            Ok(below_root) => self.root.join(below_root),
            Err(_relative) => self.working_directory.join(file),
        }
    }
}

#[cfg(test)]
mod tests;
