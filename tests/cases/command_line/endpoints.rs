//! Each command has the same output, history and webhooks, however it reaches the dispatcher.

use std::path::{Path, PathBuf};
use std::thread;

use roadstead_tests::image::layout;
use roadstead_tests::process::Process;
use roadstead_tests::registry::{command, program};
use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{
    Client, FaultProxy, Image, MockUpstream, Options, ProxyFault, Registry, Run, Seaweed, Site,
    scratch, seaweed, wait_for, wait_until,
};
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::operations::Receiver;

const HTTP: &str = "http: {addr: '127.0.0.1:0'}\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Running,
    Stopped,
    Cluster,
    /// `--server`, at a node that does not lead.
    Remote,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expect {
    SameOutput,
    /// The output has times or ids, or describes the process.
    SameEffect,
    /// It names files, so `--server` refuses it.
    OnlyLocal,
    /// A stopped registry refuses it.
    NeedsServer,
}

/// The words, the exit code, and a part of the output. `$4` stands for the digest of image 4.
const COMMANDS: [(&str, i32, &str, Expect); 34] = [
    (
        "retention mark team/app:v1",
        0,
        "1 image marked",
        Expect::SameOutput,
    ),
    ("retention preview", 0, "v2", Expect::SameEffect),
    (
        "retention run",
        0,
        " after the push\n1 tag removed; it can be restored for 1h",
        Expect::SameEffect,
    ),
    (
        "retention restore team/app",
        0,
        "team/app:v2 restored",
        Expect::SameOutput,
    ),
    (
        "retention restore team/none",
        1,
        "no removed tag",
        Expect::SameOutput,
    ),
    (
        "restore team/app:latest --dry-run",
        0,
        "would be restored",
        Expect::SameOutput,
    ),
    ("restore team/app:latest", 0, "restored", Expect::SameOutput),
    (
        "history forget team/app@$4",
        0,
        "can no longer",
        Expect::SameOutput,
    ),
    (
        "import layout --to team/app:imported",
        0,
        "team/app:imported",
        Expect::OnlyLocal,
    ),
    (
        "export exported --repositories team/app",
        0,
        "team/app:imported",
        Expect::OnlyLocal,
    ),
    ("tag-referrers", 0, "", Expect::OnlyLocal),
    ("verify --repair", 0, "team/damaged", Expect::SameEffect),
    ("garbage-collect -m --dry-run", 0, "$4", Expect::SameEffect),
    ("garbage-collect -m", 0, "freed", Expect::SameEffect),
    (
        "garbage-collect --cancel",
        0,
        "accepted",
        Expect::NeedsServer,
    ),
    ("usage", 0, "team/app", Expect::SameEffect),
    (
        "token create ci --repositories a --actions pull --expires 1d",
        0,
        "",
        Expect::SameEffect,
    ),
    ("token list", 0, "ci", Expect::SameEffect),
    ("token revoke ci", 0, "ci", Expect::SameEffect),
    (
        "mirror prefetch hub/base:v1",
        0,
        "hub/base:v1",
        Expect::NeedsServer,
    ),
    (
        "mirror pin hub/base:v1",
        0,
        "hub/base:v1",
        Expect::NeedsServer,
    ),
    ("mirror list", 0, "hub/base", Expect::NeedsServer),
    ("mirror status", 0, "hub", Expect::NeedsServer),
    (
        "mirror refresh hub/base:v1",
        0,
        "hub/base:v1",
        Expect::NeedsServer,
    ),
    (
        "mirror unpin hub/base:v1",
        0,
        "hub/base:v1",
        Expect::NeedsServer,
    ),
    (
        "mirror evict hub/base:v1",
        0,
        "hub/base:v1",
        Expect::NeedsServer,
    ),
    ("mirror adopt --all", 0, "", Expect::NeedsServer),
    (
        "replication wait shared/app:v1",
        0,
        "shared/app:v1",
        Expect::SameEffect,
    ),
    ("replication verify", 0, "us", Expect::SameEffect),
    (
        "replication compare",
        0,
        "full comparison",
        Expect::NeedsServer,
    ),
    (
        "replication confirm us",
        2,
        "no deletions",
        Expect::NeedsServer,
    ),
    (
        "replication accept shared/app:v1",
        2,
        "has no conflict",
        Expect::NeedsServer,
    ),
    (
        "replication restore shared/app:v1",
        2,
        "no such image",
        Expect::NeedsServer,
    ),
    (
        "replication fetch shared/app:v1",
        0,
        "is whole here",
        Expect::NeedsServer,
    ),
];

