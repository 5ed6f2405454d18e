//! `deploy/kubernetes`: rendered from the chart, and built by kustomize.

use roadstead_tests::{Run, scratch, tools};
use serde_json::Value;

use super::consistency::assert_consistent;
use super::objects::{Chart, Objects, deployed, each, pod, text};

/// Created by the operator (`docs/kubernetes.md`).
const OUTSIDE: [&str; 4] = ["bucket", "cluster", "registry-tls", "users"];

#[test]
fn kubernetes_accepts_the_manifests() {
    let chart = Chart::start();
    let kustomize = chart.api.kubectl().arg("kustomize");
    let objects = chart.applied(&kustomize.arg(deployed("kubernetes")).ok().stdout);
    kubectl_builds_consistent_objects(&objects);
    the_parts_keep_their_names(&objects);
    members_have_the_names_of_their_pods(&objects);
    gateways_fall_back_on_the_addresses_of_the_nodes(&objects);
    the_termination_grace_period_exceeds_the_drain_time(&objects);
    no_machine_runs_two_members(&objects);
    all_prefer_different_zones(&objects);
    clients_are_sent_to_published_names_and_ports(&objects);
}

#[test]
fn the_manifests_are_rendered_from_the_chart() {
    let helm = tools::conda("helm");
    let directory = deployed("kubernetes");
    let scratch = scratch();
    Run::new(directory.join("render"))
        .arg(scratch.path())
        .env("HELM", helm)
        .env("HOME", scratch.path())
        .ok();
    let mut compared = 0;
    for entry in std::fs::read_dir(scratch.path()).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            continue;
        }
        let name = path.file_name().expect("a name").display().to_string();
        let [rendered, kept] = [path, directory.join(&name)]
            .map(|file| std::fs::read_to_string(file).expect("a manifest"));
        assert!(
            rendered == kept,
            "deploy/kubernetes/{name} differs from the chart: run deploy/kubernetes/render"
        );
        compared += 1;
    }
    assert_eq!(compared, 7);
}

fn kubectl_builds_consistent_objects(objects: &Objects) {
    assert_consistent(objects, &OUTSIDE);
    assert_eq!(objects.workloads().count(), 3);
    for workload in objects.workloads() {
        let image = text(&pod(workload)["containers"][0]["image"]);
        assert_eq!(image, "registry.example/roadstead:latest");
    }
}

/// Existing installations keep their objects: a selector cannot be changed, and a member's disk has the name of its pod.
fn the_parts_keep_their_names(objects: &Objects) {
    for (kind, name) in [
        ("StatefulSet", "metadata"),
        ("Deployment", "nodes"),
        ("Deployment", "gateways"),
    ] {
        let selector = &objects.named(kind, name)["spec"]["selector"];
        assert_eq!(selector["matchLabels"], serde_json::json!({"app": name}));
    }
    let members = &objects.named("StatefulSet", "metadata")["spec"];
    assert_eq!(members["serviceName"], "metadata");
    assert_eq!(
        members["volumeClaimTemplates"][0]["metadata"]["name"],
        "log"
    );
    objects.named("Service", "registry");
}

fn members_have_the_names_of_their_pods(objects: &Objects) {
    let members = objects.named("StatefulSet", "metadata");
    let service = text(&members["spec"]["serviceName"]);
    let headless = objects.named("Service", service);
    assert_eq!(headless["spec"]["clusterIP"], "None");
    assert_eq!(headless["spec"]["publishNotReadyAddresses"], true);
    let first = members["spec"]["ordinals"]["start"].as_u64().expect("1");
    let count = members["spec"]["replicas"].as_u64().expect("a number");
    let port = &headless["spec"]["ports"][0]["port"];
    let peers = objects.configuration(members);
    for ordinal in first..first + count {
        let address = format!("metadata-{ordinal}.{service}:{port}\n");
        assert!(peers.contains(&format!("\"{ordinal}\": {address}")));
        for workload in objects.workloads() {
            let written = objects.configuration(workload);
            assert!(written.contains(&format!("  - {address}")), "{written}");
        }
    }
}

fn gateways_fall_back_on_the_addresses_of_the_nodes(objects: &Objects) {
    let service = &objects.named("Service", "nodes")["spec"];
    assert_eq!(service["clusterIP"], "None");
    assert_eq!(service["selector"]["app"], "nodes");
    let gateways = objects.configuration(objects.named("Deployment", "gateways"));
    assert!(
        gateways.contains("fallback:\n  - dns://nodes:5000\n"),
        "{gateways}"
    );
}

fn the_termination_grace_period_exceeds_the_drain_time(objects: &Objects) {
    for (name, setting, pause) in [
        ("nodes", "draintimeout: 60s", 8),
        ("gateways", "drain: 60s", 18),
    ] {
        let workload = objects.named("Deployment", name);
        assert!(objects.configuration(workload).contains(setting), "{name}");
        let grace = pod(workload)["terminationGracePeriodSeconds"].as_u64();
        assert!(grace.expect("a number") > 60 + pause, "{name}");
    }
}

fn no_machine_runs_two_members(objects: &Objects) {
    let members = objects.named("StatefulSet", "metadata");
    let spread = &pod(members)["topologySpreadConstraints"][0];
    assert_eq!(spread["maxSkew"], 1);
    assert_eq!(spread["whenUnsatisfiable"], "DoNotSchedule");
    // With fewer machines than this, a machine counts as empty, so that no other gets a second member.
    assert_eq!(spread["minDomains"], members["spec"]["replicas"]);
}

fn all_prefer_different_zones(objects: &Objects) {
    for (kind, name) in [
        ("StatefulSet", "metadata"),
        ("Deployment", "nodes"),
        ("Deployment", "gateways"),
    ] {
        let spread = &pod(objects.named(kind, name))["topologySpreadConstraints"][1];
        assert_eq!(spread["topologyKey"], "topology.kubernetes.io/zone");
        assert_eq!(spread["maxSkew"], 1);
        assert_eq!(spread["whenUnsatisfiable"], "ScheduleAnyway");
        assert_eq!(spread["labelSelector"]["matchLabels"]["app"], name);
    }

    // Where machines have no zone, the scheduler ignores both constraints of these pods.
    for name in ["nodes", "gateways"] {
        let apart = &pod(objects.named("Deployment", name))["affinity"]["podAntiAffinity"];
        let term = &apart["preferredDuringSchedulingIgnoredDuringExecution"][0]["podAffinityTerm"];
        assert_eq!(term["topologyKey"], "kubernetes.io/hostname");
        assert_eq!(term["labelSelector"]["matchLabels"]["app"], name);
    }
}

fn clients_are_sent_to_published_names_and_ports(objects: &Objects) {
    let service = objects.named("Service", "registry");
    let https: Option<&Value> =
        each(&service["spec"]["ports"]).find(|port| port["name"] == "https");
    let port = &https.expect("a port for HTTPS")["port"];
    let gateways = objects.configuration(objects.named("Deployment", "gateways"));
    assert!(
        gateways.contains(&format!("    port: {port}\n")),
        "{gateways}"
    );
    // Nodes use the requested host name, so a second name refers to itself.
    let nodes = objects.configuration(objects.named("Deployment", "nodes"));
    assert!(!nodes.contains("\n  host:"), "{nodes}");
}
