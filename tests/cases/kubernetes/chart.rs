//! The chart with several sets of values, and its messages.

use std::path::Path;

use roadstead_tests::{Run, scratch, tools};
use serde_json::json;

use super::consistency::assert_consistent;
use super::objects::{Chart, container, deployed, each, name, pod, text, values};

#[test]
fn kubernetes_accepts_each_kind_of_installation() {
    let chart = Chart::start();
    without_values_it_installs_one_registry_with_a_volume(&chart);
    values_of_the_common_chart_keep_their_meaning(&chart);
    the_disk_cache_has_a_volume_that_outlasts_a_rollout(&chart);
    only_metrics_open_the_debug_address_to_other_pods(&chart);
    azure_and_google_take_a_key_from_a_secret(&chart);
    azure_and_google_need_no_key_with_a_workload_identity(&chart);
    existing_objects_serve_as_volume_users_and_certificate(&chart);
    one_value_installs_a_cluster(&chart);
    a_gateway_reaches_a_registry_with_a_certificate_by_https(&chart);
    the_parts_of_a_cluster_can_use_certificates_among_each_other(&chart);
    pods_are_replaced_when_their_configuration_or_secrets_change_and_only_then(&chart);
    nodes_and_gateways_wait_until_all_members_are_upgraded(&chart);
    the_notes_lead_to_the_registry_and_warn_if_it_is_open(&chart);
}

fn without_values_it_installs_one_registry_with_a_volume(chart: &Chart) {
    let objects = chart.objects(&[]);
    assert_consistent(&objects, &[]);
    let registry = objects.named("Deployment", "registry-roadstead");
    assert_eq!(objects.workloads().count(), 1);
    assert_eq!(registry["spec"]["replicas"], 1);
    // A rolling update would wait for ever: the new pod for the storage, and the old one for the new pod.
    assert_eq!(registry["spec"]["strategy"], json!({"type": "Recreate"}));
    let claim = objects.named("PersistentVolumeClaim", "registry-roadstead");
    assert_eq!(
        claim["metadata"]["annotations"]["helm.sh/resource-policy"],
        "keep"
    );
    // The debug address has no authentication.
    assert!(
        objects
            .configuration(registry)
            .contains("addr: localhost:5001")
    );
    assert!(objects.credentials().next().is_none());
}

fn values_of_the_common_chart_keep_their_meaning(chart: &Chart) {
    let objects = chart.objects(&[&values("known-names")]);
    assert_consistent(&objects, &["bucket-keys", "authorities"]);
    let registry = objects.named("Deployment", "registry-roadstead");
    let configuration = objects.configuration(registry);
    for line in [
        "bucket: my-bucket\n",
        "regionendpoint: https://s3.us-east-1.amazonaws.com\n",
        "service: registry\n",
    ] {
        assert!(configuration.contains(line), "{line}: {configuration}");
    }
    let pod = pod(registry);
    assert_eq!(pod["securityContext"]["runAsUser"], 1000);
    assert_eq!(pod["nodeSelector"], json!({"disk": "ssd"}));
    assert_eq!(pod["priorityClassName"], "high");
    assert_eq!(pod["initContainers"][0]["name"], "init");
    assert_eq!(objects.secret("registry-roadstead", "s3AccessKey"), None);
    objects.named("PrometheusRule", "registry-roadstead");
}

fn the_disk_cache_has_a_volume_that_outlasts_a_rollout(chart: &Chart) {
    let cached = "--set=storage=s3,s3.bucket=images,s3.region=eu-west-1,diskCache.enabled=true";
    let cluster = "--set=cluster.enabled=true,secrets.clusterSecretRef=cluster";
    for (arguments, workload, source) in [
        (&[cached][..], "registry-roadstead", "persistentVolumeClaim"),
        (&[cached, cluster], "registry-roadstead-nodes", "hostPath"),
    ] {
        let objects = chart.objects(arguments);
        assert_consistent(&objects, &["cluster"]);
        let registry = objects.named("Deployment", workload);
        assert!(objects.configuration(registry).contains("maxsize: 50Gi"));
        let volume = each(&pod(registry)["volumes"]).find(|it| it["name"] == "cache");
        assert!(volume.expect("the cache")[source].is_object(), "{volume:?}");
    }
}

