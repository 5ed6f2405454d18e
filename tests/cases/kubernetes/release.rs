//! A release of the chart on an API server.

use std::cell::Cell;
use std::path::PathBuf;

use roadstead_tests::{KubernetesApi, Run, tools};
use serde_json::Value;

use super::objects::deployed;

/// An API server, and one release of Helm.
pub(super) struct Cluster {
    api: KubernetesApi,
    helm: PathBuf,
    namespaces: Cell<u32>,
}

/// The release `registry`, in a namespace of its own.
pub(super) struct Release<'a> {
    cluster: &'a Cluster,
    namespace: String,
    /// Settings of each installation and upgrade, before its own.
    common: String,
}

impl Cluster {
    pub(super) fn start(helm: &str) -> Self {
        let helm = tools::conda(helm);
        let mut api = KubernetesApi::start();
        api.collect_garbage();
        Self {
            api,
            helm,
            namespaces: Cell::new(0),
        }
    }

    /// A release that is not installed yet.
    #[track_caller]
    pub(super) fn release(&self, common: &str) -> Release<'_> {
        let number = self.namespaces.replace(self.namespaces.get() + 1);
        let namespace = format!("case-{number}");
        let create = ["create", "namespace", &namespace];
        self.api.kubectl().args(create).ok();
        Release {
            cluster: self,
            namespace,
            common: common.to_owned(),
        }
    }

    #[track_caller]
    pub(super) fn install(&self, common: &str, settings: &str) -> Release<'_> {
        let release = self.release(common);
        release.upgrade(settings).ok();
        release
    }
}

impl Release<'_> {
    /// Runs Helm with these words as arguments.
    pub(super) fn helm(&self, words: &str) -> Run {
        let helm = self.cluster.api.client(&self.cluster.helm);
        helm.args(["--namespace", &self.namespace])
            .args(words.split_whitespace())
    }

    pub(super) fn kubectl(&self, words: &str) -> Run {
        let kubectl = self.cluster.api.kubectl();
        kubectl
            .args(["--namespace", &self.namespace])
            .args(words.split_whitespace())
    }

    /// Upgrades the release, or installs it.
    pub(super) fn upgrade(&self, settings: &str) -> Run {
        let settings = [self.common.as_str(), settings];
        let settings = settings.into_iter().filter(|some| !some.is_empty());
        self.helm("upgrade --install --reset-values registry")
            .arg(deployed("helm"))
            .args(settings.map(|some| format!("--set={some}")))
    }

    /// Expects that the chart refuses an upgrade, which is before Helm applies anything, and returns the message.
    #[track_caller]
    pub(super) fn refuses(&self, settings: &str, words: &str) -> String {
        let message = self.upgrade(settings).fails().stderr;
        assert!(
            message.contains("execution error at") && message.contains(words),
            "{settings}: {message}"
        );
        message
    }

    /// Runs the commands in a message, except those that need a running pod.
    #[track_caller]
    pub(super) fn follow(&self, message: &str) {
        let lines = message.lines();
        let commands = lines.filter_map(|line| Some(line.split_once("kubectl -n ")?.1));
        let commands: Vec<&str> = commands.filter(|it| !it.contains(" exec ")).collect();
        assert!(!commands.is_empty(), "{message}");
        for command in commands {
            let kubectl = self.cluster.api.kubectl().arg("-n");
            kubectl.args(command.split_whitespace()).ok();
        }
    }

    #[track_caller]
    pub(super) fn get(&self, object: &str) -> Value {
        self.kubectl("get --output=json").arg(object).ok().json()
    }

    #[track_caller]
    pub(super) fn create(&self, object: &Value) {
        let scratch = roadstead_tests::scratch();
        let file = scratch.path().join("object.json");
        std::fs::write(&file, object.to_string()).expect("a file");
        self.kubectl("create --filename").arg(file).ok();
    }
}
