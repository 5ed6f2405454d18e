//! The API server of Kubernetes with its etcd, on the loopback address. It checks and stores objects; no pod runs.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;

use crate::process::Process;
use crate::{Run, free_ports, tools, wait_for_work};

const READY_WITHIN: Duration = Duration::from_mins(1);

const TOKEN: &str = "token-of-the-administrator";

/// The servers, which stop when they are dropped. Their start takes seconds, so one case does all its work on one.
#[derive(Debug)]
pub struct KubernetesApi {
    processes: Vec<Process>,
    kubectl: PathBuf,
    home: TempDir,
}

impl KubernetesApi {
    #[track_caller]
    pub fn start() -> Self {
        let etcd = tools::conda("etcd");
        let server = tools::conda("kube-apiserver");
        let mut api = Self {
            processes: Vec::new(),
            kubectl: tools::conda("kubectl"),
            home: crate::scratch(),
        };
        let [store, peer, port] = free_ports();
        let [store, peer] = [store, peer].map(|port| format!("http://127.0.0.1:{port}"));
        api.write_credentials(port);
        api.spawn(
            &etcd,
            &format!(
                "--data-dir=etcd --unsafe-no-fsync --listen-client-urls={store} --advertise-client-urls={store} \
                 --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}"
            ),
        );
        // The two plugins would wait for controllers: to create service accounts, and to release deleted claims.
        api.spawn(
            &server,
            &format!(
                "--etcd-servers={store} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={port} \
                 --cert-dir=. --token-auth-file=tokens --service-account-key-file=key \
                 --service-account-signing-key-file=key --service-account-issuer=https://127.0.0.1 \
                 --service-cluster-ip-range=10.96.0.0/16 --endpoint-reconciler-type=none \
                 --disable-admission-plugins=ServiceAccount,StorageObjectInUseProtection"
            ),
        )
        .wait_for_log("it has the default namespace", READY_WITHIN, |log| {
            log.contains("default/kubernetes").then_some(())
        });
        wait_for_work("the API server is ready", READY_WITHIN, || {
            let asked = api.kubectl().args(["get", "--raw=/readyz"]);
            asked.output().status.success()
        });
        api
    }

    /// Starts the controller that completes `kubectl delete --cascade`.
    #[track_caller]
    pub fn collect_garbage(&mut self) {
        self.spawn(
            &tools::conda("kube-controller-manager"),
            "--kubeconfig=kubeconfig --controllers=garbage-collector-controller --leader-elect=false --secure-port=0",
        );
    }

    /// A client of this server, such as Helm, without the machine's settings.
    pub fn client(&self, program: &Path) -> Run {
        Run::new(program)
            .env("HOME", self.home.path())
            .env("KUBECONFIG", self.home.path().join("kubeconfig"))
    }

    pub fn kubectl(&self) -> Run {
        self.client(&self.kubectl)
    }

    fn write_credentials(&self, port: u16) {
        let home = self.home.path();
        Run::new("openssl")
            .args("ecparam -name prime256v1 -genkey -noout -out key".split(' '))
            .dir(home)
            .ok();
        let server = json!({
            "server": format!("https://127.0.0.1:{port}"),
            "certificate-authority": home.join("apiserver.crt"),
        });
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
        });
        for (name, content) in [
            ("kubeconfig", kubeconfig.to_string()),
            ("tokens", format!("{TOKEN},admin,1,system:masters\n")),
        ] {
            std::fs::write(home.join(name), content).expect("a file");
        }
    }

    fn spawn(&mut self, program: &Path, arguments: &str) -> &mut Process {
        let mut command = Command::new(program);
        command
            .args(arguments.split_whitespace())
            .env_clear()
            .current_dir(self.home.path());
        let name = program.file_name().expect("a program");
        let log = self.home.path().join(name).with_extension("log");
        self.processes.push(Process::start(command, &log));
        self.processes.last_mut().expect("the new process")
    }
}
