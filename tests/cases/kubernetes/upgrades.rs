//! `helm upgrade` of a running cluster: changes of the settings that all nodes share.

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
fn users_are_added_pod_by_pod_and_removed_only_with_the_steps() {
    let open = installed("replicaCount=2");
    for settings in [
        "secrets.htpasswdSecretRef=users",
        "configData.auth.token.realm=https://login.example",
        "extraEnvVars[0].name=REGISTRY_AUTH_HTPASSWD_PATH",
        "image.tag=next",
        "extraEnvVars[0].value=debug",
    ] {
        assert!(!stops_all_nodes(&open, settings), "{settings}");
    }
    assert!(stops_all_nodes(&open, "extraEnvFrom[0].secretRef.name=a"));
    let guarded = installed(&format!("{BUCKET},secrets.htpasswdSecretRef=users"));
    let output = upgrade(&guarded, BUCKET).fails().stderr;
    let allow = "exec registry-roadstead-metadata-1 -- roadstead cluster allow-auth none";
    assert!(output.contains(allow), "{output}");
    for settings in [
        "cluster.recreateNodes=true",
        "configData.auth.token.realm=https://login.example",
    ] {
        assert!(stops_all_nodes(&guarded, &format!("{BUCKET},{settings}")));
    }
    let same = format!("{BUCKET},secrets.htpasswdSecretRef=more,secrets.s3.secretRef=keys");
    assert!(!stops_all_nodes(&guarded, &same), "other users and keys");
}

#[test]
fn another_http_secret_needs_the_previous_one() {
    const FIRST_PASS: &str = "secrets.haSharedSecret=second,secrets.previousHaSharedSecret=first";
    let (first, both) = (installed("replicaCount=2"), installed(FIRST_PASS));
    let generated = installed("secrets.haSharedSecret=");
    let referred = installed("secrets.haSharedSecretRef=a");
    for (kubernetes, settings) in [
        (&first, "secrets.haSharedSecret=second"),
        (&first, "secrets.haSharedSecretRef=other"),
        (&first, "secrets.haSharedSecret="),
        (
            &first,
            "secrets.haSharedSecret=second,secrets.previousHaSharedSecret=wrong",
        ),
        (
            &generated,
            "secrets.haSharedSecret=,configData.http.secret=second",
        ),
    ] {
        let output = upgrade(kubernetes, settings).fails().stderr;
        let is_explained = output.contains("secrets.previousHaSharedSecret");
        assert!(
            is_explained && !output.contains("second"),
            "{settings}: {output}"
        );
    }
    for (kubernetes, settings) in [
        (&first, FIRST_PASS),
        (&both, "secrets.haSharedSecret=second"),
        (
            &first,
            "secrets.haSharedSecret=,secrets.previousHaSharedSecret=first",
        ),
        (&generated, "secrets.previousHaSharedSecret=generated"),
        (
            &referred,
            "secrets.haSharedSecretRef=b,secrets.previousHaSharedSecretRef=a",
        ),
    ] {
        assert!(!stops_all_nodes(kubernetes, settings), "{settings}");
    }
    let rendered = upgrade(&first, FIRST_PASS).ok().text();
    assert!(
        rendered.contains("REGISTRY_HTTP_PREVIOUSSECRET"),
        "{rendered}"
    );
    let at_once = "secrets.haSharedSecret=second,cluster.recreateNodes=true";
    assert!(stops_all_nodes(&first, at_once));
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
