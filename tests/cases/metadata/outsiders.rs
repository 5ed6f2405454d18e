//! Members refuse clients without the cluster secret, and errors name missing or wrong settings.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use roadstead_tests::process::Process;
use roadstead_tests::registry::built;
use roadstead_tests::{Options, Registry, Run, free_port, scratch};

use super::group::{DEADLINE, Group, SECRET, present};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_without_the_cluster_secret_are_refused() {
    let mut group = Group::new(1..=1);
    group.start_all();
    // A connection that ends before its handshake may be one of the cluster's own.
    drop(TcpStream::connect(&group.peers[&1]).expect("a connection"));
    present(&group.remote()).await;
    let log = group.running[&1].log();
    assert!(!log.contains("not a process"), "{log}");
    let other = group.configure(1, "another secret, as long as it must be");
    let status = Run::new(built("roadstead"))
        .args(["cluster", "status", "--config"])
        .arg(other)
        .fails();
    let (output, addr) = (status.printed(), &group.peers[&1]);
    let reason = format!("{addr}: it has another cluster.secret");
    assert!(
        output.contains("NO MEMBER ANSWERS") && output.contains(&reason),
        "{output}"
    );
    let mut plain = TcpStream::connect(&group.peers[&1]).expect("a connection");
    plain.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    plain
        .write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        .expect("a request");
    let mut received = Vec::new();
    // The member may also reset the connection. It sends at most a TLS alert, which begins with 21.
    let _reset = plain.read_to_end(&mut received);
    assert!(
        received.first().is_none_or(|kind| *kind == 21),
        "{received:?}"
    );
    let member = group.running.get_mut(&1).expect("the member");
    member.wait_for_log("the member logs the refusal", DEADLINE, |log| {
        log.contains("not a process").then_some(())
    });
    assert!(!member.log().contains(SECRET));
}

#[test]
fn errors_name_the_missing_setting() {
    let dir = scratch();
    let config = dir.path().join("config.yml");
    let run = |text: &str, command: &[&str]| {
        std::fs::write(&config, text).expect("a configuration");
        Run::new(built("roadstead"))
            .args(command)
            .arg(&config)
            .fails()
            .printed()
    };
    let plain = "version: 0.1\nstorage: inmemory\n";
    assert!(run(plain, &["metadata"]).contains("cluster.secret is missing"));
    let secret = format!("{plain}cluster: {{secret: {SECRET}}}\n");
    assert!(run(&secret, &["metadata"]).contains("metadata is missing"));
    let message = run(&secret, &["cluster", "status", "--config"]);
    assert!(message.contains("cluster.metadata is missing"), "{message}");
    assert!(!message.contains(SECRET));
}

/// A node waits for members without a time limit, and logs their addresses and the reason why each is unusable.
#[test]
fn a_node_without_members_logs_why_each_address_is_unusable() {
    let registry = Registry::roadstead(Options::default());
    let unused = format!("127.0.0.1:{}", free_port());
    let (home, other) = (scratch(), registry.addr());
    let config = home.path().join("node.yml");
    let text = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: '127.0.0.1:0'}}\n\
         cluster: {{secret: {SECRET}, metadata: ['{unused}', '{other}']}}\n",
        home.path().display()
    );
    std::fs::write(&config, text).expect("a configuration");
    let mut command = Command::new(built("roadstead"));
    command.env_clear().arg("registry").arg(&config);
    let mut node = Process::start(command, &home.path().join("log"));
    node.wait_for_log("the node logs why it waits", DEADLINE, |log| {
        let refused = format!("{unused}: connection refused");
        let plain = format!("{other}: it does not speak TLS");
        (log.contains(&refused) && log.contains(&plain)).then_some(())
    });
}

#[test]
fn members_cannot_share_a_directory() {
    let mut group = Group::new([1]);
    group.start_all();
    let config = group.configure(1, SECRET);
    let second = Run::new(built("roadstead")).arg("metadata").arg(&config);
    let output = second.fails().printed();
    assert!(output.contains("a metadata.dir of its own"), "{output}");
    group.kill(1);
    let text = std::fs::read_to_string(&config).expect("a configuration");
    let text = text.replace("id: 1\n", "id: 2\n").replace("{1: ", "{2: ");
    std::fs::write(&config, text).expect("a configuration");
    let other = Run::new(built("roadstead")).arg("metadata").arg(&config);
    let output = other.fails().printed();
    assert!(output.contains("metadata.id: 1"), "{output}");
}
