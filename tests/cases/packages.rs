//! The Debian package and the archive: installed, used, upgraded and removed on a machine with systemd. With
//! `ROADSTEAD_RELEASE_FILES`, they are the files of a release.

use std::env::consts::ARCH;
use std::path::{Path, PathBuf};

use roadstead_tests::image::layout;
use roadstead_tests::{Content, Image, Machine, Run, Systemd, registry, scratch};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// More than the kernel buffers for a connection, so that a transfer stays open while its client does not read.
const LAYER: usize = 32 * 1024 * 1024;

/// A machine without the program, which has an image to push.
struct Host {
    machine: Systemd,
    image: Content,
}

impl Host {
    fn start() -> Self {
        let machine = Systemd::start();
        machine.run("rm /usr/local/bin/roadstead");
        let image = Image::new(1).layers(1).layer_size(LAYER).build();
        layout::write(&machine.path("/root/image"), "1", &image);
        Self { machine, image }
    }

    fn run(&self, script: &str) -> String {
        self.machine.run(script)
    }

    /// Runs a block of the manual in a terminal, and returns what it shows.
    #[track_caller]
    fn follow(&self, page: &str, block: &str) -> String {
        let commands = crate::guides::commands(page, block);
        self.machine.write("/root/block", commands);
        self.run("SYSTEMD_PAGER=cat script --quiet --return --command 'bash -euxo pipefail block' /dev/null")
    }

    fn copy(&self, package: &Path, to: &str) {
        std::fs::copy(package, self.machine.path(to)).expect("a copy of the package");
    }

    fn serves(&self, port: u16) {
        self.machine.until(
            "the registry serves",
            &format!("curl -sf http://localhost:{port}/v2/ || {{ systemctl status --no-pager roadstead >&2; exit 1; }}"),
        );
    }

    fn push(&self) {
        self.run("skopeo copy --quiet --insecure-policy --dest-tls-verify=false oci:image:1 docker://localhost:5000/app:1");
    }

    fn pull(&self) {
        self.run("rm -rf pulled; skopeo copy --quiet --insecure-policy --src-tls-verify=false docker://localhost:5000/app:1 oci:pulled:1");
        layout::assert_holds(&self.machine.path("/root/pulled"), &self.image);
    }
}

/// A script of `deploy` that writes below `target`.
pub(crate) fn deploy(script: &str, target: &Path) -> Run {
    let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");
    let mut run = Run::new(format!("{scripts}/{script}"));
    for name in ["CARGO_HOME", "RUSTUP_HOME"] {
        if let Some(value) = std::env::var_os(name) {
            run = run.env(name, value);
        }
    }
    run.env("CARGO_TARGET_DIR", target)
        .env("DPKG_DEB_OPTIONS", "-Znone")
        .env("GZIP_LEVEL", "1")
}

/// Runs a script of `deploy/packages` with the tested program, and returns the path of the package.
fn build(script: &str, version: &str, target: &Path) -> PathBuf {
    let built = deploy(&format!("packages/{script}"), target)
        .arg("--program")
        .arg(registry::program())
        .args(["--version", version]);
    PathBuf::from(built.ok().text())
}

/// The file of a release with this end of its name, if `deploy/release` runs the tests.
fn released(end: &str) -> Option<PathBuf> {
    let files = PathBuf::from(std::env::var_os("ROADSTEAD_RELEASE_FILES")?);
    Some(files.join(format!("roadstead{end}")))
}

