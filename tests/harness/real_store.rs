//! `MinIO` and Garage from conda-forge, and Ceph from Debian, each with the bucket of [`seaweed::bucket`].

mod ceph;

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::process::Process;
use crate::seaweed::{self, bucket};
use crate::wait::wait_for_work;
use crate::{ObjectStore, Run, free_ports, tools};

/// The access key and its secret, in the form that Garage requires.
pub const KEYS: (&str, &str) = (
    "GK0123456789abcdef01234567",
    "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
);

const START: Duration = Duration::from_mins(2);

/// A server for one test, killed when it is dropped.
#[derive(Debug)]
pub struct RealStore {
    _processes: Vec<Process>,
    addr: SocketAddr,
    home: TempDir,
}

impl RealStore {
    pub fn minio(is_versioned: bool) -> Self {
        let mut command = Command::new(tools::conda("minio"));
        let home = crate::scratch();
        let [port] = free_ports();
        let addr = SocketAddr::from(([127, 0, 0, 1], port));
        command
            .args(["server", "--quiet", "--address", &addr.to_string()])
            .arg(home.path().join("data"));
        command.env("HOME", home.path()).envs([
            ("MINIO_ROOT_USER", KEYS.0),
            ("MINIO_ROOT_PASSWORD", KEYS.1),
            ("MINIO_BROWSER", "off"),
            ("MINIO_CALLHOME_ENABLE", "off"),
            ("MINIO_UPDATE", "off"),
        ]);
        let process = Process::start(command, &home.path().join("log"));
        let store = Self {
            _processes: vec![process],
            addr,
            home,
        };
        store.create_bucket();
        if is_versioned {
            let enabled =
                "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
            store
                .curl("?versioning=")
                .args(["--request", "PUT", "--data", enabled])
                .ok();
        }
        store
    }

    pub fn garage() -> Self {
        let program = tools::conda("garage");
        let home = crate::scratch();
        let [port, rpc] = free_ports();
        let (directory, file) = (home.path().display(), home.path().join("garage.toml"));
        let settings = format!(
            "metadata_dir = '{directory}/meta'\ndata_dir = '{directory}/data'\nreplication_factor = 1\n\
             rpc_bind_addr = '127.0.0.1:{rpc}'\nrpc_public_addr = '127.0.0.1:{rpc}'\nrpc_secret = '{}'\n\
             [s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '127.0.0.1:{port}'\n",
            KEYS.1
        );
        std::fs::write(&file, settings).expect("a configuration");
        let mut command = Command::new(&program);
        command.arg("--config").arg(&file).arg("server");
        let process = Process::start(command, &home.path().join("log"));
        let garage = |words: &str| {
            Run::new(&program)
                .arg("--config")
                .arg(&file)
                .args(words.split(' '))
        };
        wait_for_work("Garage answers", START, || {
            garage("status").output().status.success()
        });
        let node = garage("node id --quiet").ok().text();
        for words in [
            format!("layout assign --zone a --capacity 10G {node:.16}"),
            "layout apply --version 1".to_owned(),
            format!("bucket create {}", bucket()),
            format!("key import --yes {} {}", KEYS.0, KEYS.1),
            format!(
                "bucket allow --read --write --owner {} --key {}",
                bucket(),
                KEYS.0
            ),
        ] {
            garage(&words).ok();
        }
        let addr = SocketAddr::from(([127, 0, 0, 1], port));
        Self {
            _processes: vec![process],
            addr,
            home,
        }
    }

    fn create_bucket(&self) {
        wait_for_work("the store creates a bucket", START, || {
            self.curl("")
                .args(["--request", "PUT"])
                .output()
                .status
                .success()
        });
    }

    fn curl(&self, query: &str) -> Run {
        Run::new("curl")
            .args([
                "--silent",
                "--disable",
                "--fail",
                "--aws-sigv4",
                "aws:amz:us-east-1:s3",
            ])
            .args(["--user", &format!("{}:{}", KEYS.0, KEYS.1)])
            .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
            .arg(format!("http://{}/{}{query}", self.addr, bucket()))
            .env("HOME", self.home.path())
    }
}

impl ObjectStore for RealStore {
    fn storage(&self, root: &str) -> String {
        let storage = seaweed::storage(&self.addr.to_string(), root);
        storage
            .replace(seaweed::ADMIN.0, KEYS.0)
            .replace(seaweed::ADMIN.1, KEYS.1)
    }

    /// The first thousand.
    fn names(&self, prefix: &str) -> Vec<String> {
        let query = format!("?list-type=2&prefix={}", prefix.replace('/', "%2F"));
        let page = self.curl(&query).ok().text();
        let keys = page
            .split("<Key>")
            .skip(1)
            .filter_map(|it| it.split_once("</Key>"));
        keys.map(|it| it.0.to_owned()).collect()
    }

    fn addr(&self) -> SocketAddr {
        self.addr
    }
}
