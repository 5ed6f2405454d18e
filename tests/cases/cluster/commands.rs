//! Commands beside each other, and between two releases.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use roadstead_tests::process::Process;
use roadstead_tests::registry::{announced, program};
use roadstead_tests::{
    Client, Image, MockUpstream, Options, Registry, Run, Seaweed, scratch, wait_for,
};
use serde_json::{Value, json};

use super::nodes::{Cluster, DEADLINE};

const HTTP: &str = "http: {addr: '127.0.0.1:0'}\n";

fn keys(upstream: &MockUpstream) -> String {
    format!(
        "gc: {{grace: 0s, window: 1h}}
retention: {{interval: 0, rules: [{{repositories: [team/**], tags: [v3], keep: {{always: true}}}}, {{repositories: [team/**], tags: ['*'], keep: {{pushedwithin: 1ms}}}}]}}
mirrors: {{hub: {{remoteurl: '{}'}}}}
",
        upstream.url()
    )
}

/// Three tags, and a blob for which a collection waits.
fn fill(client: &Client) {
    let repository = client.repository("team/app");
    let unused = Image::new(9).build();
    repository.push_blob(&unused.config().bytes, &unused.config().digest);
    for seed in 1..=3 {
        repository.push(&format!("v{seed}"), &Image::new(seed).build());
    }
}

#[derive(Clone, Copy)]
struct Operator<'a> {
    program: &'a Path,
    config: &'a Path,
}

impl Operator<'_> {
    fn json(self, words: &str) -> Value {
        let run = Run::new(self.program)
            .args(words.split(' '))
            .args(["--json", "--config"]);
        run.arg(self.config)
            .dir(scratch().path())
            .deadline(DEADLINE)
            .ok()
            .json()
    }

    /// Returns when the collection waits.
    fn collect(self, home: &Path, log: &str) -> Process {
        let mut command = Command::new(self.program);
        command
            .arg("garbage-collect")
            .arg(self.config)
            .current_dir(home);
        let mut client = Process::start(command, &home.join(log));
        client.wait_for_log("the collection waits", DEADLINE, |log| {
            log.find("will be freed")
        });
        client
    }

    fn marks_removes_and_restores(self) {
        assert_eq!(
            self.json("retention mark team/app:v1"),
            json!({"marked": 1, "unknown": []})
        );
        let run = self.json("retention run");
        assert_eq!(run["removed"][0]["tag"], "v2", "{run}");
        assert_eq!(run["warnings"], json!([]));
        assert_eq!(
            self.json("retention restore team/app")["restored"][0]["tag"],
            "v2"
        );
    }

    fn reads(self) {
        let listed = self.json("garbage-collect --dry-run");
        assert_eq!(
            listed["layer_links"][0]["repository"], "team/app",
            "{listed}"
        );
        assert_eq!(self.json("mirror status")["mirrors"][0]["mirror"], "hub");
    }
}

fn commands_work_during_a_collection(client: &Client, config: &Path) {
    let (program, home) = (&program(), scratch());
    let operator = Operator { program, config };
    fill(client);
    // A bucket has whole seconds, so the blob may be too young at first.
    wait_for("the blob is unneeded", DEADLINE, || {
        operator.json("garbage-collect --dry-run")["blobs"]
            .get(0)
            .cloned()
    });
    operator.collect(home.path(), "log").kill();
    thread::scope(|scope| {
        for _ in 0..10 {
            scope.spawn(|| operator.reads());
        }
        operator.marks_removes_and_restores();
    });
}

#[test]
fn a_cluster_takes_many_commands_during_a_collection() {
    let (mut cluster, upstream) = (Cluster::start(0), MockUpstream::start());
    let keys = keys(&upstream) + HTTP;
    cluster.add_with(&keys, None);
    commands_work_during_a_collection(&cluster.node(0).client(), &cluster.node_with(&keys, None));
}

#[test]
fn a_registry_takes_many_commands_during_a_collection() {
    let upstream = MockUpstream::start();
    let registry = Registry::roadstead(Options::default().yaml(&keys(&upstream)));
    commands_work_during_a_collection(&registry.client(), &registry.config());
}

#[test]
fn a_registry_on_a_bucket_takes_many_commands_during_a_collection() {
    let (seaweed, upstream) = (Seaweed::start(), MockUpstream::start());
    let options = Options::default().storage(seaweed.storage("commands"));
    let registry = Registry::roadstead(options.yaml(&keys(&upstream)));
    commands_work_during_a_collection(&registry.client(), &registry.config_at_another_machine());
}

#[test]
fn an_unknown_command_is_refused() {
    const COMMAND: &str = "{\"command\":\"defragment\"}\n";
    const ID: &str = "01020304-0506-0708-090a-0b0c0d0e0f10";
    let registry = Registry::roadstead(Options::default());
    let home = registry.root().join("roadstead");
    let mut stream = UnixStream::connect(home.join("admin.sock")).expect("a socket");
    stream.write_all(COMMAND.as_bytes()).expect("a connection");
    let reply = BufReader::new(stream)
        .lines()
        .next()
        .expect("a reply")
        .expect("text");
    assert!(reply.contains("does not know this command"), "{reply}");

    std::fs::create_dir_all(home.join("collect")).expect("a directory");
    std::fs::write(home.join(format!("collect/command-{ID}")), COMMAND).expect("a file");
    wait_for("the refusal is in the storage", DEADLINE, || {
        let pages = std::fs::read_dir(home.join("collect/said").join(ID)).ok()?;
        pages.flatten().find_map(|it| {
            std::fs::read_to_string(it.path())
                .ok()?
                .find("does not know this command")
        })
    });
}

/// Runs a case with an earlier and the present program, and the other way round.
fn in_both_orders(case: fn(&Path, &Path)) {
    let old = std::env::var_os("ROADSTEAD_OLD_BIN").map(PathBuf::from);
    let old = old.expect("ROADSTEAD_OLD_BIN names the earlier program");
    thread::scope(|scope| {
        scope.spawn(|| case(&old, &program()));
        case(&program(), &old);
    });
}

#[test]
#[ignore = "needs an earlier release: tests/README.md"]
fn upgrades_keep_commands_working_at_the_sockets() {
    in_both_orders(|server, program| {
        let (home, upstream) = (scratch(), MockUpstream::start());
        let (config, path) = (&home.path().join("config.yml"), home.path().display());
        let text = format!(
            "version: 0.1
storage: {{filesystem: {{rootdirectory: {path}/root}}}}
auth: {{htpasswd: {{realm: r, path: {path}/users}}}}
access: {{rules: [{{anonymous: true, repositories: ['**'], actions: [pull, push]}}]}}
{HTTP}"
        );
        std::fs::write(config, text + &keys(&upstream)).expect("a file");
        std::fs::write(home.path().join("users"), "").expect("a file");
        let mut serve = Command::new(server);
        serve.arg("serve").arg(config);
        let mut registry = Process::start(serve, &home.path().join("server"));
        let address = registry.wait_for_log("it listens", DEADLINE, announced);
        fill(&Client::new(&format!("http://{address}")));
        let operator = Operator { program, config };
        let _collection = operator.collect(home.path(), "log");
        operator.reads();
        operator.marks_removes_and_restores();
        let token = operator.json("token create ci --repositories a --actions pull --expires 1d");
        assert_eq!(operator.json("token revoke ci")["revoked"], token["id"]);
        operator.json("garbage-collect --cancel");
    });
}

#[test]
#[ignore = "needs an earlier release: tests/README.md"]
fn upgrades_keep_commands_working_while_the_leader_changes() {
    in_both_orders(|leader, program| {
        let (mut cluster, upstream, home) = (Cluster::start(0), MockUpstream::start(), scratch());
        let keys = keys(&upstream) + HTTP;
        for node in [leader, program] {
            cluster.program = node.into();
            cluster.add_with(&keys, None);
        }
        let config = &cluster.node_with(&keys, None);
        let operator = Operator { program, config };
        fill(&cluster.node(1).client());
        operator.reads();
        operator.marks_removes_and_restores();

        let repository = cluster.node(1).repository("team/app");
        repository.push("by-the-page", &Image::new(4).build());
        let visitor = crate::web::Visitor::anonymous(cluster.node(1).client());
        let page = crate::web::administration::decisions(&visitor);
        visitor
            .submit(&page, "/ui/-/retention", &[("sure", "9")])
            .expect_status(200);
        wait_for("the leader removes the tag", DEADLINE, || {
            cluster.node(0).log().find("by-the-page")
        });

        let mut first = operator.collect(home.path(), "first");
        Operator {
            program: leader,
            config,
        }
        .collect(home.path(), "joined")
        .kill();
        cluster.stop(0);
        let ended = wait_for("the next leader ends the response", DEADLINE, || {
            operator.json("garbage-collect --cancel");
            first.ended()
        });
        assert!(
            !ended.success() && first.log().contains("was cancelled"),
            "{}",
            first.log()
        );
    });
}
