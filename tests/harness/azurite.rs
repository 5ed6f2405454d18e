//! Azurite, Microsoft's emulator of Azure Blob Storage, for one test; behind a gate with rules that it lacks.

mod gate;
pub mod identity;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::free_port;
use crate::gate::locked;
use crate::process::Process;
use crate::proxy::certificate;
use crate::registry::target_profile;
use crate::run::Run;
use crate::wait::wait_for_work;
use gate::{AccountState, AzureGate};
pub use gate::{AzureProfile, AzureQuirk};

/// The storage account of each server.
pub const ACCOUNT: &str = "images";
/// The key of the account.
pub const KEY: &str = "dGhlIGtleSBvZiBhIHN0b3JhZ2UgYWNjb3VudCB0aGF0IG9ubHkgdGVzdHMgdXNl";
/// The container of each server.
pub const CONTAINER: &str = "registry";

/// Allows everything in the account until 2099: signed with [`KEY`].
const SIGNATURE: &str = "sv=2021-12-02&ss=b&srt=sco&sp=rwdlacup&se=2099-01-01T00%3A00%3A00Z\
     &sig=iUtf9yNAaaaJ2504E2Oaoa%2BjP3FqAdl%2FBy2bXEBIYVs%3D";

/// A cold start takes four seconds on a busy machine.
const START: Duration = Duration::from_mins(2);

/// A running server with an empty container, in memory. Dropping it kills the process.
#[derive(Debug)]
pub struct Azurite {
    _process: Process,
    _home: TempDir,
    addr: SocketAddr,
    scheme: &'static str,
    /// `None` with TLS.
    gate: Option<AzureGate>,
}

impl Azurite {
    #[track_caller]
    pub fn start() -> Self {
        Self::with_profile(AzureProfile::Flat)
    }

    #[track_caller]
    pub fn with_profile(profile: AzureProfile) -> Self {
        let mut azurite = Self::launch(crate::scratch(), "http", &[]);
        let gate = AzureGate::to(azurite.addr, profile);
        (azurite.addr, azurite.gate) = (gate.addr(), Some(gate));
        azurite
    }

    /// A server with HTTPS and a certificate of its own, and without a gate, which checks the tokens of [`identity::Identity`].
    #[track_caller]
    pub fn with_tokens() -> Self {
        let home = crate::scratch();
        certificate(home.path());
        let files = ["--cert", "certificate.pem", "--key", "key.pem"];
        Self::launch(home, "https", &[&files[..], &["--oauth", "basic"]].concat())
    }

    #[track_caller]
    fn launch(home: TempDir, scheme: &'static str, arguments: &[&str]) -> Self {
        let port = free_port();
        let mut command = Command::new("node");
        command
            .arg(program())
            .args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string()])
            .args(["--inMemoryPersistence", "--disableTelemetry"])
            .args(["--skipApiVersionCheck", "--silent"])
            .args(arguments)
            .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{KEY}"))
            .current_dir(home.path());
        let mut process = Process::start(command, &home.path().join("log"));
        let azurite = Self {
            addr: SocketAddr::from(([127, 0, 0, 1], port)),
            scheme,
            gate: None,
            _home: home,
            _process: {
                process.wait_for_log("it listens", START, |log| {
                    log.contains("successfully listens").then_some(())
                });
                process
            },
        };
        wait_for_work("Azurite has a container", START, || {
            // The certificate is self-signed.
            let curl = Run::new("curl").args(["--silent", "--insecure", "--fail", "--disable"]);
            let url = azurite.signed("", "restype=container&");
            let created = curl.args(["--request", "PUT", "--data", "", &url]).output();
            created.status.success()
        });
        azurite
    }

    fn state(&self) -> std::sync::MutexGuard<'_, AccountState> {
        locked(&self.gate.as_ref().expect("a server with a gate").state)
    }

    /// Replaces the quirks; at first there are none.
    pub fn set(&self, quirks: &[AzureQuirk]) {
        quirks.clone_into(&mut self.state().quirks);
    }

    /// Answers so many of the next requests with `ServerBusy`.
    pub fn be_busy_for(&self, requests: usize) {
        self.state().busy = requests;
    }

    /// As `az storage account revoke-delegation-keys`.
    pub fn revoke_delegation_keys(&self) {
        self.state().key_number += 1;
    }

    /// The address of the service.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The URL of the account.
    pub fn url(&self) -> String {
        format!("{}://{}/{ACCOUNT}", self.scheme, self.addr)
    }

    fn signed(&self, name: &str, query: &str) -> String {
        let name = match name {
            "" => String::new(),
            name => format!("/{name}"),
        };
        format!("{}/{CONTAINER}{name}?{query}{SIGNATURE}", self.url())
    }

    /// Whether the blob exists.
    #[track_caller]
    pub fn has(&self, name: &str) -> bool {
        match ureq::head(&self.signed(name, "")).call() {
            Ok(_) => true,
            Err(ureq::Error::StatusCode(404)) => false,
            Err(error) => panic!("{name}: {error}"),
        }
    }

    /// The names with this prefix.
    #[track_caller]
    pub fn names(&self, prefix: &str) -> Vec<String> {
        let prefix = prefix.replace('/', "%2F");
        let query = format!("restype=container&comp=list&prefix={prefix}&");
        let listed = ureq::get(&self.signed("", &query)).call();
        let listed = listed.expect("a listing").body_mut().read_to_string();
        let listed = listed.expect("a listing");
        let names = listed.split("<Name>").skip(1);
        let names = names.filter_map(|rest| Some(rest.split_once("</Name>")?.0.to_owned()));
        names.collect()
    }

    /// Copies a blob to another name, and removes it.
    #[track_caller]
    pub fn rename(&self, from: &str, to: &str) {
        let copy = ureq::put(&self.signed(to, ""));
        let copy = copy.header("x-ms-copy-source", self.signed(from, ""));
        copy.send_empty().expect("a copy");
        ureq::delete(&self.signed(from, ""))
            .call()
            .expect("removed");
    }

    /// Writes an append blob, as releases 2 and 3 of the reference do.
    #[track_caller]
    pub fn append(&self, name: &str, content: &[u8]) {
        let create = ureq::put(&self.signed(name, ""));
        let create = create.header("x-ms-blob-type", "AppendBlob");
        create.send_empty().expect("an append blob");
        let append = ureq::put(&self.signed(name, "comp=appendblock&"));
        append.send(content).expect("appended");
    }
}

/// The `storage` section for the container at this address, with deletion enabled and redirects disabled.
pub fn storage(addr: SocketAddr, root: &str) -> String {
    format!(
        "  azure:
    accountname: {ACCOUNT}
    accountkey: {KEY}
    container: {CONTAINER}
    serviceurl: http://{addr}/{ACCOUNT}
    rootdirectory: /{root}
  delete:
    enabled: true
  redirect:
    disable: true
"
    )
}

/// The program that `tests/setup` installs in the target directory.
fn program() -> PathBuf {
    let profile = target_profile();
    let target = profile.parent().expect("the target directory");
    let program = target.join("test-tools/azurite/node_modules/azurite/dist/src/blob/main.js");
    assert!(
        program.is_file(),
        "Azurite is not installed ({} is missing): run tests/setup",
        program.display()
    );
    program
}
