//! Helm: charts as OCI artifacts.

use roadstead_tests::tools;

use super::cosign::download;
use super::workstation::{CHALLENGES, LOGIN, MIRRORED, Workstation, assert_immutable};

#[test]
fn charts_are_pushed_and_pulled_by_version_ranges() {
    let program = tools::conda("helm");
    for rules in CHALLENGES {
        let here = Workstation::new();
        let helm = |args: &[&str]| here.run(&program, args);
        let package = |version: &str, more: &str| {
            let chart = format!("apiVersion: v2\nname: web\nversion: {version}\n{more}");
            here.write("web/Chart.yaml", chart);
            helm(&["package", "web"]).ok();
            format!("web-{version}.tgz")
        };
        let registry = here.registry(rules);
        let mirror = here.mirror(&registry);
        let charts = format!("oci://{}", registry.image("team"));
        // A tag cannot have a plus sign: Helm writes an underscore.
        let files = ["1.0.0", "1.1.0+build.7", "2.0.0"].map(|version| package(version, ""));
        helm(&["push", &files[0], &charts]).fails();
        for host in [registry.addr(), mirror.addr()] {
            helm(&["registry", "login", &host.to_string()])
                .args(LOGIN)
                .ok();
        }
        for file in files.iter().chain([&files[0]]) {
            helm(&["push", file, &charts]).ok();
        }
        assert_immutable(helm(&[
            "push",
            &package("1.0.0", "description: other\n"),
            &charts,
        ]));

        let mirrored = format!("oci://{}", mirror.image(&format!("{MIRRORED}/team")));
        for (repository, directory) in [(&charts, "direct"), (&mirrored, "mirrored")] {
            let parent = format!(
                "apiVersion: v2\nname: site\nversion: 0.1.0\n\
                 dependencies: [{{name: web, version: ^1.0.0, repository: '{repository}'}}]\n"
            );
            here.write(&format!("{directory}/Chart.yaml"), parent);
            helm(&["dependency", "update", directory]).ok();
            let pulled = here.read(&format!("{directory}/charts/{}", files[1]));
            assert_eq!(pulled, here.read(&files[1]), "{directory}");
            let newest = helm(&["show", "chart", &format!("{repository}/web")]).ok();
            assert!(newest.text().contains("version: 2.0.0"), "{newest:?}");
        }
        here.assert_no_other_host_was_asked();
    }
}

/// `helm template` takes the arguments of `helm install`, and needs no cluster.
#[test]
fn the_commands_of_the_web_ui_work_also_for_a_chart_without_the_tag_of_its_version() {
    let (program, crane) = (tools::conda("helm"), tools::conda("crane"));
    let here = Workstation::new();
    let helm = |args: &[&str]| here.run(&program, args);
    let registry = here.registry("");
    let host = registry.addr().to_string();

    here.write(
        "web/Chart.yaml",
        "apiVersion: v2\nname: web\nversion: 2.1.0+build.7\n",
    );
    here.write(
        "web/templates/map.yaml",
        "kind: ConfigMap\nversion: {{ .Chart.Version }}\n",
    );
    helm(&["package", "web"]).ok();
    helm(&["registry", "login", &host]).args(LOGIN).ok();
    helm(&[
        "push",
        "web-2.1.0+build.7.tgz",
        &format!("oci://{host}/team"),
    ])
    .ok();

    let chart = format!("{host}/team/web:2.1.0_build.7");
    here.run(&crane, &["auth", "login", &host]).args(LOGIN).ok();
    here.run(&crane, &["tag", &chart, "latest"]).ok();
    here.run(
        &crane,
        &["copy", &chart, &format!("{host}/team/copy:stable")],
    )
    .ok();

    for view in ["web", "web:latest", "copy", "copy:stable"] {
        let page = download(&here, &format!("https://{host}/ui/team/{view}"));
        let commands = page.split("<code>helm ").skip(1);
        let commands: Vec<&str> = commands.filter_map(|rest| rest.split('<').next()).collect();
        assert!(
            commands
                .first()
                .is_some_and(|first| first.starts_with("install ")),
            "{page}"
        );

        for command in commands {
            let command = command.replace("install ", "template ");
            let output = helm(&Vec::from_iter(command.split(' '))).ok().text();
            assert!(
                command.starts_with("pull ") || output.contains("2.1.0+build.7"),
                "{output}"
            );
        }
    }
    here.assert_no_other_host_was_asked();
}