enum Servers {
    Single(Box<Registry>),
    Cluster(Box<Cluster>),
}

struct Setup {
    way: Way,
    servers: Servers,
    config: PathBuf,
    home: TempDir,
    receiver: Receiver,
}

#[derive(Debug, PartialEq, Eq)]
struct Observed {
    outputs: Vec<String>,
    history: Vec<String>,
    events: Vec<String>,
}

fn local(config: &Path, directory: &Path, words: &str) -> Run {
    let run = command().args(words.split(' ')).arg("--config").arg(config);
    run.dir(directory).deadline(DEADLINE)
}

impl Setup {
    fn start(way: Way, upstream: &MockUpstream, peer: &Site) -> Self {
        let home = scratch();
        let receiver = Receiver::start();
        std::fs::write(home.path().join("users"), "").expect("a file");
        layout::write(&home.path().join("layout"), "v1", &Image::new(5).build());

        let keys = format!(
            "auth: {{htpasswd: {{realm: r, path: {}/users}}}}
access: {{rules: [{{anonymous: true, repositories: ['**'], actions: [pull, push]}}]}}
gc: {{grace: 0s, window: 1s}}
history: {{undo: 1h}}
retention: {{interval: 0, rules: [{{repositories: [team/app], tags: [latest], keep: {{always: true}}}}, {{repositories: [team/app], tags: ['*'], keep: {{pushedwithin: 1ms}}}}]}}
mirrors: {{hub: {{remoteurl: '{}'}}}}
{}replication:\n  site: eu\n  peers:\n{}",
            home.path().display(),
            upstream.url(),
            receiver.endpoint_settings(),
            peer.as_peer(&FOLLOWING.replace("**", "shared/**")),
        );
        let (config, servers) = if let Way::Running | Way::Stopped = way {
            let registry = Registry::roadstead(Options::default().yaml(&keys));
            (registry.config(), Servers::Single(Box::new(registry)))
        } else {
            let keys = keys + HTTP;
            let mut cluster = Box::new(Cluster::start(0));
            cluster.add_with(&keys, None);
            cluster.add_with(&keys, None);
            (cluster.node_with(&keys, None), Servers::Cluster(cluster))
        };
        Self {
            way,
            servers,
            config,
            home,
            receiver,
        }
    }

    fn local(&self, words: &str) -> Run {
        local(&self.config, self.home.path(), words)
    }

    /// A client of the leading node, whose queue also has the events of the commands.
    fn client(&self) -> Client {
        match &self.servers {
            Servers::Single(registry) => registry.client(),
            Servers::Cluster(cluster) => cluster.node(0).client(),
        }
    }

    fn fill(&self) {
        let app = self.client().repository("team/app");
        for (tag, seed) in [("v1", 1), ("v2", 2), ("latest", 3), ("latest", 4)] {
            app.push(tag, &Image::new(seed).build());
        }

        let image = Image::new(6).build();
        self.client().repository("team/damaged").push("v1", &image);
        let root = match &self.servers {
            Servers::Single(registry) => registry.root().to_owned(),
            Servers::Cluster(cluster) => cluster.root(),
        };
        let revisions =
            root.join("docker/registry/v2/repositories/team/damaged/_manifests/revisions/sha256");
        std::fs::remove_file(revisions.join(image.root().digest.hex()).join("link"))
            .expect("a link");

        self.local("replication wait shared/app:v1").ok();
    }

