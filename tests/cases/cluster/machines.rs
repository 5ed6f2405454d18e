//! `cluster.machines`: one process and one file on each machine.

use std::process::Command;

use roadstead_tests::machines::SECRET;
use roadstead_tests::process::Process;
use roadstead_tests::proxy::certificate;
use roadstead_tests::registry::{self, announced};
use roadstead_tests::tools::curl;
use roadstead_tests::{
    Client, Image, Machines, Options, Registry, Run, scratch, wait_for, wait_until,
};

use super::nodes::DEADLINE;
use crate::auth::access_tokens::{status, token};

#[test]
fn a_single_registry_becomes_three_machines_with_its_images_and_tokens() {
    let home = scratch();
    let users = home.path().join("htpasswd");
    std::fs::write(&users, "").expect("a file");
    let auth = format!(
        "auth: {{htpasswd: {{realm: a, path: {}}}}}\n",
        users.display()
    );
    let mut machines = Machines::new(3, &auth);
    let options = || Options::default().root(machines.home().join("root"));
    let image = Image::new(1).build();
    Registry::roadstead(options())
        .repository("app")
        .push("v1", &image);
    let mut alone = Registry::roadstead(options().yaml(&auth));
    let create = |config: &std::path::Path, name: &str| {
        let words = format!("create {name} --repositories ** --actions pull --expires 1d");
        let words: Vec<_> = words.split(' ').collect();
        token(config, &words).ok().text()
    };
    let [kept, revoked] = ["kept", "revoked"].map(|name| create(&alone.config(), name));
    token(&alone.config(), &["revoke", "revoked"]).ok();

    // The new machines may start while the single registry still serves.
    for n in [1, 2] {
        machines.spawn(n);
        let waits = |log: &str| {
            log.contains("waiting until the single registry")
                .then_some(())
        };
        machines
            .process(n)
            .wait_for_log("the machine waits", DEADLINE, waits);
    }
    alone.stop();
    machines.run([0]);
    let new = create(&machines.config(), "new");
    for n in 0..3 {
        machines
            .process(n)
            .wait_for_log("the machine listens", DEADLINE, announced);
        let url = format!("http://{}", machines.addr(n));
        let statuses =
            [&kept, &new, &revoked].map(|it| status(&url, it, "GET", "/v2/app/tags/list"));
        assert_eq!(statuses, [200, 200, 401], "machine {n}");
    }
    let listed = wait_for("all machines serve", DEADLINE, || {
        let ended = machines.command(&["cluster", "status"]).output();
        ended.status.success().then(|| ended.text())
    });
    assert!(
        machines.entries.iter().all(|it| listed.contains(it)),
        "{listed}"
    );
    let check = machines.command(&["check", "--connect"]);
    let checked = check
        .env("REGISTRY_CLUSTER_SELF", &machines.entries[0])
        .ok()
        .text();
    assert!(checked.contains("3 of 3 members answer"), "{checked}");
    machines.command(&["garbage-collect", "--dry-run"]).ok();
}

#[test]
fn further_machines_and_separate_roles_join_and_pulls_go_on_without_a_quorum() {
    let mut machines = Machines::start(6, "");
    assert!(machines.dir(4).join("raft.redb").is_file());
    assert!(!machines.dir(5).join("raft.redb").is_file());
    let [node, gateway] = [("registry", "HTTP"), ("gateway", "GATEWAY")].map(|(role, section)| {
        let mut command = Command::new(registry::program());
        command
            .arg(role)
            .arg(machines.config())
            .current_dir(machines.dir(5));
        command.env(format!("REGISTRY_{section}_ADDR"), "127.0.0.1:0");
        let mut process = Process::start(command, &machines.home().join(role));
        let addr = process.wait_for_log("the role listens", DEADLINE, announced);
        (process, Client::new(&format!("http://{addr}")))
    });
    let clients = [machines.client(0), machines.client(5), node.1, gateway.1];
    let images = [0, 1, 2, 3].map(|seed| Image::new(seed).build());
    for (n, (client, image)) in clients.iter().zip(&images).enumerate() {
        wait_until("it takes pushes", DEADLINE, || {
            client.post("/v2/app/blobs/uploads/").status == 202
        });
        client.repository("app").push(&format!("v{n}"), image);
    }
    wait_until("a machine answers by itself", DEADLINE, || {
        clients[0].get("/v2/app/tags/list").expect_status(200);
        let log = machines.process(0).log();
        let mut lines = log.lines().filter(|it| it.contains("\"GET /v2/app/tags"));
        lines.any(|line| !line.contains("upstream="))
    });

    for n in 1..5 {
        machines.process(n).kill();
    }
    machines.stop(0);
    machines.run([0]);
    assert_eq!(
        machines.client(0).post("/v2/app/blobs/uploads/").status,
        503
    );
    for client in [machines.client(0), machines.client(5)] {
        for (n, image) in images.iter().enumerate() {
            let repository = client.repository("app");
            repository.manifest(&format!("v{n}")).expect_status(200);
            repository.blob(&image.blobs()[0].digest).expect_status(200);
        }
    }
}

