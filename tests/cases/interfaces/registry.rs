//! The commands of a single registry: running, stopped, and through `--server`.

use roadstead_tests::{Image, MockUpstream, Options, Registry, free_port};

use super::shell::{Shell, compare_with_releases};

/// Garbage goes within seconds, and retention keeps only `latest`.
const SETTINGS: &str = "gc: {grace: 0s, window: 1s}
history: {undo: 1h}
retention: {interval: 0, rules: [{repositories: [team/**], tags: [latest], keep: {always: true}}, {repositories: [team/**], tags: ['*'], keep: {pushedwithin: 1ms}}]}
quotas: [{prefix: team, limit: 1GB}]
access:
  rules:
    - {anonymous: true, repositories: ['**'], actions: [pull, push, delete]}
    - {users: [ann], repositories: ['**'], actions: ['*']}
";

/// A registry with the user `ann`, an overwritten tag, a signature, an image without a tag, and an unused blob.
fn filled_registry(shell: &mut Shell) -> Registry {
    shell.run_as_written("htpasswd -cb users ann secret");
    let users = shell.directory().join("users");
    let auth = format!(
        "auth: {{htpasswd: {{realm: a, path: {}}}}}",
        users.display()
    );
    let registry = Registry::roadstead(Options::default().yaml(SETTINGS).yaml(&auth));
    shell.use_config(&registry.config());

    let [overwritten, latest, old, untagged, unused] =
        [1, 2, 3, 4, 5].map(|seed| Image::new(seed).build());
    let signature = Image::new(6).subject(latest.root()).build();
    let app = registry.repository("team/app");
    app.push("latest", &overwritten);
    app.push("latest", &latest);
    app.push("old", &old);
    app.push(signature.root().digest.as_str(), &signature);
    shell.set("DIGEST", latest.root().digest.as_str());

    let other = registry.repository("other");
    other.push("v1", &old);
    other.push(untagged.root().digest.as_str(), &untagged);
    other
        .push_blob(&unused.config().bytes, &unused.config().digest)
        .expect_status(201);

    shell.wait_for("history team/app", |history| {
        history["changes"][2].is_object()
    });
    registry
}

/// These work wherever they run. Each finds something to report or to change.
const EVERYWHERE: [&str; 29] = [
    "usage",
    "usage --wide",
    "usage --untagged",
    "history team/app",
    "history team/app:latest -n 1",
    "verify",
    "verify --content",
    "retention preview",
    "retention run",
    "retention restore",
    "retention restore team/app:old",
    "retention restore team/app:unknown",
    "retention mark team/app:old",
    "retention mark team/app:unknown",
    "restore team/app --since 1h --dry-run",
    "restore team/** --since 1h --dry-run",
    "restore team/app:latest",
    "restore team/app:unknown",
    "history forget team/app@$DIGEST",
    "garbage-collect --dry-run",
    "garbage-collect --delete-untagged",
    "token create ci --repositories team/** --actions pull,push --expires 90d",
    "token create laptop --owner ann --expires never",
    "token renew ci --expires 90d",
    "token revoke laptop",
    "token revoke unknown",
    "token list",
    "token reviewed",
    "token logout ann",
];

const WITH_THE_STORAGE: [&str; 8] = [
    "export layout",
    "export app.tar --repositories team/app",
    "export none --repositories unknown",
    "import layout --prefix copy --dry-run",
    "import app.tar --prefix copy",
    "import unknown",
    "tag-referrers --dry-run",
    "tag-referrers",
];

#[test]
fn commands_for_a_running_registry_keep_their_results() {
    compare_with_releases("running", |shell| {
        shell.situation("running");
        let registry = filled_registry(shell);
        for line in WITH_THE_STORAGE.into_iter().chain(EVERYWHERE) {
            shell.run(line);
        }
        shell.observe("status");
        shell.run("garbage-collect --now");
        shell.run("garbage-collect --no-wait");
        shell.run("garbage-collect --cancel");

        shell.set("URL", format!("{}/readyz", registry.url()));
        shell.run_without_config("probe $URL");
    });
}

#[test]
fn commands_for_a_stopped_registry_keep_their_results() {
    compare_with_releases("stopped", |shell| {
        shell.situation("stopped");
        let mut registry = filled_registry(shell);
        registry.stop();
        for line in WITH_THE_STORAGE.into_iter().chain(EVERYWHERE) {
            shell.run(line);
        }
        shell.observe("status");
        shell.run("check --connect");

        shell.set("COPY", registry.root().display().to_string());
        shell.run("verify --backup $COPY");

        shell.situation("a blob is lost");
        let image = Image::new(3).build();
        let hex = image.config().digest.hex();
        let (directory, _) = hex.split_at(2);
        let blob = format!("docker/registry/v2/blobs/sha256/{directory}/{hex}/data");
        std::fs::remove_file(registry.root().join(blob)).unwrap();
        shell.run("verify");
        shell.run("verify --repair");
    });
}

#[test]
fn remote_commands_keep_their_results() {
    compare_with_releases("remote", |shell| {
        shell.situation("administrator");
        let registry = filled_registry(shell);
        let login = serde_json::json!({"auths": {registry.addr().to_string(): {"auth": "YW5uOnNlY3JldA=="}}});
        shell.write("config.json", &login.to_string());
        shell.set("DOCKER_CONFIG", ".");
        shell.set("URL", registry.url());
        for line in EVERYWHERE.into_iter().chain(["status"]) {
            shell.run_without_config(&format!("--server $URL {line}"));
        }

        shell.situation("wrong login");
        shell.set("ROADSTEAD_TOKEN", "wrong");
        shell.run_without_config("--server $URL status");
        shell.run_without_config("--server $URL usage");
    });
}

#[test]
fn commands_for_mirrors_keep_their_results() {
    compare_with_releases("mirror", |shell| {
        let hub = MockUpstream::start();
        hub.push("alpine", "3", &Image::new(1).build());
        let mirrors = format!(
            "mirrors: {{hub: {{remoteurl: '{}', maxsize: 1GB}}}}",
            hub.url()
        );
        let registry = Registry::roadstead(Options::default().yaml(&mirrors));
        shell.use_config(&registry.config());

        shell.situation("running");
        shell.run("mirror prefetch hub/alpine:3");
        shell.run("mirror prefetch hub/alpine:unknown");
        shell.run("mirror refresh hub/alpine:3");
        shell.run("mirror pin hub/alpine:3");
        shell.run("mirror list");
        shell.observe("mirror status");
        shell.run("mirror unpin hub/alpine:3");
        shell.run("mirror adopt --all");
        shell.run("mirror evict hub/alpine:3");
    });
}

#[test]
fn commands_without_a_registry_keep_their_results() {
    compare_with_releases("files", |shell| {
        let plain = "version: 0.1\nstorage: {filesystem: {rootdirectory: images}}\n";
        let machines = "machines: [a.example:7000, b.example:7000, c.example:7000]";
        let secret = "secret: 3q2Zr8mVxT1uKc7HbN0wYfLd5sPaGe9J";
        for (situation, more) in [
            ("plain file", String::new()),
            ("unknown key", "colour: blue".to_owned()),
            ("wrong value", "gc: {grace: soon}".to_owned()),
            ("doubtful setting", "gc: {grase: 1h}".to_owned()),
            ("cluster", format!("cluster: {{{machines}, {secret}}}")),
            (
                "cluster without a secret",
                format!("cluster: {{{machines}}}"),
            ),
        ] {
            shell.situation(situation);
            shell.write("config.yml", &format!("{plain}{more}\n"));
            shell.run_without_config("check config.yml");
        }

        shell.situation("missing file");
        for line in [
            "check",
            "status",
            "usage",
            "verify",
            "garbage-collect",
            "cluster status",
            "replication status",
        ] {
            shell.run_without_config(&format!("{line} missing.yml"));
        }
        for server in ["serve", "registry", "metadata", "gateway"] {
            shell.run_as_written(&format!("{server} missing.yml"));
        }

        shell.situation("no server");
        shell.set("URL", format!("http://127.0.0.1:{}", free_port()));
        shell.run_without_config("probe $URL");
        shell.run_without_config("--server $URL status");
        for line in [
            "--version",
            "--no-such-option",
            "token create",
            "completions bash",
            "manual pages",
            "htpasswd -Bbn ann secret",
            "htpasswd -cb users ann secret",
            "htpasswd -vb users ann secret",
            "htpasswd -vb users ann wrong",
            "htpasswd -vb users bob secret",
            "htpasswd -D users ann",
        ] {
            shell.run_as_written(line);
        }
    });
}
