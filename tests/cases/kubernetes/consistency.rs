//! Rules for the objects of any installation: they refer to each other correctly, and each program accepts its
//! configuration.

use std::collections::BTreeSet;

use roadstead_tests::{registry, scratch};
use serde_json::Value;

use super::objects::{Objects, container, each, name, pod, text};

/// `outside` are the objects that the operator creates.
pub(super) fn assert_consistent(objects: &Objects, outside: &[&str]) {
    for workload in objects.workloads() {
        configuration_is_valid(objects, workload);
        ports_agree(objects, workload);
        sources_exist(objects, workload, outside);
        // Otherwise the variables of a service named `registry` would be read as settings.
        assert_eq!(pod(workload)["enableServiceLinks"], false);
    }
    selectors_find_pods(objects);
    backends_exist(objects);
}

/// An example value for a variable of a pod.
fn value_of(variable: &Value) -> String {
    let from = &variable["valueFrom"];
    match variable["value"].as_str() {
        Some(value) => value.replace("$(POD_IP)", "10.1.2.3"),
        None if from["fieldRef"]["fieldPath"] == "status.podIP" => "10.1.2.3".to_owned(),
        None if variable["name"] == "REGISTRY_METADATA_ID" => "1".to_owned(),
        None => "ASecretInBase64ThatIsLongEnoughForAnyUse".to_owned(),
    }
}

fn configuration_is_valid(objects: &Objects, workload: &Value) {
    let container = container(workload);
    let command: Vec<&str> = each(&container["command"]).map(text).collect();
    assert_eq!(
        (command[0], command[2], command.len()),
        ("roadstead", "/etc/roadstead/config/config.yml", 3)
    );
    let scratch = scratch();
    let file = scratch.path().join("config.yml");
    std::fs::write(&file, objects.configuration(workload)).expect("a configuration");
    let mut check = registry::command().arg("check").arg(&file);
    for variable in each(&container["env"]) {
        check = check.env(text(&variable["name"]), value_of(variable));
    }
    let checked = check.ok().text();
    let expected = match command[1] {
        "metadata" => "member 1",
        "gateway" => "a gateway on :8",
        _ => "a registry on :5000",
    };
    assert!(checked.contains(expected), "{checked}");
    // A single registry does not know that an Ingress in front of it has a certificate.
    let mut warnings = checked.lines().filter(|line| line.starts_with("warning"));
    let unexpected = warnings.find(|warning| !warning.contains("without http.tls passwords"));
    assert_eq!(unexpected, None);
}

/// The container's ports are those of its configuration, of its probes and of its network policy.
fn ports_agree(objects: &Objects, workload: &Value) {
    let configuration = objects.configuration(workload);
    let container = container(workload);
    let mut listened = BTreeSet::new();
    for port in each(&container["ports"]) {
        let number = port["containerPort"].as_u64().expect("a port");
        listened.insert(number);
        // A member's port for the cluster is the default, and stands in the list of all members.
        assert!(
            configuration.contains(&format!(":{number}\n")),
            "{number}: {configuration}"
        );
    }
    for (probe, path) in [("readinessProbe", "/readyz"), ("livenessProbe", "/livez")] {
        let asked = &container[probe]["httpGet"];
        assert_eq!(asked["path"], path);
        assert!(has_port(workload, &asked["port"]), "{probe}: {asked}");
    }
    if let Some(policy) = objects.find("NetworkPolicy", name(workload)) {
        let open: BTreeSet<u64> = each(&policy["spec"]["ingress"])
            .flat_map(|rule| each(&rule["ports"]))
            .filter_map(|port| port["port"].as_u64())
            .collect();
        assert_eq!(open, listened, "{}", name(workload));
    }
}

fn has_port(workload: &Value, port: &Value) -> bool {
    each(&container(workload)["ports"])
        .any(|one| one["name"] == *port || one["containerPort"] == *port)
}