/// The certificate is for clients only: machines need neither trust it, nor have a client's certificate, nor be trusted proxies.
#[test]
fn a_machine_with_tls_relays_once_and_keeps_the_address_of_the_client() {
    let home = scratch();
    certificate(home.path());
    let [chain, key] =
        ["certificate.pem", "key.pem"].map(|it| home.path().join(it).display().to_string());
    let tls = format!("{{certificate: {chain}, key: {key}, clientcas: [{chain}]}}");
    let [file, users] = ["out-of-service", "htpasswd"].map(|it| home.path().join(it));
    Run::new("htpasswd")
        .arg("-cbB")
        .arg(&users)
        .args(["ann", "secret"])
        .ok();
    let auth = format!("{{htpasswd: {{realm: a, path: {}}}}}", users.display());
    let mut machines = Machines::new(
        3,
        &format!("http: {{tls: {tls}}}\nauth: {auth}\nproxies: {{trusted: []}}\n"),
    );
    let check = format!("[{{file: {}, interval: 100ms}}]", file.display());
    machines.variables[0].push(("REGISTRY_HEALTH_FILE".to_owned(), check));
    machines.run(0..3);
    std::fs::write(file, "").expect("a file");
    let uploads = format!("https://{}/v2/app/blobs/uploads/", machines.addr(0));
    let login = ["--cacert", &chain, "--cert", &chain, "--key", &key];
    let request = [
        "--interface",
        "127.0.0.7",
        "-H",
        "X-Forwarded-For: 192.0.2.1",
        "-X",
        "POST",
    ];
    wait_until("the unready machine relays", DEADLINE, || {
        let stranger = curl(&[&login[..], &request, &[&uploads]].concat()).answer;
        assert_eq!(stranger.status, 401);
        let answer = curl(&[&login[..], &request, &["-u", "ann:secret", &uploads]].concat()).answer;
        assert_eq!(answer.status, 202);
        assert!(
            answer.location().starts_with(&uploads),
            "{}",
            answer.location()
        );
        let log = machines.process(0).log();
        log.lines()
            .any(|it| it.contains(" 202 ") && it.contains(" tries=1 "))
    });
    wait_until("another machine logs the client", DEADLINE, || {
        let logs = [1, 2].map(|n| machines.process(n).log()).concat();
        assert!(
            !logs.contains("upstream=") && !logs.contains("192.0.2.1"),
            "{logs}"
        );
        logs.lines()
            .any(|line| line.starts_with("127.0.0.7 ") && line.contains("POST"))
    });
}

#[test]
fn a_machine_names_the_remedy_if_it_cannot_tell_its_entry_or_would_share_its_log() {
    let home = scratch();
    let file = home.path().join("config.yml");
    let root = home.path().display();
    for (machines, more, expected) in [
        ("[192.0.2.1:7000]", "", "REGISTRY_CLUSTER_SELF"),
        (
            "[127.0.0.1:1, localhost:2]",
            "",
            "(127.0.0.1:1, localhost:2)",
        ),
        (
            "[localhost:1]",
            "metadata: {dir: images/log}",
            "metadata.dir:",
        ),
        ("[localhost:5000]", "", "http.addr"),
    ] {
        let text = format!(
            "storage: {{filesystem: {{rootdirectory: {root}/images}}}}\n\
             cluster: {{machines: {machines}, secret: {SECRET}}}\n{more}"
        );
        std::fs::write(&file, text).expect("a configuration");
        let serve = registry::command().arg("serve").arg(&file).dir(home.path());
        let refused = serve.fails().printed();
        assert!(refused.contains(expected), "{refused}");
    }
}
