//! `configData` is kept in Secrets, also in a release that had it in `ConfigMaps`.

use serde_json::json;

use super::objects::{Chart, each, pod, text};
use super::release::Cluster;

const CLUSTER: &str = "cluster.enabled=true,secrets.clusterSecretRef=cluster";
const BUCKET: &str = "storage=s3,s3.bucket=images,s3.region=eu-central-1";

#[test]
fn only_secrets_have_the_passwords_of_the_configuration() {
    let chart = Chart::start();
    let passwords = "--set=configData.mirrors.hub.username=ann,configData.mirrors.hub.password=hunter2,\
        configData.log.hooks[0].type=mail,configData.log.hooks[0].options.smtp.password=hunter2";

    for settings in [BUCKET.to_owned(), format!("{BUCKET},{CLUSTER}")] {
        let objects = chart.objects(&[passwords, &format!("--set={settings}")]);
        for object in objects.0.iter().filter(|it| it["kind"] != "Secret") {
            assert!(!object.to_string().contains("hunter2"), "{object}");
        }
        for workload in objects.workloads() {
            assert!(objects.configuration(workload).contains("hunter2"));
        }
    }
}

/// The Job of a chart up to 1.2.0 mounts the `ConfigMap` with the members' name, and checks nothing without it.
#[test]
fn the_checking_job_finds_the_members_in_a_config_map() {
    let objects = Chart::start().objects(&[&format!("--set={BUCKET},{CLUSTER}")]);
    let job = objects.of_kind("Job").next().expect("a Job");
    let volume = each(&pod(job)["volumes"]).find(|volume| volume["name"] == "config");
    let name = text(&volume.expect("a volume")["configMap"]["name"]);
    assert_eq!(name, "registry-roadstead-metadata");

    let config = text(&objects.named("ConfigMap", name)["data"]["config.yml"]);
    assert!(
        config.contains("- registry-roadstead-metadata-1."),
        "{config}"
    );
}

#[test]
fn an_upgrade_is_compared_with_a_configuration_in_a_config_map() {
    let cluster = Cluster::start("helm");
    let release = cluster.install(&format!("{BUCKET},{CLUSTER}"), "");
    release
        .kubectl("delete secret registry-roadstead-nodes-config")
        .ok();
    release.create(&json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "registry-roadstead-nodes"},
        "data": {"config.yml": "storage: {s3: {bucket: images, region: eu-central-1}}\nhttp: {addr: ':5000'}"},
    }));

    release.refuses("s3.bucket=other", "the storage changes");
    release.upgrade("").ok();
}

#[test]
fn a_root_directory_that_twunis_chart_ignores_is_refused_at_the_switch() {
    let cluster = Cluster::start("helm");
    let release = cluster.release(BUCKET);
    release.refuses("s3.rootDirectory=/a", "ignores this spelling");

    release.upgrade("s3.rootdirectory=/a").ok();
    release.upgrade("s3.rootDirectory=/a").ok();
}
