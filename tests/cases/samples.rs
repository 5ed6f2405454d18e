//! The shipped sample configurations are valid.

mod strangers;

use roadstead_tests::registry;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/samples/config.yml");

#[test]
fn the_commented_sample_is_valid() {
    let checked = registry::command().args(["check", SAMPLE]).ok();
    assert!(
        checked.text().contains(
            "the configuration is valid: a registry on localhost:5000, storing in /var/lib/registry"
        ),
        "{}",
        checked.text()
    );
}

/// As shipped, and with all commented settings enabled. A member needs no storage.
#[test]
fn all_samples_are_valid() {
    let scratch = roadstead_tests::scratch();
    for (name, expected) in [
        ("s3.yml", "bucket images, under /registry"),
        ("gateway.yml", "a gateway on :443"),
        ("letsencrypt.yml", "a registry on :443"),
        ("mirror.yml", "a registry on localhost:5000"),
        ("cluster-member.yml", "member 1"),
        ("cluster-node.yml", "storing in /var/lib/registry"),
        ("cluster-node-s3.yml", "in the bucket"),
        ("cluster-gateway.yml", "a gateway on :5080"),
    ] {
        let samples = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/samples");
        let text = std::fs::read_to_string(format!("{samples}/{name}")).expect("the sample");
        let file = scratch.path().join(name);
        for yaml in [text.replace("#- ", ""), text] {
            std::fs::write(&file, &yaml).expect("a configuration");
            let mut check = registry::command().arg("check").arg(&file);
            if yaml.contains("\ncluster:") {
                // No sample has a secret with which a process starts.
                let refused = registry::command()
                    .arg("check")
                    .arg(&file)
                    .fails()
                    .printed();
                assert!(
                    refused.contains("secret") && !refused.contains("would start"),
                    "{refused}"
                );

                check = check.env("REGISTRY_CLUSTER_SECRET", roadstead_tests::machines::SECRET);
            }
            let checked = check.ok().text();
            assert!(checked.contains("the configuration is valid"), "{checked}");
            assert!(checked.contains(expected), "{checked}");
            assert!(!checked.contains("warning"), "{checked}");
            assert!(!checked.contains("change-me"), "{checked}");
        }
    }
}

#[test]
fn warnings_are_reported_together_with_mistakes() {
    let scratch = roadstead_tests::scratch();
    let file = scratch.path().join("config.yml");
    let yaml = "version: 0.1\nstorage: inmemory\nhttp:\n  adr: :1\ntags: {maxtags: -1}\n";
    std::fs::write(&file, yaml).expect("a configuration");
    for command in ["check", "serve"] {
        let refused = registry::command().arg(command).arg(&file).fails();
        let output = refused.printed();
        assert!(output.contains("tags.maxtags (line 5)"), "{output}");
        assert!(output.contains("mean addr?"), "{output}");
    }
}

#[test]
fn a_misspelt_variable_is_reported_with_the_right_spelling() {
    let refused = registry::command()
        .arg("check")
        .env("REGISTRY_AUTH", "htpasswd")
        .env("REGISTRY_AUTH_HTPASSWORD_REALM", "Registry Realm")
        .env("REGISTRY_AUTH_HTPASSWD_PATH", "/auth/htpasswd")
        .fails();
    let expected = "did you mean REGISTRY_AUTH_HTPASSWD_REALM?";
    assert!(
        refused.printed().contains(expected),
        "{}",
        refused.printed()
    );
}

#[test]
fn a_registry_needs_a_storage() {
    let scratch = roadstead_tests::scratch();
    let file = scratch.path().join("config.yml");
    let yaml =
        "version: 0.1\ncluster: {secret: hunter2hunter2hunter2, metadata: ['localhost:1']}\n";
    std::fs::write(&file, yaml).expect("a configuration");
    registry::command().arg("check").arg(&file).ok();
    for command in ["serve", "registry", "garbage-collect"] {
        let refused = registry::command()
            .arg(command)
            .arg(&file)
            .fails()
            .printed();
        assert!(refused.contains("storage is missing"), "{refused}");
    }
    let alone = registry::command()
        .args(["cluster", "status", "--config"])
        .arg(&file);
    let reported = alone.fails();
    assert!(
        reported.text().contains("NO MEMBER ANSWERS"),
        "{}",
        reported.printed()
    );
}
