//! The chart's pods run as containers, with the users, rights and volumes that they have in Kubernetes.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use roadstead_tests::Machine;
use serde_json::{Value, json};

use super::objects::{Chart, Objects, container, each, name, pod, text};

/// Ann's password is `secret`.
const USERS: &str = "ann:$2y$05$wquJWLYbQAnQTPmUE/EUM.EWTPQQiZP1mFo59y4WDZsXm9sO9ccZO";

const CLUSTER: &str = "--set=cluster.enabled=true,secrets.clusterSecretRef=cluster,persistence.accessMode=ReadWriteMany";
const CLUSTER_SECRET: &str = "shared-by-all-processes-of-the-cluster";
const MEMBER: &str = "registry-roadstead-metadata-1";

/// A started pod.
struct Pod {
    workload: String,
    ordinal: usize,
    address: String,
}

impl Pod {
    fn name(&self) -> String {
        format!("{}-{}", self.workload, self.ordinal)
    }
}

/// Runs the pods of this chart as a kubelet does, on a machine with a docker engine.
struct Kubelet {
    machine: Machine,
    objects: Objects,
    pods: Vec<Pod>,
}

impl Kubelet {
    fn start(objects: Objects) -> Self {
        let machine = Machine::with_registry(&[concat!("roadstead:", env!("CARGO_PKG_VERSION"))]);
        machine.add_image("app");
        machine.run("docker network create --subnet 10.9.0.0/24 pods");
        Self {
            machine,
            objects,
            pods: Vec::new(),
        }
    }

    fn workload(&self, workload: &str) -> &Value {
        let mut workloads = self
            .objects
            .workloads()
            .chain(self.objects.of_kind("CronJob"));
        let found = workloads.find(|one| name(one) == workload);
        found.expect("a workload")
    }

    /// Starts a pod. `options` of docker publish the port that clients use.
    fn run(&mut self, workload: &str, ordinal: usize, options: &str) {
        let started = Pod {
            workload: workload.to_owned(),
            ordinal,
            address: format!("10.9.0.{}", self.pods.len() + 10),
        };
        let workload = self.workload(workload);
        for first in each(&pod(workload)["initContainers"]) {
            self.container(&started, first, "--rm");
        }
        let options = format!("--detach {options}");
        self.container(&started, container(workload), &options);
        self.pods.push(started);
    }

    fn container(&self, of: &Pod, container: &Value, options: &str) {
        let context = &pod(self.workload(&of.workload))["securityContext"];
        let own = &container["securityContext"];
        assert_eq!(own["readOnlyRootFilesystem"], true);
        assert_eq!(own["capabilities"]["drop"], json!(["ALL"]));
        assert_eq!(own["allowPrivilegeEscalation"], false);
        let mut arguments = vec![
            options.to_owned(),
            "--read-only --cap-drop ALL --security-opt no-new-privileges --entrypoint ''"
                .to_owned(),
            format!("--user {}:{}", context["runAsUser"], context["runAsGroup"]),
            format!("--name {} --network pods --ip {}", of.name(), of.address),
            // The name that the headless service gives to a member.
            format!("--network-alias {}.{}", of.name(), of.workload),
        ];
        for variable in each(&container["env"]) {
            let value = self.value(variable, of);
            arguments.push(format!("--env '{}={value}'", text(&variable["name"])));
        }
        for mount in each(&container["volumeMounts"]) {
            let source = self.volume(of, text(&mount["name"]));
            arguments.push(format!("--volume {source}:{}", text(&mount["mountPath"])));
        }
        arguments.push(text(&container["image"]).to_owned());
        for word in each(&container["command"]).map(text) {
            arguments.push(format!("'{}'", word.replace('\'', r"'\''")));
        }
        self.machine
            .run(&format!("docker run {}", arguments.join(" ")));
    }

    fn value(&self, variable: &Value, of: &Pod) -> String {
        let from = &variable["valueFrom"];
        let secret = &from["secretKeyRef"];
        if let Some(value) = variable["value"].as_str() {
            value.replace("$(POD_IP)", &of.address)
        } else if secret.is_object() {
            let value = self
                .objects
                .secret(text(&secret["name"]), text(&secret["key"]));
            value.expect("the key of a Secret")
        } else if from["fieldRef"]["fieldPath"] == "status.podIP" {
            of.address.clone()
        } else {
            of.ordinal.to_string()
        }
    }