fn only_metrics_open_the_debug_address_to_other_pods(chart: &Chart) {
    let known = values("known-names");
    let closed = "--set=metrics.enabled=false,metrics.serviceMonitor.enabled=false";
    for (arguments, addr) in [
        (&[&known, closed][..], "addr: localhost:5001"),
        (&[known.as_str()], "addr: :5001"),
    ] {
        let objects = chart.objects(arguments);
        let written = objects.configuration(objects.named("Deployment", "registry-roadstead"));
        assert!(written.contains(addr), "{arguments:?}: {written}");
        let is_told = chart.notes(arguments).contains("is closed");
        assert_eq!(is_told, addr.contains("localhost"), "{arguments:?}");
    }
}

fn azure_and_google_take_a_key_from_a_secret(chart: &Chart) {
    let objects = chart.objects(&[&values("azure-with-an-account-key")]);
    assert_consistent(&objects, &["account"]);
    let registry = objects.named("Deployment", "registry-roadstead");
    let key = each(&container(registry)["env"])
        .find(|variable| variable["name"] == "REGISTRY_STORAGE_AZURE_ACCOUNTKEY");
    let key = &key.expect("the key")["valueFrom"]["secretKeyRef"];
    assert_eq!(*key, json!({"name": "account", "key": "azureAccountKey"}));

    let objects = chart.objects(&[&values("google-with-a-key")]);
    assert_consistent(&objects, &["cluster-secret", "service-account"]);
    let nodes = objects.named("Deployment", "registry-roadstead-nodes");
    let written = objects.configuration(nodes);
    assert!(
        written.contains("keyfile: /etc/roadstead/google/key.json\n"),
        "{written}"
    );
}

fn azure_and_google_need_no_key_with_a_workload_identity(chart: &Chart) {
    let objects = chart.objects(&[&values("azure-with-a-workload-identity")]);
    assert_consistent(&objects, &["cluster-secret"]);
    let nodes = objects.named("Deployment", "registry-roadstead-nodes");
    assert_eq!(pod(nodes)["serviceAccountName"], "registry");
    let labels = &nodes["spec"]["template"]["metadata"]["labels"];
    assert_eq!(labels["azure.workload.identity/use"], "true");
    let written = objects.configuration(nodes);
    assert!(written.contains("type: default_credentials\n"), "{written}");

    let objects = chart.objects(&[&values("google-with-a-workload-identity")]);
    assert_consistent(&objects, &[]);
    let registry = objects.named("Deployment", "registry-roadstead");
    assert_eq!(pod(registry)["serviceAccountName"], "registry");
    assert!(!objects.configuration(registry).contains("keyfile"));
    assert!(objects.credentials().next().is_none());
}

fn existing_objects_serve_as_volume_users_and_certificate(chart: &Chart) {
    let objects = chart.objects(&[&values("registry-with-tls")]);
    let outside = ["old-images", "certificate", "people", "signing"];
    assert_consistent(&objects, &outside);
    assert!(objects.of_kind("PersistentVolumeClaim").next().is_none());
    assert!(objects.credentials().next().is_none());
    let registry = objects.named("Deployment", "images");
    assert_eq!(pod(registry)["serviceAccountName"], "images");
    let container = container(registry);
    assert_eq!(container["startupProbe"]["httpGet"]["scheme"], "HTTPS");
    let image = container["image"].as_str().expect("an image");
    assert!(
        image.starts_with("hub.example/roadstead@sha256:0"),
        "{image}"
    );
    // Large numbers stay numbers, not 1.048576e+07.
    let configuration = objects.configuration(registry);
    assert!(
        configuration.contains("manifestsize: 4194304\n"),
        "{configuration}"
    );
}

