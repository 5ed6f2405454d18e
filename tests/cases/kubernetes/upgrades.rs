//! `helm upgrade` of a running cluster: changes of the settings that all nodes share.

use super::objects::{container, each};
use super::release::{Cluster, Release};

const CLUSTER: &str = "cluster.enabled=true,secrets.clusterSecretRef=cluster,persistence.accessMode=ReadWriteMany,\
    secrets.haSharedSecret=first,extraEnvVars[0].name=REGISTRY_LOG_LEVEL,extraEnvVars[0].value=info";
const BUCKET: &str = "storage=s3,s3.bucket=images,s3.region=eu-central-1";

#[test]
fn a_shared_setting_changes_or_is_refused_with_the_steps() {
    let cluster = Cluster::start("helm");
    let first = cluster.install(CLUSTER, "");
    users_are_added_pod_by_pod_and_removed_only_with_the_steps(&cluster, &first);
    another_http_secret_needs_the_previous_one(&cluster, &first);
    another_storage_or_cluster_secret_is_refused_with_the_steps(&cluster, &first);
    the_cluster_secret_changes_in_two_rolling_upgrades(&cluster, &first);
}

/// Whether an upgrade would stop all nodes. The release stays as it is.
#[track_caller]
fn stops_all_nodes(release: &Release<'_>, settings: &str) -> bool {
    let rendered = release.upgrade(settings).arg("--dry-run=server");
    rendered.ok().text().contains("strategy: {type: Recreate}")
}

fn users_are_added_pod_by_pod_and_removed_only_with_the_steps(
    cluster: &Cluster,
    first: &Release<'_>,
) {
    for settings in [
        "secrets.htpasswdSecretRef=users",
        "configData.auth.token.realm=https://login.example",
        "extraEnvVars[0].name=REGISTRY_AUTH_HTPASSWD_PATH",
        "image.tag=next",
        "extraEnvVars[0].value=debug",
    ] {
        assert!(!stops_all_nodes(first, settings), "{settings}");
    }
    assert!(stops_all_nodes(first, "extraEnvFrom[0].secretRef.name=a"));
    let guarded = cluster.install(
        CLUSTER,
        &format!("{BUCKET},secrets.htpasswdSecretRef=users"),
    );
    let allow = "exec registry-roadstead-metadata-1 -- roadstead cluster allow-auth none";
    guarded.refuses(BUCKET, allow);
    for settings in [
        "cluster.recreateNodes=true",
        "configData.auth.token.realm=https://login.example",
    ] {
        assert!(stops_all_nodes(&guarded, &format!("{BUCKET},{settings}")));
    }
    let same = format!("{BUCKET},secrets.htpasswdSecretRef=more,secrets.s3.secretRef=keys");
    assert!(!stops_all_nodes(&guarded, &same), "other users and keys");
    for (settings, strategy) in [
        ("cluster.recreateNodes=true", "Recreate"),
        ("", "RollingUpdate"),
    ] {
        guarded.upgrade(&format!("{BUCKET},{settings}")).ok();
        let nodes = guarded.get("deployment/registry-roadstead-nodes");
        assert_eq!(nodes["spec"]["strategy"]["type"], strategy);
    }
}

fn another_http_secret_needs_the_previous_one(cluster: &Cluster, first: &Release<'_>) {
    const FIRST_PASS: &str = "secrets.haSharedSecret=second,secrets.previousHaSharedSecret=first";
    let both = cluster.install(CLUSTER, FIRST_PASS);
    let generated = cluster.install(CLUSTER, "secrets.haSharedSecret=");
    let referred = cluster.install(CLUSTER, "secrets.haSharedSecretRef=a");
    for (release, settings) in [
        (first, "secrets.haSharedSecret=second"),
        (first, "secrets.haSharedSecretRef=other"),
        (first, "secrets.haSharedSecret="),
        (
            first,
            "secrets.haSharedSecret=second,secrets.previousHaSharedSecret=wrong",
        ),
        (
            &generated,
            "secrets.haSharedSecret=,configData.http.secret=second",
        ),
    ] {
        let message = release.refuses(settings, "secrets.previousHaSharedSecret");
        assert!(!message.contains("second"), "{settings}: {message}");
    }
    for (release, settings) in [
        (first, FIRST_PASS),
        (&both, "secrets.haSharedSecret=second"),
        (
            first,
            "secrets.haSharedSecret=,secrets.previousHaSharedSecret=first",
        ),
        (&generated, "secrets.previousHaSharedSecret=generated"),
        (
            &referred,
            "secrets.haSharedSecretRef=b,secrets.previousHaSharedSecretRef=a",
        ),
    ] {
        assert!(!stops_all_nodes(release, settings), "{settings}");
    }
    let nodes = both.get("deployment/registry-roadstead-nodes");
    assert!(each(&container(&nodes)["env"]).any(|it| it["name"] == "REGISTRY_HTTP_PREVIOUSSECRET"));
    let at_once = "secrets.haSharedSecret=second,cluster.recreateNodes=true";
    assert!(stops_all_nodes(first, at_once));
}

fn another_storage_or_cluster_secret_is_refused_with_the_steps(
    cluster: &Cluster,
    first: &Release<'_>,
) {
    let bucket = cluster.install(CLUSTER, BUCKET);
    for settings in [
        BUCKET,
        "persistence.existingClaim=copy",
        "persistence.subPath=copy",
    ] {
        first.refuses(settings, "the storage changes");
    }
    bucket.refuses(
        &format!("{BUCKET},s3.rootdirectory=/copy"),
        "the storage changes",
    );
    let other_bucket = format!("{BUCKET},s3.bucket=other");
    let other_secret = format!("{other_bucket},secrets.clusterSecretRef=other");
    for (settings, words) in [
        (
            &other_bucket,
            "delete --cascade=foreground deployment/registry-roadstead-nodes",
        ),
        (&other_secret, "statefulset/registry-roadstead-metadata"),
    ] {
        bucket.follow(&bucket.refuses(settings, words));
        bucket.upgrade(settings).ok();
    }
}

fn the_cluster_secret_changes_in_two_rolling_upgrades(cluster: &Cluster, first: &Release<'_>) {
    const BOTH: &str = "secrets.clusterSecretRef=new,secrets.previousClusterSecretRef=cluster";
    let between = cluster.install(CLUSTER, BOTH);
    assert!(!stops_all_nodes(first, BOTH));
    for settings in [
        "secrets.clusterSecretRef=new",
        "secrets.clusterSecretRef=cluster",
    ] {
        assert!(!stops_all_nodes(&between, settings), "{settings}");
    }
    let workloads = between.get("deployments,statefulsets");
    assert_eq!(each(&workloads["items"]).count(), 3);
    for workload in each(&workloads["items"]) {
        let mut variables = each(&container(workload)["env"]);
        let previous = variables.find(|it| it["name"] == "REGISTRY_CLUSTER_PREVIOUSSECRET");
        let from = &previous.expect("the variable")["valueFrom"]["secretKeyRef"];
        assert_eq!(from["name"], "cluster");
    }
    for (settings, words) in [
        ("secrets.previousClusterSecretRef=cluster", "same as"),
        (
            "secrets.clusterSecretRef=a,secrets.previousClusterSecretRef=b",
            "cannot connect",
        ),
    ] {
        first.refuses(settings, words);
    }
}
