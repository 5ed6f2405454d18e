//! `helm upgrade` of a running cluster: changes that a rolling update cannot complete.

use roadstead_tests::{KubernetesApi, Run};

use super::objects::{Objects, container, deployed, each, template};

const CLUSTER: [&str; 4] = [
    "--set=cluster.enabled=true,secrets.clusterSecretRef=cluster",
    "--set=persistence.accessMode=ReadWriteMany",
    "--set=secrets.haSharedSecret=first",
    "--set=extraEnvVars[0].name=REGISTRY_LOG_LEVEL,extraEnvVars[0].value=info",
];
const BUCKET: &str = "storage=s3,s3.bucket=images,s3.region=eu-central-1";

/// Kubernetes with the cluster installed.
fn installed(settings: &str) -> KubernetesApi {
    let settings = format!("--set={settings}");
    KubernetesApi::start(&Objects::of_chart(&[&CLUSTER[..], &[&settings]].concat()).0)
}

fn upgrade(kubernetes: &KubernetesApi, settings: &str) -> Run {
    template(&deployed("helm"), &CLUSTER)
        .args(["--dry-run=server", "--show-only=templates/registry.yaml"])
        .arg(format!("--set={settings}"))
        .env("KUBECONFIG", kubernetes.kubeconfig())
}

fn stops_all_nodes(kubernetes: &KubernetesApi, settings: &str) -> bool {
    let rendered = upgrade(kubernetes, settings).ok().text();
    let is_recreated = rendered.contains("strategy: {type: Recreate}");
    assert_ne!(is_recreated, rendered.contains("type: RollingUpdate"));
    is_recreated
}

#[test]
fn another_login_or_http_secret_replaces_all_nodes_at_once() {
    let open = installed("replicaCount=2");
    for settings in [
        "secrets.htpasswdSecretRef=users",
        "configData.auth.token.realm=https://login.example",
        "extraEnvVars[0].name=REGISTRY_AUTH_HTPASSWD_PATH",
        "extraEnvFrom[0].secretRef.name=settings",
        "secrets.haSharedSecret=second",
        "secrets.haSharedSecretRef=other",
        "configData.http.secret=second",
        "cluster.recreateNodes=true",
    ] {
        assert!(stops_all_nodes(&open, settings), "{settings}");
    }
    for settings in ["image.tag=next", "extraEnvVars[0].value=debug"] {
        assert!(!stops_all_nodes(&open, settings), "{settings}");
    }
    let guarded = installed(&format!("{BUCKET},secrets.htpasswdSecretRef=users"));
    assert!(stops_all_nodes(&guarded, BUCKET), "the users are removed");
    let same = format!("{BUCKET},secrets.htpasswdSecretRef=more,secrets.s3.secretRef=keys");
    assert!(!stops_all_nodes(&guarded, &same), "other users and keys");
}

#[test]
fn another_storage_or_cluster_secret_is_refused_with_the_steps() {
    let (volume, bucket) = (installed("replicaCount=2"), installed(BUCKET));
    let nodes = "delete --cascade=foreground deployment/registry-roadstead-nodes";
    for (kubernetes, settings) in [
        (&volume, BUCKET),
        (&volume, "persistence.existingClaim=copy"),
        (&volume, "persistence.subPath=copy"),
        (&bucket, &format!("{BUCKET},s3.bucket=other")),
        (&bucket, &format!("{BUCKET},s3.rootdirectory=/copy")),
    ] {
        let output = upgrade(kubernetes, settings).fails().stderr;
        let is_explained = output.contains("the storage changes") && output.contains(nodes);
        assert!(is_explained, "{settings}: {output}");
    }
    let other_secret = "secrets.clusterSecretRef=other";
    let output = upgrade(&volume, other_secret).fails().stderr;
    let members = "statefulset/registry-roadstead-metadata";
    assert!(
        output.contains(nodes) && output.contains(members),
        "{output}"
    );
    assert!(
        output.contains("secrets.previousClusterSecretRef"),
        "{output}"
    );
    // The steps have deleted the nodes.
    assert!(!stops_all_nodes(&KubernetesApi::start(&[]), BUCKET));
}

#[test]
fn the_cluster_secret_changes_in_two_rolling_upgrades() {
    const BOTH: &str = "secrets.clusterSecretRef=new,secrets.previousClusterSecretRef=cluster";
    let (before, between) = (installed("replicaCount=2"), installed(BOTH));
    assert!(!stops_all_nodes(&before, BOTH));
    for settings in [
        "secrets.clusterSecretRef=new",
        "secrets.clusterSecretRef=cluster",
    ] {
        assert!(!stops_all_nodes(&between, settings), "{settings}");
    }
    let both = format!("--set={BOTH}");
    for workload in Objects::of_chart(&[&CLUSTER[..], &[&both]].concat()).workloads() {
        let mut variables = each(&container(workload)["env"]);
        let previous = variables.find(|it| it["name"] == "REGISTRY_CLUSTER_PREVIOUSSECRET");
        let from = &previous.expect("the variable")["valueFrom"]["secretKeyRef"];
        assert_eq!(from["name"], "cluster");
    }
    for (settings, words) in [
        ("secrets.previousClusterSecretRef=cluster", "is the same as"),
        (
            "secrets.clusterSecretRef=a,secrets.previousClusterSecretRef=b",
            "cannot connect",
        ),
    ] {
        let output = upgrade(&before, settings).fails().stderr;
        assert!(output.contains(words), "{output}");
    }
}