    /// Creates the directory of a volume, and returns its path.
    fn volume(&self, of: &Pod, volume: &str) -> String {
        let pod = pod(self.workload(&of.workload));
        let found = each(&pod["volumes"]).find(|one| one["name"] == volume);
        let source = found.unwrap_or(&Value::Null);
        let claim = &source["persistentVolumeClaim"]["claimName"];
        let path = match claim.as_str() {
            Some(claim) => format!("/claims/{claim}"),
            None => format!("/pods/{}/{volume}", of.name()),
        };
        if volume == "config" {
            let config = self.objects.configuration(self.workload(&of.workload));
            self.machine.write(&format!("{path}/config.yml"), config);
        }
        for key in each(&source["secret"]["items"]).map(|item| text(&item["key"])) {
            let content = self
                .objects
                .secret(text(&source["secret"]["secretName"]), key);
            self.machine.write(
                &format!("{path}/{key}"),
                content.expect("the key of a Secret"),
            );
        }
        // Kubernetes gives volumes to the pod's group.
        let group = &pod["securityContext"]["fsGroup"];
        self.machine.run(&format!(
            "mkdir -p {path}; chgrp -R {group} {path}; chmod -R g+rwX {path}"
        ));
        path
    }

    /// Waits until all pods of a workload pass a probe.
    fn pass(&self, probe: &str, workload: &str) {
        let container = container(self.workload(workload));
        let asked = &container[probe]["httpGet"];
        let port = each(&container["ports"]).find(|port| port["name"] == asked["port"]);
        let port = &port.expect("the probe's port")["containerPort"];
        for pod in self.pods.iter().filter(|pod| pod.workload == workload) {
            let url = format!("http://{}:{port}{}", pod.address, text(&asked["path"]));
            self.machine.until(
                &format!("{} passes its {probe}", pod.name()),
                &format!("curl --silent --fail {url}"),
            );
        }
    }

    /// Runs the Job that precedes a rollback to these objects, and returns its message if it refuses them.
    fn check(&self, revision: &Objects, cluster_secret: &str) -> Option<String> {
        let job = container(revision.of_kind("Job").next().expect("a Job"));
        let running = self.objects.named("ConfigMap", "registry-roadstead-check");
        let running = running["data"].as_object().expect("data").iter();
        let running = running.map(|(key, value)| format!("--env RUNNING_{key}={}", text(value)));
        let own = each(&job["env"]).map(|variable| {
            let value = variable["value"].as_str().unwrap_or(cluster_secret);
            format!("--env {}={value}", text(&variable["name"]))
        });
        let variables = running.chain(own).collect::<Vec<_>>().join(" ");
        self.machine.write("/check.sh", text(&job["command"][2]));
        let ended = self.machine.run(&format!(
            r#"docker exec {variables} {MEMBER} sh -c "$(cat /check.sh)" || echo failed"#
        ));
        let message = ended.text();
        assert_eq!(
            message.ends_with("failed"),
            message.starts_with("Refused"),
            "{}",
            ended.printed()
        );
        Some(message).filter(|message| !message.is_empty())
    }

    fn push(&self) {
        self.machine.run(
            "docker login --username ann --password secret localhost:5000
             docker tag app localhost:5000/app; docker push localhost:5000/app",
        );
    }

    fn pull(&self) {
        self.machine
            .run("docker image rm localhost:5000/app; docker pull localhost:5000/app");
    }
}

#[test]
fn the_backup_job_copies_the_images_of_a_running_registry() {
    let chart = Chart::start();
    let backup = "--set=backup.enabled=true,backup.existingClaim=backups";
    let objects = chart.objects(&[&format!("--set=secrets.htpasswd={USERS}"), backup]);
    drop(chart);

    let mut kubelet = Kubelet::start(objects);
    let registry = "registry-roadstead";
    kubelet.run(registry, 0, "--publish 5000:5000");
    kubelet.pass("readinessProbe", registry);
    kubelet.push();

    // Only one machine can mount the registry's volume.
    let job = "registry-roadstead-backup";
    let affinity = &pod(kubelet.workload(job))["affinity"]["podAffinity"];
    let beside = &affinity["requiredDuringSchedulingIgnoredDuringExecution"][0];
    assert_eq!(beside["labelSelector"]["matchLabels"]["app"], registry);

    kubelet.run(job, 0, "");
    let ended = kubelet
        .machine
        .run(&format!("docker wait {job}-0; docker logs {job}-0"));
    assert!(
        ended
            .text()
            .starts_with("0\nbackup 1 in /backup/registry is verified: 1 tag"),
        "{}",
        ended.printed()
    );
}

