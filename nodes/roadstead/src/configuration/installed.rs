//! The configuration files that the Helm chart, the package and the image install.

use std::path::{Path, PathBuf};

use anyhow::Result;
use roadstead_config::{ProgramName, ShippedConfig, config_path};

use super::compare_shipped;

/// In each pod of the chart and of the sample manifests.
const OF_POD: &str = "etc/roadstead/config/config.yml";
const OF_PACKAGE: &str = "etc/roadstead/config.yml";

/// Only Roadstead's image has it. Elsewhere, the image's paths belong to a CNCF registry, which may be running.
const MARK_OF_IMAGE: &str = "usr/share/roadstead/config.yml";

/// Looks below `root`. A container's variables are those of its server. Elsewhere, a command that `has_variables` for
/// what it works on may mean another registry, to which the package's rules must not apply.
pub(super) fn find(root: &Path, has_variables: bool) -> Result<Option<PathBuf>> {
    let below = |path: &Path| root.join(path.strip_prefix("/").unwrap_or(path));
    // A file in a closed directory counts, so that reading it reports the missing permission.
    let present = |path: &str| Some(root.join(path)).filter(|it| it.try_exists().unwrap_or(true));
    if present(MARK_OF_IMAGE).is_none() {
        return Ok(present(OF_PACKAGE).filter(|_| !has_variables));
    }
    if let Some(mounted) = present(OF_POD).or_else(|| present(OF_PACKAGE)) {
        return Ok(Some(mounted));
    }
    let state = |path: &Path, shipped: &Path| -> ShippedConfig {
        compare_shipped(&below(path), &below(shipped))
    };
    Ok(config_path(None, [], ProgramName::Registry, state)?.map(|it| below(&it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_the_installed_server_is_found() {
        let root = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, text).unwrap();
            Some(path)
        };
        let found = |has_variables| find(root.path(), has_variables).unwrap();
        let of_image = put("etc/docker/registry/config.yml", "shipped");
        assert_eq!(found(false), None, "the file of a CNCF registry");
        let of_package = put(OF_PACKAGE, "");
        assert_eq!([found(false), found(true)], [of_package.clone(), None]);

        std::fs::remove_file(of_package.unwrap()).unwrap();
        put(MARK_OF_IMAGE, "shipped");
        assert_eq!(found(true), of_image);
        let mounted = put("etc/distribution/config.yml", "edited");
        assert_eq!(found(true), mounted);
        let of_pod = put(OF_POD, "");
        assert_eq!(found(true), of_pod);
    }
}
