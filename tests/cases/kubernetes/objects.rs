//! Kubernetes objects that a real API server accepts.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use roadstead_tests::{KubernetesApi, Run, scratch, tools};
use serde_json::Value;

/// Objects as they were written, without the defaults of Kubernetes.
#[derive(Debug)]
pub(super) struct Objects(pub(super) Vec<Value>);

/// Renders the chart, and applies the result to an API server as a dry run.
pub(super) struct Chart {
    pub(super) api: KubernetesApi,
    helm: PathBuf,
}

/// A file or directory beside this one.
pub(super) fn beside(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("cases/kubernetes")
        .join(name)
}

/// The argument for a set of values in `values`.
pub(super) fn values(name: &str) -> String {
    format!("--values={}/{name}.yml", beside("values").display())
}

/// A file or directory of `deploy`.
pub(super) fn deployed(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../deploy")
        .join(name)
}

/// `helm template` for a release with the name `registry`.
pub(super) fn template(helm: &Path, chart: &Path, arguments: &[&str]) -> Run {
    Run::new(helm)
        .env("HOME", "/nonexistent")
        .args(["template", "registry"])
        .arg(chart)
        .args(arguments)
}

impl Chart {
    #[track_caller]
    pub(super) fn start() -> Self {
        let helm = tools::conda("helm");
        let api = KubernetesApi::start();
        let definitions = beside("custom_resources.yml");
        for command in [&["create"][..], &["wait", "--for=condition=Established"]] {
            let kubectl = api.kubectl().args(command);
            kubectl.arg("--filename").arg(&definitions).ok();
        }
        for object in ["priorityclass high", "namespace roadstead --save-config"] {
            api.kubectl().arg("create").args(object.split(' ')).ok();
        }
        Self { api, helm }
    }

    /// The chart's objects, with these arguments of `helm template`.
    #[track_caller]
    pub(super) fn objects(&self, arguments: &[&str]) -> Objects {
        let rendered = template(&self.helm, &deployed("helm"), arguments).ok();
        self.applied(&rendered.stdout)
    }

    /// The objects in a YAML file. An unknown field, or a warning such as of a repeated variable, fails the case.
    #[track_caller]
    pub(super) fn applied(&self, yaml: &[u8]) -> Objects {
        let scratch = scratch();
        let file = scratch.path().join("objects.yaml");
        std::fs::write(&file, yaml).expect("a file");
        let apply = "apply --dry-run=server --validate=strict --warnings-as-errors --output=json --filename";
        let applied = self.api.kubectl().args(apply.split(' ')).arg(file).ok();
        let applied = applied.json();
        let written = each(&applied["items"]).map(|object| {
            let annotations = &object["metadata"]["annotations"];
            let written = text(&annotations["kubectl.kubernetes.io/last-applied-configuration"]);
            serde_json::from_str(written).expect("an object")
        });
        Objects(written.collect())
    }

    /// The text that `helm install` prints at its end.
    #[track_caller]
    pub(super) fn notes(&self, arguments: &[&str]) -> String {
        let helm = self.api.client(&self.helm);
        let install = helm.args(["install", "--dry-run=server", "registry"]);
        let printed = install.arg(deployed("helm")).args(arguments).ok().text();
        let (_, notes) = printed.split_once("\nNOTES:").expect("the notes");
        notes.to_owned()
    }
}

impl Objects {
    /// The value of a key of a Secret.
    #[track_caller]
    pub(super) fn secret(&self, name: &str, key: &str) -> Option<String> {
        let secret = self.named("Secret", name);
        if let Some(plain) = secret["stringData"][key].as_str() {
            return Some(plain.to_owned());
        }

        // kustomize breaks long values into lines.
        let encoded = secret["data"][key].as_str()?.replace('\n', "");
        let bytes = BASE64_STANDARD.decode(encoded).expect("Base64");
        Some(String::from_utf8(bytes).expect("a text"))
    }

    pub(super) fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter(move |object| object["kind"] == kind)
    }

    pub(super) fn find(&self, kind: &str, name: &str) -> Option<&Value> {
        let is_it = |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == name;
        self.0.iter().find(is_it)
    }

    #[track_caller]
    pub(super) fn named(&self, kind: &str, name: &str) -> &Value {
        let found = self.find(kind, name);
        assert!(found.is_some(), "no {kind} with the name {name}");
        found.expect("the object exists")
    }

    /// Deployments and `StatefulSets`.
    pub(super) fn workloads(&self) -> impl Iterator<Item = &Value> {
        let kinds = ["Deployment", "StatefulSet"];
        self.0
            .iter()
            .filter(move |object| kinds.iter().any(|kind| object["kind"] == *kind))
    }

    /// The configuration of a workload's pods.
    #[track_caller]
    pub(super) fn configuration(&self, workload: &Value) -> String {
        let volume = each(&pod(workload)["volumes"]).find(|volume| volume["name"] == "config");
        let source = &volume.expect("a volume with the configuration")["secret"];
        let config = self.secret(text(&source["secretName"]), "config.yml");
        config.expect("a Secret with the configuration")
    }

    /// The Secrets besides the configurations.
    pub(super) fn credentials(&self) -> impl Iterator<Item = &Value> {
        self.of_kind("Secret")
            .filter(|secret| !name(secret).ends_with("-config"))
    }
}

pub(super) fn pod(workload: &Value) -> &Value {
    let job = workload.pointer("/spec/jobTemplate");
    &job.unwrap_or(workload)["spec"]["template"]["spec"]
}

pub(super) fn container(workload: &Value) -> &Value {
    &pod(workload)["containers"][0]
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(super) fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[track_caller]
pub(super) fn text(value: &Value) -> &str {
    assert!(value.is_string(), "not a text: {value}");
    value.as_str().unwrap_or_default()
}