    fn run_commands(&self) -> Vec<String> {
        let token = self
            .local("token create operator --actions admin --expires 1d")
            .ok()
            .text();
        let overwritten = Image::new(4).build().root().digest.to_string();
        let mut outputs = Vec::new();

        for (words, code, text, expect) in COMMANDS {
            let [words, text] = [words, text].map(|written| written.replace("$4", &overwritten));
            let mut run = self.local(&words);
            if let (Way::Remote, Servers::Cluster(cluster)) = (self.way, &self.servers) {
                let remote = command()
                    .env("ROADSTEAD_TOKEN", token.trim())
                    .deadline(DEADLINE);
                let remote = remote
                    .args(["--server", &cluster.node(1).url()])
                    .args(words.split(' '));
                if expect == Expect::OnlyLocal {
                    remote.fails();
                } else {
                    run = remote;
                }
            }

            let ended = run.output();
            let printed = ended.printed();
            let is_right = if expect == Expect::NeedsServer && self.way == Way::Stopped {
                !ended.status.success() && printed.contains("no registry serves")
            } else {
                ended.status.code() == Some(code) && printed.contains(&text)
            };
            assert!(
                is_right,
                "{:?}: {words}: {}: {printed}",
                self.way, ended.status
            );

            if expect == Expect::SameOutput {
                outputs.push(ended.text());
            }
        }
        outputs
    }

    /// The events since the last call. A push marks their end.
    fn events(&self) -> Vec<String> {
        self.client()
            .repository("end")
            .push("end", &Image::new(7).build());

        let mut events = Vec::new();
        loop {
            let event = self.receiver.next();
            let target = &event["target"];
            if target["tag"] == "end" {
                events.sort();
                return events;
            }
            if target["repository"] == "team/app" {
                events.push(
                    json!([
                        event["action"],
                        target["tag"],
                        target["digest"],
                        target["previousDigest"]
                    ])
                    .to_string(),
                );
            }
        }
    }

    fn observe(mut self) -> Observed {
        self.fill();
        self.events();

        if let (Way::Stopped, Servers::Single(registry)) = (self.way, &mut self.servers) {
            registry.stop();
        }
        let outputs = self.run_commands();
        if let (Way::Stopped, Servers::Single(registry)) = (self.way, &mut self.servers) {
            registry.restart();
        }

        let history = self.local("history team/app -n0 --json").ok().json();
        let changes = history["changes"].as_array().expect("a list").iter();
        let history = changes.map(|change| {
            json!([change["tag"], change["old"], change["new"], change["cause"]]).to_string()
        });
        Observed {
            outputs,
            history: history.collect(),
            events: self.events(),
        }
    }
}

#[test]
fn each_command_does_the_same_at_a_running_and_a_stopped_registry_a_cluster_and_by_server() {
    let observe = |way| {
        let upstream = MockUpstream::start();
        upstream.push("base", "v1", &Image::new(8).build());
        let mut peer = Site::new("us");
        peer.start(Options::default(), &[]);
        peer.repository("shared/app")
            .push("v1", &Image::new(9).build());
        Setup::start(way, &upstream, &peer).observe()
    };

    thread::scope(|scope| {
        let others = [Way::Stopped, Way::Cluster, Way::Remote]
            .map(|way| (way, scope.spawn(move || observe(way))));
        let running = observe(Way::Running);
        for event in [
            r#""delete","v2""#,
            r#""push","latest""#,
            r#""push","imported""#,
            r#""delete",null"#,
        ] {
            assert!(
                running.events.iter().any(|sent| sent.contains(event)),
                "{event}: {running:#?}"
            );
        }

        for (way, other) in others {
            assert_eq!(other.join().expect("the commands pass"), running, "{way:?}");
        }
    });
}

