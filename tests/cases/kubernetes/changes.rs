//! Changes that Kubernetes would refuse halfway, or that would cost images or the quorum, with Helm 3 and Helm 4.

use std::time::Duration;

use roadstead_tests::wait_for_work;
use serde_json::{Value, json};

use super::objects::{beside, deployed, each, name};
use super::release::{Cluster, Release};

const BUCKET: &str = "storage=s3,s3.bucket=images,s3.region=eu-central-1";
const CLUSTER: &str = "cluster.enabled=true,secrets.clusterSecretRef=cluster";
const MEMBERS: &str = "statefulset/registry-roadstead-metadata";

#[test]
fn with_helm_3_a_change_takes_effect_or_is_refused_with_the_steps() {
    changes("helm3");
}

#[test]
fn with_helm_4_a_change_takes_effect_or_is_refused_with_the_steps() {
    changes("helm");
}

fn changes(helm: &str) {
    let cluster = Cluster::start(helm);
    a_volume_keeps_its_mode_and_class_and_only_grows(&cluster);
    members_leave_before_their_pods(&cluster);
    a_rollback_waits_for_the_check(&cluster);
    a_single_registry_follows_its_values(&cluster);
    the_release_of_twuni_is_taken_over_with_its_images(&cluster);
}

fn claim(name: &str, mode: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name},
        "spec": {"accessModes": [mode], "resources": {"requests": {"storage": "2Gi"}}},
    })
}

fn names(release: &Release<'_>, kinds: &str) -> Vec<String> {
    let listed = release.get(kinds);
    let objects = each(&listed["items"]);
    objects.map(|object| name(object).to_owned()).collect()
}

fn a_volume_keeps_its_mode_and_class_and_only_grows(cluster: &Cluster) {
    let release = cluster.install("persistence.storageClass=disks", "");
    release.create(&json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "disks"},
        "provisioner": "example.com/disks",
    }));
    release
        .kubectl("patch pvc/registry-roadstead --subresource=status --type=merge --patch")
        .arg(r#"{"status": {"phase": "Bound", "capacity": {"storage": "10Gi"}}}"#)
        .ok();
    let shared = format!("{CLUSTER},persistence.accessMode=ReadWriteMany");
    let message = release.refuses(&shared, "persistence.existingClaim");
    assert!(message.contains("accessMode=ReadWriteOnce"), "{message}");
    let smaller = format!("{BUCKET},persistence.size=1Gi,persistence.storageClass=");
    let message = release.refuses(&smaller, "Keep persistence.size=10Gi");
    assert!(message.contains("storageClass=disks"), "{message}");
    release.refuses("persistence.size=1Ti", "allowVolumeExpansion");
    release
        .kubectl(r#"patch storageclass/disks --patch {"allowVolumeExpansion":true}"#)
        .ok();
    wait_for_work("the claim may grow", Duration::from_secs(30), || {
        let grown = release.upgrade("persistence.size=1Ti");
        grown.output().status.success()
    });

    release.create(&claim("shared", "ReadWriteMany"));
    let moved = format!("{CLUSTER},persistence.existingClaim=shared");
    release.upgrade(&moved).ok();
    assert_eq!(names(&release, "pvc"), ["registry-roadstead", "shared"]);
    assert_eq!(
        names(&release, "deployments"),
        ["registry-roadstead-gateways", "registry-roadstead-nodes"]
    );
}

fn members_leave_before_their_pods(cluster: &Cluster) {
    let release = cluster.install(&format!("{CLUSTER},{BUCKET}"), "");
    let volume = |id: u32| format!("log-registry-roadstead-metadata-{id}");
    for id in 1..=3 {
        release.create(&claim(&volume(id), "ReadWriteOnce"));
    }
    release.refuses(
        "fullnameOverride=other",
        "Keep fullnameOverride=registry-roadstead",
    );
    let one = "cluster.members.replicas=1";
    let steps = release.refuses(one, "roadstead cluster remove 3");
    assert!(steps.contains("cluster remove 2"), "{steps}");
    release.follow(&steps);
    release.upgrade(one).ok();
    assert_eq!(release.get(MEMBERS)["spec"]["replicas"], 1);
    assert_eq!(names(&release, "pvc"), [volume(1)]);

    let notes = release.upgrade("").ok().text();
    let add = "cluster add 3 registry-roadstead-metadata-3.registry-roadstead-metadata:7000";
    assert!(notes.contains(add) && !notes.contains("add 1"), "{notes}");
    let larger = "cluster.members.persistence.size=5Gi";
    release.follow(&release.refuses(larger, "Keep size=2Gi"));
    release.upgrade(larger).ok();

    release.create(&claim(&volume(3), "ReadWriteOnce"));
    release.helm("uninstall registry").ok();
    release.refuses(one, "Install with cluster.members.replicas=3");
}

/// No pod runs here, so the Job never ends. `pods` runs its script against a cluster.
fn a_rollback_waits_for_the_check(cluster: &Cluster) {
    let release = cluster.install(&format!("{CLUSTER},{BUCKET}"), "cluster.members.replicas=1");
    release.upgrade("").ok();
    release.helm("rollback registry 1 --timeout=1s").fails();
    assert_eq!(release.get(MEMBERS)["spec"]["replicas"], 3);
    let jobs = release.get("jobs");
    let check = &jobs["items"][0]["spec"]["template"]["spec"]["containers"][0];
    let members = json!({"name": "NEW_MEMBERS", "value": "1"});
    assert!(each(&check["env"]).any(|it| *it == members), "{jobs}");

    let record = "delete secret -l owner=helm,name=registry,status=pending-rollback";
    let script = std::fs::read_to_string(deployed("helm/check.sh")).expect("the script");
    assert!(script.replace("$NEW_RELEASE", "registry").contains(record));
    release.kubectl(record).ok();
    release.upgrade("").ok();
}

fn a_single_registry_follows_its_values(cluster: &Cluster) {
    let common = format!("{BUCKET},secrets.haSharedSecret=signing,diskCache.enabled=true");
    let keys = "secrets.s3.accessKey=a,secrets.s3.secretKey=b";
    let release = cluster.install(&common, &format!("{keys},service.type=LoadBalancer"));
    release.refuses("diskCache.size=1Gi", "Keep diskCache.size=50Gi");
    release.refuses(
        "service.type=LoadBalancer,service.loadBalancerClass=example.com/internal",
        "delete service registry-roadstead",
    );
    let headless = "service.clusterIP=None";
    release.follow(&release.refuses(headless, "service.clusterIP"));
    release.upgrade(headless).ok();
    let secret = release.get("secret/registry-roadstead");
    assert_eq!(secret["data"]["s3SecretKey"], "");
    release.upgrade(headless).ok();
    let secret = release.get("secret/registry-roadstead");
    assert_eq!(secret["data"], json!({"haSharedSecret": "c2lnbmluZw=="}));
}

fn the_release_of_twuni_is_taken_over_with_its_images(cluster: &Cluster) {
    let release = cluster.release("serviceAccount.create=true,serviceAccount.name=images");
    release
        .helm("install registry")
        .arg(beside("predecessor"))
        .ok();
    let existing = "persistence.existingClaim=registry-docker-registry";
    release.follow(&release.refuses("", existing));
    release.upgrade(existing).ok();
    assert_eq!(
        names(&release, "deployments,cronjobs,pdb,pvc,serviceaccounts"),
        ["registry-roadstead", "registry-docker-registry", "images"]
    );
}
