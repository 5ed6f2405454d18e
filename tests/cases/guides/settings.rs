//! Each block of YAML in the manual passes `roadstead check` without a warning, or belongs to another program.

use roadstead_tests::{Output, registry, scratch};

use super::blocks::{blocks_of, manual};

/// The beginnings of blocks that are not Roadstead's configuration.
const FOREIGN: [&str; 7] = [
    "apiVersion:",       // Kubernetes
    "services:",         // Compose
    "image:",            // values of the chart
    "rule_files:",       // Prometheus
    "- alert:",          // Prometheus
    "entryPoints:",      // Traefik
    "http:\n  routers:", // Traefik
];

/// The beginnings of blocks that lie within a section, and the lines before them.
const NESTED: [(&str, &str); 2] = [
    (
        "issuer:",
        "access: {rules: [{repositories: [a], users: ['*'], actions: [pull]}]}
ui:
  oidc:
      clientid: registry
      clientsecret: secret",
    ),
    (
        "jwks:",
        "access:
  identities:
    - issuer: https://kubernetes.default.svc.cluster.local
      audience: registry.example.com
      claims: {kubernetes.io.namespace: builds}
      repositories: [a]
      actions: [pull]",
    ),
];

/// Variables supply what a page takes for granted: a storage, users behind HTTPS, and a cluster's secret.
fn check(block: &str) -> Output {
    let mut yaml = block.to_owned();
    if let Some((_, before)) = NESTED.iter().find(|(first, _)| block.starts_with(first)) {
        yaml = format!("{before}\n{}", indented(block));
    }
    let is_complete = yaml.starts_with("version:");
    let has = |key: &str| format!("\n{yaml}").contains(&format!("\n{key}:"));
    let mut check = registry::command();
    let drivers = ["filesystem:", "s3:", "azure:", "gcs:", "inmemory"];
    if !is_complete && !has("gateway") && !drivers.iter().any(|name| yaml.contains(name)) {
        check = check.env("REGISTRY_STORAGE_S3", "{bucket: images, region: eu-west-1}");
    }
    if !is_complete && !has("auth") {
        check = check.env("REGISTRY_AUTH_HTPASSWD", "{realm: Registry, path: users}");
    }
    if !is_complete {
        check = check.env("REGISTRY_HTTP_HOST", "https://registry.example.com");
    }
    if has("cluster") {
        check = check.env("REGISTRY_CLUSTER_SECRET", roadstead_tests::machines::SECRET);
    }
    let home = scratch();
    let file = home.path().join("config.yml");
    let version = if is_complete { "" } else { "version: 0.1\n" };
    std::fs::write(&file, format!("{version}{yaml}")).expect("a configuration");
    check.arg("check").arg(file).output()
}

fn indented(block: &str) -> String {
    let lines = block.lines().map(|line| format!("      {line}"));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn the_configurations_in_the_manual_are_valid() {
    let (mut checked, mut wrong) = (0, Vec::new());
    for entry in std::fs::read_dir(manual()).expect("the manual") {
        let file = entry.expect("a page").file_name();
        let Some(page) = file.to_str().and_then(|name| name.strip_suffix(".md")) else {
            continue;
        };
        for block in blocks_of(page) {
            let is_foreign = FOREIGN.iter().any(|first| block.text.starts_with(first));
            if block.language != "yaml" || is_foreign {
                continue;
            }
            let output = check(&block.text);
            checked += 1;
            if !output.status.success() || output.printed().contains("warning") {
                wrong.push(format!("{page}.md, {}: {}", block.name, output.printed()));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(checked > 40, "only {checked} blocks were found");
}