/// Imports an image while the endpoint fails. The event has to arrive after `start`.
fn assert_event_outlasts_command(config: &Path, receiver: &Receiver, start: impl FnOnce()) {
    let elsewhere = scratch();
    layout::write(
        &elsewhere.path().join("layout"),
        "v1",
        &Image::new(1).build(),
    );
    receiver.answer_with(503);

    let printed = local(config, elsewhere.path(), "import layout --to app:offline")
        .ok()
        .printed();
    assert!(printed.contains("next start"), "{printed}");

    receiver.answer_with(200);
    start();
    while receiver.next()["target"]["tag"] != "offline" {}
}

#[test]
fn the_next_registry_sends_the_events_that_a_command_could_not() {
    let seaweed = Seaweed::start();
    for options in [
        Options::default(),
        Options::default().storage(seaweed.storage("offline")),
    ] {
        let receiver = Receiver::start();
        let mut registry = Registry::roadstead(options.yaml(&receiver.endpoint_settings()));
        registry.stop();
        assert_event_outlasts_command(&registry.config(), &receiver, || registry.restart());
    }
}

#[test]
fn a_cluster_without_nodes_says_so_and_later_sends_the_events_of_commands() {
    roadstead_tests::shorten_protocol_times();
    let receiver = Receiver::start();
    let keys = receiver.endpoint_settings() + HTTP;
    let mut cluster = Cluster::start(0);
    cluster.add_with(&keys, None);
    let config = cluster.node_with(&keys, None);
    let refusal = || {
        local(&config, scratch().path(), "garbage-collect --cancel")
            .fails()
            .stderr
    };

    cluster.stop(0);
    let printed = refusal();
    assert!(printed.contains("start one"), "{printed}");

    cluster.stop_metadata();
    let printed = refusal();
    assert!(printed.contains("no quorum"), "{printed}");

    cluster.start_metadata();
    assert_event_outlasts_command(&config, &receiver, || cluster.add_with(&keys, None));
}

#[test]
fn a_stopped_registry_takes_commands_without_the_files_for_its_clients() {
    let mut registry = Registry::roadstead(Options::default());
    registry
        .repository("app")
        .push("v1", &Image::new(1).build());
    registry.stop();

    let home = scratch();
    let users = home.path().join("users");
    let run = local(&registry.config(), home.path(), "garbage-collect");
    run.env("REGISTRY_AUTH_HTPASSWD_REALM", "r")
        .env("REGISTRY_AUTH_HTPASSWD_PATH", &users)
        .env("REGISTRY_HTTP_TLS_CERTIFICATE", "absent.pem")
        .env("REGISTRY_HTTP_TLS_KEY", "absent.key")
        .ok();
    assert!(!users.is_file());
}

#[test]
fn an_interrupted_collection_sends_the_events_of_its_removals() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let receiver = Receiver::start();
    let options =
        Options::default().storage(seaweed::storage(&proxy.addr().to_string(), "interrupted"));
    let mut registry = Registry::roadstead(options.yaml(&receiver.endpoint_settings()));
    for seed in [1, 2] {
        registry
            .repository("app")
            .push("latest", &Image::new(seed).build());
    }
    registry.stop();

    // The removal is carried out, but the command has yet to learn that.
    proxy.set(ProxyFault::Late(std::time::Duration::from_millis(300)));
    let home = scratch();
    let mut collect = std::process::Command::new(program());
    collect
        .args(["garbage-collect", "-m"])
        .arg(registry.config())
        .current_dir(home.path());
    let mut collection = Process::start(collect, &home.path().join("log"));
    let digest = Image::new(1).build().root().digest.clone();
    let link = format!(
        "interrupted/docker/registry/v2/repositories/app/_manifests/revisions/sha256/{}/link",
        digest.hex()
    );
    wait_until("the manifest is removed", DEADLINE, || !seaweed.has(&link));
    collection.signal(Signal::INT);
    wait_for("the command ends", DEADLINE, || collection.ended());

    let mut events = std::iter::repeat_with(|| receiver.next());
    let deletion = events
        .find(|event| event["action"] == "delete")
        .expect("an event");
    assert_eq!(deletion["target"]["digest"], digest.as_str());
}
