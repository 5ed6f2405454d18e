//! Servers and commands find the same file.

use super::*;

const V2: &str = OF_CNCF[0].0;
const V3: &str = OF_CNCF[1].0;

struct Host {
    root: tempfile::TempDir,
    variables: Vec<(String, String)>,
}

impl Host {
    /// Each of these files has another content.
    fn with(files: &[&str]) -> Self {
        let host = Self {
            root: tempfile::tempdir().unwrap(),
            variables: Vec::new(),
        };
        for file in files {
            host.write(file, file);
        }
        host
    }

    fn image_with(files: &[&str]) -> Self {
        let host = Self::with(files);
        for (path, original) in OF_CNCF {
            host.write(original, "unedited");
            if !files.contains(&path) {
                host.write(path, "unedited");
            }
        }
        host
    }

    fn write(&self, file: &str, text: &str) {
        let path = self
            .search(ProgramName::Roadstead)
            .resolved(Path::new(file));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    fn exporting(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    fn search(&self, program: ProgramName) -> Search<'_> {
        Search {
            root: self.root.path(),
            working_directory: self.root.path(),
            program,
            variables: &self.variables,
        }
    }

    /// Checks the file of a server with this command line, and that of `roadstead check` beside it.
    #[track_caller]
    fn assert_both_use(
        &self,
        program: ProgramName,
        argument: Option<&str>,
        expected: Option<&str>,
    ) {
        let argument = argument.map(PathBuf::from);
        let of_server = self.search(program).for_server(argument.clone());
        assert_eq!(of_server.unwrap(), expected.map(PathBuf::from));

        let running = || Some(RunningServer { program, argument });
        let of_command = self
            .search(ProgramName::Roadstead)
            .for_command(None, running);
        assert_eq!(of_command.unwrap(), expected.map(PathBuf::from));
    }
}

#[test]
fn a_mounted_or_named_file_replaces_the_images_own() {
    for argument in [Some(V2), Some(V3), None] {
        for file in [V2, V3, OWN[0], OWN[1]] {
            Host::image_with(&[file]).assert_both_use(ProgramName::Registry, argument, Some(file));
        }

        let named = Host::image_with(&["/my.yml"]).exporting(PATH_VARIABLE, "/my.yml");
        named.assert_both_use(ProgramName::Registry, argument, Some("/my.yml"));

        let leftover = Host::image_with(&[PACKAGE_CONFIG]).exporting(PATH_VARIABLE, V2);
        leftover.assert_both_use(ProgramName::Registry, argument, Some(PACKAGE_CONFIG));
    }
}

#[test]
fn commands_in_a_container_follow_its_server() {
    let host = Host::image_with(&["/my.yml"]);
    for file in [V2, V3, "/my.yml"] {
        host.assert_both_use(ProgramName::Registry, Some(file), Some(file));
    }
    host.assert_both_use(ProgramName::Registry, None, Some(V2));
    host.assert_both_use(ProgramName::Roadstead, None, None);

    let without_server = host
        .search(ProgramName::Roadstead)
        .for_command(None, || None);
    assert_eq!(without_server.unwrap(), Some(V2.into()));
}

#[test]
fn a_container_with_two_different_files_does_not_start() {
    for (host, argument) in [
        (Host::image_with(&[V2, V3]), None),
        (Host::image_with(&[V2, PACKAGE_CONFIG]), Some(V2)),
        (
            Host::image_with(&[V2, "/my.yml"]).exporting(PATH_VARIABLE, "/my.yml"),
            Some(V2),
        ),
    ] {
        let found = host
            .search(ProgramName::Registry)
            .for_server(argument.map(PathBuf::from));
        assert!(
            found
                .unwrap_err()
                .to_string()
                .contains("two configurations")
        );
    }

    Host::image_with(&[V2, V3]).assert_both_use(ProgramName::Registry, Some(V3), Some(V3));
    let twice = Host::image_with(&[V2]);
    twice.write(PACKAGE_CONFIG, V2);
    twice.assert_both_use(ProgramName::Registry, Some(V2), Some(V2));
}

#[test]
fn the_packages_file_counts_unless_another_storage_is_meant() {
    let installed = || Host::with(&[PACKAGE_CONFIG, "data/roadstead/owner"]);
    for (host, expected) in [
        (installed(), Some(PACKAGE_CONFIG)),
        (
            installed().exporting("REGISTRY_CLUSTER_SECRET", "a"),
            Some(PACKAGE_CONFIG),
        ),
        (
            installed().exporting(PATH_VARIABLE, ""),
            Some(PACKAGE_CONFIG),
        ),
        (
            installed().exporting(PATH_VARIABLE, "my.yml"),
            Some("my.yml"),
        ),
        (installed().exporting("REGISTRY_STORAGE", "s3"), None),
        (Host::with(&[PACKAGE_CONFIG, "data/roadstead/lock"]), None),
        (Host::with(&[V2]), None),
    ] {
        host.assert_both_use(ProgramName::Roadstead, None, expected);
    }
}

#[test]
fn outside_the_image_an_argument_comes_before_the_variable() {
    let host = Host::with(&[V3]);
    assert_eq!(
        host.search(ProgramName::Registry).for_server(None).unwrap(),
        Some(V3.into())
    );

    let host = host.exporting(PATH_VARIABLE, "variable.yml");
    let argument = || Some(PathBuf::from("argument.yml"));
    for program in [ProgramName::Roadstead, ProgramName::Registry] {
        assert_eq!(
            host.search(program).for_server(argument()).unwrap(),
            argument()
        );
        assert_eq!(
            host.search(program)
                .for_command(argument(), || None)
                .unwrap(),
            argument()
        );
    }
}
