//! Pebble, an ACME certificate authority: the test server of Let's Encrypt, with its own name server.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

use crate::gateway::unused_address;
use crate::process::Process;
use crate::rsa_keys::write_rsa_key;
use crate::run::Run;
use crate::tools::curl;
use crate::wait::wait_for_work;

const STARTS_WITHIN: Duration = Duration::from_secs(30);

/// The ports of the name server, for queries and for changes.
const DNS_PORT: u16 = 8053;
const MANAGEMENT_PORT: u16 = 8055;
const DIRECTORY_PORT: u16 = 14000;
const ROOTS_PORT: u16 = 15000;

/// The ports on which it validates challenges, in place of 443 and 80.
pub const TLS_PORT: u16 = 5443;
pub const HTTP_PORT: u16 = 5080;

/// An ACME authority. It is killed when it is dropped, and its state is lost.
#[derive(Debug)]
pub struct Pebble {
    process: Option<Process>,
    names: Process,
    host: IpAddr,
    home: TempDir,
}

impl Pebble {
    /// Starts an authority whose certificates are valid for this many seconds; every name resolves to this address.
    #[track_caller]
    pub fn start(seconds: u64, leads_to: IpAddr) -> Self {
        Self::start_for(seconds, leads_to, None)
    }

    /// The same with external account binding: accounts need this key id and key.
    #[track_caller]
    pub fn start_for(seconds: u64, leads_to: IpAddr, external: Option<(&str, &str)>) -> Self {
        let home = crate::scratch();
        let host = unused_address().ip();
        certificate(home.path(), host);
        let config = json!({"pebble": {
            "listenAddress": format!("{host}:{DIRECTORY_PORT}"),
            "managementListenAddress": format!("{host}:{ROOTS_PORT}"),
            "certificate": home.path().join("certificate.pem"),
            "privateKey": home.path().join("key.pem"),
            "httpPort": HTTP_PORT,
            "tlsPort": TLS_PORT,
            "ocspResponderURL": "",
            "externalAccountBindingRequired": external.is_some(),
            "externalAccountMACKeys": external.iter().copied().collect::<BTreeMap<_, _>>(),
            "certificateValidityPeriod": seconds,
        }});
        let file = home.path().join("pebble.json");
        std::fs::write(file, config.to_string()).expect("a configuration");
        let mut command = Command::new("pebble-challtestsrv");
        command
            .args(["-http01", "", "-https01", "", "-tlsalpn01", ""])
            .args(["-dns01", &format!("{host}:{DNS_PORT}")])
            .args(["-management", &format!("{host}:{MANAGEMENT_PORT}")])
            .args(["-defaultIPv4", &leads_to.to_string(), "-defaultIPv6", ""]);
        let names = Process::start(command, &home.path().join("names"));
        let mut pebble = Self {
            process: None,
            names,
            host,
            home,
        };
        pebble.restart_without_state();
        pebble
    }

    /// Restarts it after [`kill_authority`](Self::kill_authority): its accounts and orders are lost, and it has another root
    /// certificate.
    #[track_caller]
    pub fn restart_without_state(&mut self) {
        let mut command = Command::new("pebble");
        command
            .arg("-strict")
            .arg("-config")
            .arg(self.home.path().join("pebble.json"))
            .args(["-dnsserver", &format!("{}:{DNS_PORT}", self.host)])
            // By default it waits between validations, and refuses one request in twenty: both would make tests random.
            .env("PEBBLE_VA_NOSLEEP", "1")
            .env("PEBBLE_WFE_NONCEREJECT", "0")
            .env("PEBBLE_AUTHZREUSE", "0");
        self.process = Some(Process::start(command, &self.home.path().join("log")));
        wait_for_work("pebble answers", STARTS_WITHIN, || {
            let url = format!("https://{}:{ROOTS_PORT}/roots/0", self.host);
            let asked = Run::new("curl")
                .args(["-q", "-s", "-k", "-f", &url])
                .output();
            if asked.status.success() {
                std::fs::write(self.root(), asked.text()).expect("a file");
            }
            asked.status.success()
        });
    }

    pub fn kill_authority(&mut self) {
        self.process = None;
    }

    /// Signals the authority, not the name server. Does nothing while it is stopped.
    pub fn signal(&mut self, signal: Signal) {
        if let Some(process) = &mut self.process {
            process.signal(signal);
        }
    }

    /// The value for `directoryurl`.
    pub fn directory(&self) -> String {
        format!("https://{}/dir", self.addr())
    }

    /// Its address, which uses TLS.
    pub fn addr(&self) -> SocketAddr {
        SocketAddr::new(self.host, DIRECTORY_PORT)
    }

    /// The value for `directoryca`: the authority of its own certificate.
    pub fn ca(&self) -> PathBuf {
        self.home.path().join("certificate.pem")
    }

    /// The root certificate of the issued certificates.
    pub fn root(&self) -> PathBuf {
        self.home.path().join("root.pem")
    }

    /// Makes a name resolve to these addresses.
    #[track_caller]
    pub fn resolve(&self, name: &str, to: &[SocketAddr]) {
        let addresses: Vec<_> = to.iter().map(|addr| addr.ip().to_string()).collect();
        let change = json!({"host": name, "addresses": addresses}).to_string();
        // The server adds addresses to earlier ones.
        for what in ["clear-a", "add-a"] {
            let url = format!("http://{}:{MANAGEMENT_PORT}/{what}", self.host);
            curl(&["-d", &change, &url]).answer.expect_status(200);
        }
    }

    /// The number of orders since its start.
    pub fn orders(&self) -> usize {
        self.log().matches("Added order").count()
    }

    /// The number of these orders that failed because no challenge response was found.
    pub fn failed_orders(&self) -> usize {
        self.log().matches("set INVALID by invalid authz").count()
    }

    /// The number of certificates issued since its start.
    pub fn issued(&self) -> usize {
        self.log().matches("Issued certificate serial").count()
    }

    pub fn log(&self) -> String {
        self.process.as_ref().map_or_default(Process::log)
    }

    /// The name server, which can be paused.
    pub fn names(&mut self) -> &mut Process {
        &mut self.names
    }
}

fn certificate(dir: &Path, host: IpAddr) {
    write_rsa_key(&dir.join("key.pem"));
    Run::new("openssl")
        .dir(dir)
        .args(["req", "-x509", "-key", "key.pem", "-sha256"])
        .args(["-days", "30", "-subj", "/CN=pebble"])
        .args(["-addext", &format!("subjectAltName=IP:{host}")])
        .args(["-addext", "basicConstraints=critical,CA:FALSE"])
        .args(["-out", "certificate.pem"])
        .ok();
}