fn one_value_installs_a_cluster(chart: &Chart) {
    let objects = chart.objects(&[&values("cluster-on-a-volume")]);
    assert_consistent(&objects, &["cluster-secret"]);
    let names: Vec<&str> = objects.workloads().map(name).collect();
    assert_eq!(
        names,
        [
            "registry-roadstead-gateways",
            "registry-roadstead-nodes",
            "registry-roadstead-metadata"
        ]
    );
    let route = objects.named("HTTPRoute", "registry-roadstead");
    let parent = &route["spec"]["parentRefs"][0];
    assert_eq!(parent["group"], "gateway.networking.k8s.io");
    assert_eq!(parent["kind"], "Gateway");
    assert_eq!(parent["name"], "public");
    let members = objects.named("StatefulSet", "registry-roadstead-metadata");
    assert_eq!(pod(members)["nodeSelector"], json!({"disk": "ssd"}));
    let written = objects.configuration(members);
    assert!(
        written.contains("\"5\": registry-roadstead-metadata-5.registry-roadstead-metadata:7000\n")
    );
    assert!(written.contains("level: debug\n"), "{written}");
    let gateways = objects.named("Deployment", "registry-roadstead-gateways");
    assert_eq!(pod(gateways)["nodeSelector"], json!({"pool": "registry"}));
    let written = objects.configuration(gateways);
    assert!(written.contains("memory: 134217728\n"), "{written}");
    assert!(written.contains("trusted:\n"), "{written}");
}

fn a_gateway_reaches_a_registry_with_a_certificate_by_https(chart: &Chart) {
    let cluster = values("cluster-on-a-volume");
    let plain = chart.objects(&[&cluster]);
    assert_eq!(plain.of_kind("BackendTLSPolicy").count(), 0);

    let single = values("registry-with-tls");
    let route = "--set=httpRoute.enabled=true,httpRoute.parentRefs[0].name=public";
    for (arguments, service) in [
        ([&*cluster, "--set=tlsSecretName=tls"], "registry-roadstead"),
        ([&*single, route], "images"),
    ] {
        let objects = chart.objects(&arguments);
        let policy = &objects.named("BackendTLSPolicy", service)["spec"];
        let port = &objects.named("Service", service)["spec"]["ports"][0]["name"];
        let target = json!({"group": "", "kind": "Service", "name": service, "sectionName": port});
        assert_eq!(policy["targetRefs"], json!([target]));
        assert_eq!(policy["validation"]["hostname"], "registry.example.com");
    }
}

fn the_parts_of_a_cluster_can_use_certificates_among_each_other(chart: &Chart) {
    let objects = chart.objects(&[&values("cluster-with-certificates")]);
    assert_consistent(&objects, &["certificate", "images", "people", "process"]);
    let nodes = objects.named("Deployment", "registry-roadstead-nodes");
    assert_eq!(
        container(nodes)["livenessProbe"]["httpGet"]["scheme"],
        "HTTPS"
    );
    for workload in objects.workloads() {
        let configuration = objects.configuration(workload);
        assert!(configuration.contains("ca: /own/ca.crt"), "{configuration}");
    }
    let ingress = objects.named("Ingress", "registry-roadstead");
    let annotations = &ingress["metadata"]["annotations"];
    assert_eq!(
        annotations["nginx.ingress.kubernetes.io/backend-protocol"],
        "HTTPS"
    );
}

fn pods_are_replaced_when_their_configuration_or_secrets_change_and_only_then(chart: &Chart) {
    let checksum = |settings: &[&str]| {
        let objects = chart.objects(settings);
        let registry = objects.workloads().next().expect("a registry");
        registry["spec"]["template"]["metadata"]["annotations"]["checksum/config"].clone()
    };
    let before = checksum(&[]);
    assert_eq!(checksum(&["--set=service.port=80"]), before);
    assert_ne!(checksum(&["--set=configData.log.level=debug"]), before);
    assert_ne!(checksum(&["--set=secrets.haSharedSecret=other"]), before);
}

#[test]
fn a_change_of_the_policy_or_of_a_password_replaces_no_pod() {
    const POLICY: &str = r#"--set-json=configData={
        "access": {"rules": [{"repositories": ["shop/**"], "admins": ["ann"]}]},
        "quotas": [{"prefix": "*", "limit": "1GB"}],
        "immutable": [{"repositories": ["**"], "tags": ["v*"]}],
        "retention": {"rules": [{"repositories": ["**"], "tags": ["pr-*"], "keep": {"newest": 5}}]}}"#;

    let chart = Chart::start();
    let pods = |password: &str, more: &[&str]| {
        let settings = format!(
            "--set=cluster.enabled=true,secrets.clusterSecretRef=cluster,secrets.htpasswd=ann:$2y$05${password},\
             storage=s3,s3.bucket=images,s3.region=eu-central-1,\
             secrets.s3.accessKey={password},secrets.s3.secretKey={password},\
             configData.mirrors.hub.remoteurl=https://hub.example,\
             configData.mirrors.hub.username=ann,configData.mirrors.hub.password={password},\
             replication.site=eu,replication.peers.us.remoteurl=https://us.example,\
             replication.peers.us.pull[0].repositories[0]=shop/**,\
             replication.peers.us.username=eu,replication.peers.us.password={password}"
        );
        let objects = chart.objects(&[more, &[&settings]].concat());
        assert_consistent(&objects, &["cluster"]);

        let templates = objects.workloads().map(|it| it["spec"]["template"].clone());
        templates.collect::<Vec<_>>()
    };
    assert_eq!(pods("first", &[]), pods("second", &[POLICY]));
}

