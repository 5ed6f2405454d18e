//! An isolated containerd, and its client `ctr`, on a host with a network of its own.

use std::path::PathBuf;
use std::time::Duration;

use tempfile::TempDir;

use crate::network::NetworkHost;
use crate::process::Process;
use crate::run::{CLIENT, Output};

const STARTS_WITHIN: Duration = Duration::from_mins(1);

/// A containerd without containers, stopped when it is dropped.
#[derive(Debug)]
pub struct Containerd<'a> {
    host: &'a NetworkHost,
    _daemon: Process,
    home: TempDir,
}

impl<'a> Containerd<'a> {
    /// # Panics
    /// When containerd is not installed or does not start; it needs root.
    #[track_caller]
    pub fn on(host: &'a NetworkHost) -> Self {
        let home = crate::scratch();
        let dir = home.path().display();
        let config = format!(
            "version = 2\nroot = '{dir}/root'\nstate = '{dir}/state'\n\
             disabled_plugins = ['io.containerd.grpc.v1.cri', 'io.containerd.internal.v1.opt']\n\
             [grpc]\naddress = '{dir}/socket'\n"
        );
        let file = home.path().join("config.toml");
        std::fs::write(&file, config).expect("a configuration file");
        let mut command = host.engine("containerd");
        command.arg("--config").arg(&file);
        let mut daemon = Process::start(command, &home.path().join("log"));
        daemon.wait_for_log("containerd serves", STARTS_WITHIN, |log| {
            log.contains("containerd successfully booted").then_some(())
        });
        Self {
            host,
            _daemon: daemon,
            home,
        }
    }

    /// Writes `hosts.toml` for a registry, such as `docker.io`.
    pub fn configure(&self, registry: &str, hosts_toml: &str) {
        let dir = self.certs().join(registry);
        std::fs::create_dir_all(&dir).expect("a directory");
        std::fs::write(dir.join("hosts.toml"), hosts_toml).expect("a configuration file");
    }

    /// Pulls an image by its full name, and unpacks it.
    #[track_caller]
    pub fn pull(&self, image: &str) -> Output {
        let certs = self.certs().display().to_string();
        self.ctr(&[
            "images",
            "pull",
            "--snapshotter",
            "native",
            "--hosts-dir",
            &certs,
            image,
        ])
    }

    /// The digest of a pulled image.
    #[track_caller]
    pub fn digest(&self, image: &str) -> String {
        let list = self.ctr(&["images", "list", &format!("name=={image}")]);
        let text = list.text();
        let digest = text
            .split_whitespace()
            .find(|word| word.starts_with("sha256:"));
        digest
            .unwrap_or_else(|| panic!("{image} is not in: {text}"))
            .to_owned()
    }

    #[track_caller]
    pub fn ctr(&self, args: &[&str]) -> Output {
        self.host
            .run("ctr")
            .deadline(CLIENT)
            .arg("--address")
            .arg(self.home.path().join("socket"))
            .args(args)
            .ok()
    }

    fn certs(&self) -> PathBuf {
        self.home.path().join("certs.d")
    }
}
