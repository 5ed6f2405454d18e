//! A cluster with three members and an image, whose processes are started one by one with any secret.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use roadstead_tests::process::Process;
use roadstead_tests::registry::program;
use roadstead_tests::{Client, Pebble, Run, free_port, scratch};
use tempfile::TempDir;

use super::server::{DEADLINE, LONG, NAME, address, by, serves};

pub(super) const MEMBERS: [&str; 3] = ["member-1", "member-2", "member-3"];

/// The name of a process begins with `member-`, `node-` or `gateway-`. It keeps its address and directory.
pub(super) struct Site {
    running: BTreeMap<String, Process>,
    addrs: BTreeMap<String, SocketAddr>,
    pub(super) pebble: Pebble,
    /// For processes that start from now on: the program, and the keys of `cluster` with the secrets.
    pub(super) program: PathBuf,
    pub(super) secrets: &'static str,
    pub(super) home: TempDir,
}

impl Site {
    /// The authority connects to `gateway-a`.
    pub(super) fn new(secrets: &'static str) -> Self {
        let member = |name: &str| (name.to_owned(), ([127, 0, 0, 1], free_port()).into());
        let mut addrs = BTreeMap::from(MEMBERS.map(member));
        let first = address();
        addrs.insert("gateway-a".to_owned(), first);
        Self {
            running: BTreeMap::new(),
            addrs,
            pebble: Pebble::start(LONG, first.ip()),
            program: program(),
            secrets,
            home: scratch(),
        }
    }

    /// Starts the members, `node-a` and `gateway-a`. Returns the serial number of the certificate.
    pub(super) fn begin(&mut self) -> String {
        for name in MEMBERS.into_iter().chain(["node-a", "gateway-a"]) {
            self.start(name);
        }
        self.wait_for_log("node-a", "joined the cluster");
        let image = roadstead_tests::Image::new(1).build();
        self.client("node-a").repository("app").push("v1", &image);
        serves(&self.pebble, self.addr("gateway-a"), NAME)
    }

    pub(super) fn addr(&self, name: &str) -> SocketAddr {
        self.addrs[name]
    }

    pub(super) fn client(&self, node: &str) -> Client {
        Client::new(&format!("http://{}", self.addr(node)))
    }

    pub(super) fn process(&mut self, name: &str) -> &mut Process {
        self.running.get_mut(name).expect("a started process")
    }

    /// Starts a process with its own `metadata.dir`.
    pub(super) fn start(&mut self, name: &str) {
        let dir = self.home.path().join(name).display().to_string();
        self.start_with(name, &[("REGISTRY_METADATA_DIR", &dir)]);
    }

    /// Starts a process, and waits until it listens. An earlier one of this name is stopped first.
    pub(super) fn start_with(&mut self, name: &str, variables: &[(&str, &str)]) {
        if let Some(mut earlier) = self.running.remove(name) {
            earlier.stop(DEADLINE);
        }
        let addr = *self.addrs.entry(name.to_owned()).or_insert_with(address);
        let (subcommand, section) = self.role(name, addr);
        let mut command = Command::new(&self.program);
        command.env_clear().envs(variables.iter().copied());
        command.arg(subcommand).arg(self.configure(name, &section));
        let mut process = Process::start(command, &self.home.path().join(format!("{name}.log")));
        process.wait_for_log("the process listens", DEADLINE, |log| {
            log.contains("listening on ").then_some(())
        });
        self.running.insert(name.to_owned(), process);
    }

    fn role(&self, name: &str, addr: SocketAddr) -> (&'static str, String) {
        let tls = format!("tls: {{letsencrypt: {}}}", by(&self.pebble, ""));
        match name.split_once('-').expect("a role") {
            ("member", id) => {
                let peer = |(id, name)| format!("{id}: '{}'", self.addr(name));
                let peers = (1..).zip(MEMBERS).map(peer).collect::<Vec<_>>().join(", ");
                let keys = format!("metadata: {{id: {id}, addr: '{addr}', peers: {{{peers}}}}}");
                ("metadata", keys)
            }
            ("node", kind) => {
                let root = self.home.path().join("root").display().to_string();
                let tls = if kind == "tls" { &tls } else { "" };
                let keys = format!(
                    "storage: {{filesystem: {{rootdirectory: '{root}'}}}}\n\
                     http: {{addr: '{addr}', lameduck: 0s, {tls}}}"
                );
                ("registry", keys)
            }
            _ => {
                let keys = format!(
                    "gateway: {{addr: '{addr}', {tls}, timeouts: {{lameduck: 0s}}, health: {{interval: 200ms}}}}"
                );
                ("gateway", keys)
            }
        }
    }

    fn configure(&self, name: &str, section: &str) -> PathBuf {
        let members = MEMBERS.map(|name| format!("'{}'", self.addr(name)));
        let advertise = self.addrs.get(name).map(|it| format!("advertise: '{it}'"));
        let text = format!(
            "version: 0.1\nlog: {{accesslog: {{disabled: true}}}}\n\
             cluster: {{{}, metadata: [{}], {}}}\n{section}\n",
            self.secrets,
            members.join(", "),
            advertise.unwrap_or_default()
        );
        let file = self.home.path().join(format!("{name}.yml"));
        std::fs::write(&file, text).expect("a configuration");
        file
    }

    /// The output of `roadstead cluster status`.
    pub(super) fn status(&self) -> String {
        let status = Run::new(program()).args(["cluster", "status", "--config"]);
        status.arg(self.configure("command", "")).output().printed()
    }

    #[track_caller]
    pub(super) fn wait_for_log(&mut self, name: &str, words: &str) {
        let has_words = |log: &str| log.contains(words).then_some(());
        self.process(name).wait_for_log(words, DEADLINE, has_words);
    }

    /// The status of one pull of the image's manifest over TLS; `000` without an answer.
    pub(super) fn pull(&self, name: &str) -> String {
        pull(&self.pebble.root(), self.addr(name))
    }
}

pub(super) fn pull(authority: &std::path::Path, addr: SocketAddr) -> String {
    let (ip, port) = (addr.ip(), addr.port());
    Run::new("curl")
        .args(["-q", "-s", "-o", "/dev/null", "-w", "%{http_code}"])
        .args(["-H", "Accept: application/vnd.oci.image.manifest.v1+json"])
        .args(["--resolve", &format!("{NAME}:{port}:{ip}"), "--cacert"])
        .arg(authority)
        .arg(format!("https://{NAME}:{port}/v2/app/manifests/v1"))
        .output()
        .text()
}