#[test]
fn the_chart_is_well_formed_and_has_the_version_of_the_program() {
    let chart = deployed("helm");
    for helm in ["helm3", "helm"] {
        let helm = tools::conda(helm);
        let helm = Run::new(helm).env("HOME", "/nonexistent");
        helm.args(["lint", "--strict"]).arg(&chart).ok();
    }
    let about = std::fs::read_to_string(chart.join("Chart.yaml")).expect("Chart.yaml");
    for key in ["version", "appVersion"] {
        let line = format!("\n{key}: {}\n", env!("CARGO_PKG_VERSION"));
        assert!(about.contains(&line), "{about}");
    }
}

/// A member of an earlier release stops at a command that it does not know, so nodes of a new release wait.
fn nodes_and_gateways_wait_until_all_members_are_upgraded(chart: &Chart) {
    const ROADSTEAD: &str = r#"#!/bin/sh
        [ "$1" = --version ] && { echo roadstead 0.10.0+9e99999; exit; }
        echo 'MEMBER  ADDRESS      ROLE   UP  VERSION'
        echo '     1  meta-1:7000  voter  1d  0.10.0+1234567'
        echo '     2  meta-2:7000  voter   -  no answer'
        [ -e "$HOME/asked" ] || echo '     3  meta-3:7000  voter  1d  0.9.1'
        echo
        echo 'node-1:5000  serving  0.9.1'
        touch "$HOME/asked""#;
    let objects = chart.objects(&[&values("cluster-on-a-volume")]);
    for kind in ["nodes", "gateways"] {
        let home = scratch();
        let program = home.path().join("roadstead");
        std::fs::write(&program, ROADSTEAD).expect("a program");
        Run::new("chmod").arg("+x").arg(&program).ok();
        let workload = objects.named("Deployment", &format!("registry-roadstead-{kind}"));
        let command = &pod(workload)["initContainers"][0]["command"];
        let waited = Run::new("sh")
            .args(["-c", text(&command[2])])
            .env("HOME", home.path())
            .env("PATH", format!("{}:/usr/bin:/bin", path(home.path())))
            .ok();
        assert_eq!(waited.text().lines().count(), 1, "{}", waited.text());
        assert!(waited.text().starts_with("waiting"), "{}", waited.text());
    }
}

fn the_notes_lead_to_the_registry_and_warn_if_it_is_open(chart: &Chart) {
    let open = chart.notes(&[]);
    assert!(
        open.contains("port-forward service/registry-roadstead 5000:5000"),
        "{open}"
    );
    assert!(open.contains("no users"), "{open}");
    let guarded = chart.notes(&[&values("known-names")]);
    assert!(guarded.contains("registry.example.com"), "{guarded}");
    assert!(!guarded.contains("no users"), "{guarded}");
    let classless = chart.notes(&[&values("empty-keys")]);
    assert!(classless.contains("ingress.className=nginx"), "{classless}");
    let manifests = deployed("kubernetes").join("values.yml");
    let cluster = chart.notes(&["--values", &path(&manifests)]);
    assert!(
        cluster.contains("exec registry-metadata-1 -- roadstead cluster status"),
        "{cluster}"
    );
    assert!(cluster.contains("get service registry"), "{cluster}");
    assert!(cluster.contains("no Secret users"), "{cluster}");
    assert!(!cluster.contains("plain HTTP"), "{cluster}");
}

fn path(path: &Path) -> String {
    path.display().to_string()
}