#[test]
fn a_registry_keeps_its_images_when_its_pod_is_replaced() {
    let chart = Chart::start();
    let objects = chart.objects(&[&format!("--set=secrets.htpasswd={USERS}")]);
    drop(chart);
    let mut kubelet = Kubelet::start(objects);
    let registry = "registry-roadstead";
    kubelet.run(registry, 0, "--publish 5000:5000");
    kubelet.pass("startupProbe", registry);
    kubelet.pass("readinessProbe", registry);
    kubelet.push();
    let stopped = kubelet.machine.run(&format!(
        "docker stop --time 75 {registry}-0; docker logs {registry}-0; docker rm {registry}-0"
    ));
    assert!(
        stopped.printed().contains("stopped: nothing"),
        "{}",
        stopped.printed()
    );
    kubelet.pods.clear();
    kubelet.run(registry, 1, "--publish 5000:5000");
    kubelet.pass("readinessProbe", registry);
    kubelet.pull();
}

#[test]
fn a_cluster_starts_in_any_order_and_serves_through_its_gateways() {
    let chart = Chart::start();
    let users = format!("--set=secrets.htpasswd={USERS}");
    let mut objects = chart.objects(&[CLUSTER, &users]);
    objects.0.push(json!({
        "kind": "Secret",
        "metadata": {"name": "cluster"},
        "data": {"secret": BASE64_STANDARD.encode(CLUSTER_SECRET)},
    }));
    let mut kubelet = Kubelet::start(objects);
    let [members, nodes, gateways] =
        ["metadata", "nodes", "gateways"].map(|part| format!("registry-roadstead-{part}"));
    kubelet.run(&gateways, 1, "--publish 5000:8080");
    kubelet.run(&nodes, 1, "");
    for ordinal in 1..=3 {
        kubelet.run(&members, ordinal, "");
    }
    kubelet.run(&nodes, 2, "");
    for workload in [&members, &nodes, &gateways] {
        kubelet.pass("readinessProbe", workload);
    }
    kubelet.push();
    kubelet.pull();
    let status = kubelet.machine.run(&format!(
        "docker exec {members}-1 roadstead cluster status --config /etc/roadstead/config/config.yml"
    ));
    let status = status.text();
    assert_eq!(status.matches("serving").count(), 2, "{status}");
    a_rollback_that_the_cluster_cannot_take_is_refused(&chart, &kubelet, &users);
}

fn a_rollback_that_the_cluster_cannot_take_is_refused(
    chart: &Chart,
    kubelet: &Kubelet,
    users: &str,
) {
    let revision = |settings: &str| chart.objects(&[CLUSTER, users, &format!("--set={settings}")]);
    for (settings, steps) in [
        ("image.tag=other,cluster.members.replicas=5", None),
        (
            "secrets.haSharedSecret=a,secrets.previousHaSharedSecret=generated",
            None,
        ),
        ("secrets.htpasswd=,cluster.recreateNodes=true", None),
        ("secrets.htpasswd=", Some("cluster allow-auth none")),
        ("secrets.haSharedSecret=a", Some("HTTP secret changes")),
        ("persistence.subPath=copy", Some("the storage changes")),
    ] {
        let message = kubelet.check(&revision(settings), CLUSTER_SECRET);
        let found = message
            .as_ref()
            .map(|message| steps.is_some_and(|it| message.contains(it)));
        assert_eq!(found, steps.map(|_| true), "{settings}: {message:?}");
    }
    let one = revision("cluster.members.replicas=1");
    let message = kubelet.check(&one, "another-secret-of-the-same-cluster-of-ours");
    let message = message.expect("a refusal");
    assert!(message.contains("previousClusterSecretRef"), "{message}");
    let steps = kubelet.check(&one, CLUSTER_SECRET).expect("a refusal");
    for line in steps.lines() {
        if let Some((_, command)) = line.split_once(&format!(" exec {MEMBER} -- ")) {
            kubelet
                .machine
                .run(&format!("docker exec {MEMBER} {command}"));
        }
    }
    assert_eq!(kubelet.check(&one, CLUSTER_SECRET), None, "{steps}");
    kubelet
        .machine
        .run("docker kill registry-roadstead-metadata-2 registry-roadstead-metadata-3");
    kubelet.machine.until(
        "a push works with one member",
        "docker push localhost:5000/app",
    );
}