/// Variables and volumes refer to objects of the installation, or to those that the operator creates.
fn sources_exist(objects: &Objects, workload: &Value, outside: &[&str]) {
    let exists = |kind: &str, name: &Value| {
        name.is_null() || outside.contains(&text(name)) || objects.find(kind, text(name)).is_some()
    };
    for variable in each(&container(workload)["env"]) {
        let from = &variable["valueFrom"]["secretKeyRef"];
        assert!(exists("Secret", &from["name"]), "{from}");
        let own = from["name"]
            .as_str()
            .and_then(|name| objects.find("Secret", name));
        if let Some(own) = own {
            assert!(own["data"][text(&from["key"])].is_string(), "{from}");
        }
    }
    let volumes: BTreeSet<&str> = each(&pod(workload)["volumes"])
        .chain(each(&workload["spec"]["volumeClaimTemplates"]).map(|claim| &claim["metadata"]))
        .map(|volume| text(&volume["name"]))
        .collect();
    for volume in each(&pod(workload)["volumes"]) {
        let claim = &volume["persistentVolumeClaim"]["claimName"];
        assert!(exists("PersistentVolumeClaim", claim), "{volume}");
        assert!(
            exists("Secret", &volume["secret"]["secretName"]),
            "{volume}"
        );
        assert!(
            exists("ConfigMap", &volume["configMap"]["name"]),
            "{volume}"
        );
        for from in each(&volume["projected"]["sources"]).map(|source| &source["secret"]) {
            assert!(exists("Secret", &from["name"]), "{from}");
            if let Some(own) = objects.find("Secret", text(&from["name"])) {
                let key = text(&from["items"][0]["key"]);
                assert!(own["data"][key].is_string(), "{from}");
            }
        }
    }
    let mounted: BTreeSet<&str> = each(&container(workload)["volumeMounts"])
        .map(|mount| text(&mount["name"]))
        .collect();
    assert_eq!(mounted, volumes, "{}", name(workload));
}

/// Whether these labels select the pods of a workload.
fn selects(labels: &Value, workload: &Value) -> bool {
    let own = &workload["spec"]["template"]["metadata"]["labels"];
    let labels = labels.as_object().expect("labels");
    !labels.is_empty() && labels.iter().all(|(key, value)| own[key] == *value)
}

fn selectors_find_pods(objects: &Objects) {
    for workload in objects.workloads() {
        assert!(selects(
            &workload["spec"]["selector"]["matchLabels"],
            workload
        ));
    }
    for service in objects.of_kind("Service") {
        let spec = &service["spec"];
        let pods: Vec<&Value> = objects
            .workloads()
            .filter(|workload| selects(&spec["selector"], workload))
            .collect();
        assert!(!pods.is_empty(), "{service}");
        for port in each(&spec["ports"]) {
            let target = port.get("targetPort").unwrap_or_else(|| &port["port"]);
            assert!(pods.iter().all(|pod| has_port(pod, target)), "{service}");
        }
    }
    for (kind, field) in [
        ("PodDisruptionBudget", "selector"),
        ("NetworkPolicy", "podSelector"),
    ] {
        for object in objects.of_kind(kind) {
            let labels = &object["spec"][field]["matchLabels"];
            let found = objects
                .workloads()
                .find(|workload| selects(labels, workload));
            assert_eq!(name(found.expect("pods")), name(object), "{kind}");
        }
    }
    for scaler in objects.of_kind("HorizontalPodAutoscaler") {
        let target = text(&scaler["spec"]["scaleTargetRef"]["name"]);
        let scaled = objects.named("Deployment", target);
        assert!(scaled["spec"]["replicas"].is_null(), "two set the replicas");
    }
}

/// Ingress, route and service monitor lead to a service's port.
fn backends_exist(objects: &Objects) {
    let leads = |service: &Value, port: &Value| {
        let service = objects.named("Service", text(service));
        let mut ports = each(&service["spec"]["ports"]);
        assert!(ports.any(|one| one["port"] == *port), "{service}: {port}");
    };
    for ingress in objects.of_kind("Ingress") {
        for rule in each(&ingress["spec"]["rules"]) {
            let backend = &rule["http"]["paths"][0]["backend"]["service"];
            leads(&backend["name"], &backend["port"]["number"]);
        }
    }
    for route in objects.of_kind("HTTPRoute") {
        let backend = &route["spec"]["rules"][0]["backendRefs"][0];
        leads(&backend["name"], &backend["port"]);
    }
    for monitor in objects.of_kind("ServiceMonitor") {
        let labels = &monitor["spec"]["selector"]["matchLabels"]["app"];
        let service = objects.named("Service", text(labels));
        assert_eq!(service["metadata"]["labels"]["app"], *labels);
        let port = &monitor["spec"]["endpoints"][0]["port"];
        assert_eq!(service["spec"]["ports"][0]["name"], *port);
    }
}