#[test]
fn the_debian_package_keeps_data_and_configuration() {
    let target = scratch();
    let host = Host::start();
    let architecture = host.run("dpkg --print-architecture");
    let version = VERSION.replacen('-', "~", 1);
    let new = released(&format!("_{VERSION}_{architecture}.deb"));
    let new = new.unwrap_or_else(|| build("deb", &version, target.path()));
    host.copy(&build("deb", "0.1.0", target.path()), "/root/old.deb");
    host.copy(&new, "/root/new.deb");

    host.run("dpkg-deb --contents new.deb | grep 'usr/share/doc/roadstead/docs/configuration.md$'");
    host.run("dpkg --install old.deb");
    host.serves(5000);
    host.push();
    host.run("sed -i 's/level: info/level: debug/' /etc/roadstead/config.yml");
    an_upgrade_neither_cuts_off_nor_refuses_clients(&host);
    assert_eq!(
        host.run("dpkg-query --show --showformat='${Version}' roadstead"),
        version
    );
    host.run("grep 'level: debug' /etc/roadstead/config.yml");
    host.pull();

    // The configuration decides the port, although systemd keeps it open.
    host.run(
        "sed -i 's/localhost:5000/:5005/' /etc/roadstead/config.yml; systemctl restart roadstead",
    );
    host.serves(5005);
    host.run("! curl -s http://localhost:5000/v2/");

    host.run("dpkg --remove roadstead");
    host.run("test -e /etc/roadstead/config.yml; test ! -e /usr/bin/roadstead; ! curl -s http://localhost:5005/v2/");
    let purged = host.run("dpkg --purge roadstead");
    assert!(
        purged.contains("The images in /var/lib/roadstead are kept"),
        "{purged}"
    );
    host.run(
        "test ! -e /etc/roadstead; test -d /var/lib/roadstead/docker/registry/v2/repositories/app",
    );
    the_manual_installs_and_upgrades(&host, &new);
    the_manual_replaces_debians_registry(&host);
}

fn the_manual_installs_and_upgrades(host: &Host, package: &Path) {
    host.copy(package, &format!("/root/roadstead_{VERSION}_amd64.deb"));
    host.run("mkdir --parents /var/lib/apt/lists/partial; systemctl start systemd-journald");
    assert!(host.follow("installing", "top").ends_with("{}"));
    assert!(host.follow("installing", "debian-package").contains("app"));
    let has_logged = "journalctl --unit roadstead | grep 'listening on'";
    host.machine.until("the journal has the start", has_logged);
    assert!(host.follow("running", "systemd").contains("listening on"));
    host.run("chmod 700 /root");
    host.follow("upgrading", "top");
    host.pull();
    host.run("dpkg --purge roadstead; rm --recursive /var/lib/roadstead");
}

fn the_manual_replaces_debians_registry(host: &Host) {
    let editor =
        "#!/bin/sh\nprintf '[Service]\\nReadWritePaths=/var/lib/docker-registry\\n' >\"$1\"\n";
    host.machine.write("/usr/local/bin/editor", editor);
    host.run(
        "chmod +x /usr/local/bin/editor
         install --directory --owner docker-registry /var/lib/docker-registry
         htpasswd -Bbn ann secret | install --mode 640 --group docker-registry /dev/stdin /etc/docker/registry/htpasswd
         sed -i 's|path: /etc/docker/registry$|&/htpasswd|' /etc/docker/registry/config.yml
         systemctl enable --now docker-registry",
    );
    let log_in = "skopeo login --tls-verify=false --username ann --password secret localhost:5000";
    host.machine.until("Debian's registry serves", log_in);
    host.push();
    for (block, unit) in [("", "roadstead"), (".2", "docker-registry")] {
        host.follow("migrating", &format!("from-debians-docker-registry{block}"));
        host.machine.until("the registry serves", log_in);
        host.run(&format!("systemctl is-active {unit}"));
        host.pull();
        host.push();
    }
}

fn an_upgrade_neither_cuts_off_nor_refuses_clients(host: &Host) {
    let layer = host
        .image
        .blobs()
        .last()
        .expect("a layer")
        .digest
        .to_string();
    let digest = host.run(&format!(
        "stopping() {{ [ \"$(systemctl is-active roadstead)\" = deactivating ]; }}
         curl -sf http://localhost:5000/v2/app/blobs/{layer} | {{
             head --bytes 1000; touch begun
             until [ -e stopping ]; do sleep 0.1; done
             cat
         }} >layer & pull=$!
         until [ -e begun ]; do sleep 0.1; done
         dpkg --install new.deb >&2 & upgrade=$!
         until stopping; do kill -0 $upgrade || {{ touch stopping; exit 1; }}; sleep 0.1; done
         touch stopping
         curl -sf http://localhost:5000/v2/ >&2
         wait $upgrade
         wait $pull
         sha256sum <layer"
    ));
    assert_eq!(format!("sha256:{}", digest.trim_end_matches("  -")), layer);
}

#[test]
fn the_archive_installs_in_usr_local() {
    let target = scratch();
    let host = Host::start();
    let archive = released(&format!("-{VERSION}-linux-{ARCH}.tar.gz"));
    let archive = archive.unwrap_or_else(|| build("tar", VERSION, target.path()));
    let file = format!("/root/roadstead-{VERSION}-linux-x86_64.tar.gz");
    host.copy(&archive, &file);
    let install =
        format!("tar --extract --file {file} --directory /usr/local --strip-components 1");

    host.follow("installing", "archive");
    host.serves(5000);
    host.run("grep -qx '  addr: localhost:5000' /etc/roadstead/config.yml");
    host.run("curl --silent --fail http://localhost:5000/ui/");
    host.push();
    host.run(&format!("{install}; systemctl restart roadstead"));
    host.pull();
    host.run("man --local-file /usr/local/share/man/man1/roadstead.1 | grep garbage-collect");
    host.run("test -s /usr/local/share/doc/roadstead/docs/configuration.md");
    let dead_links = host.run(
        r#"cd /usr/local/share/doc/roadstead
           grep -oP '\]\(\K[^):#]+(?=[)#])' README.md docs/*.md | while IFS=: read -r page link; do
               test -e "$(dirname "$page")/$link" || echo "$page: $link"
           done"#,
    );
    assert_eq!(dead_links, "");

    // A command that writes to the storage.
    host.run(
        "touch /etc/roadstead/htpasswd
         echo 'auth: {htpasswd: {realm: registry, path: /etc/roadstead/htpasswd}}' >>/etc/roadstead/config.yml
         systemctl restart roadstead",
    );
    let asks_for_login = "curl -s http://localhost:5000/v2/ | grep -q UNAUTHORIZED";
    host.machine.until("logins are on", asks_for_login);
    host.run("runuser -u roadstead -- /usr/local/bin/roadstead token reviewed --config /etc/roadstead/config.yml");

    host.follow("installing", "archive.2");
    host.run("test ! -e /usr/local/bin/roadstead; test ! -e /usr/local/lib/systemd/system/roadstead.service");
}

#[test]
#[ignore = "needs the files of a release: deploy/release test-packages"]
fn docker_loads_and_runs_the_released_image() {
    let archive = released(&format!("-{VERSION}-image.tar"));
    let archive = archive.expect("ROADSTEAD_RELEASE_FILES names the files of a release");
    let machine = Machine::start();
    std::fs::copy(archive, machine.path("/root/image.tar")).expect("a copy of the image");
    machine.run(&format!(
        "docker load --input image.tar
         docker tag roadstead:{VERSION}-$(dpkg --print-architecture) roadstead:{VERSION} || true
         docker run --detach --publish 5000:5000 roadstead:{VERSION}"
    ));
    machine.until("the registry serves", "curl -sf http://localhost:5000/v2/");
    machine.add_image("localhost:5000/app");
    crate::setups::pushed_and_pulled_back(&machine, "localhost:5000/app");
    let printed = machine.run(&format!(
        "docker run --rm roadstead:{VERSION} sh -c 'registry --version'"
    ));
    let version = crate::version::printed();
    assert_eq!(printed.text(), format!("registry roadstead v{version}"));
}
