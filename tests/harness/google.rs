//! An emulator of Google Cloud Storage for one test: fake-gcs-server, behind a [`gate`] with rules that it lacks.

pub mod exchange;
mod gate;
mod signed;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::free_port;
use crate::process::Process;
use crate::registry::target_profile;
use crate::run::Run;
use crate::wait::wait_for_work;
use gate::Gate;
pub use gate::{GoogleProfile, GoogleQuirk};

/// The bucket of each server. Errors about its objects contain this name, and so the word "bucket".
pub const BUCKET: &str = "images-bucket";
/// The service account whose key signs URLs.
const ACCOUNT: &str = "registry@tests.iam.gserviceaccount.com";

const START: Duration = Duration::from_mins(2);

/// A running server with an empty bucket, in memory. Dropping it kills the process.
#[derive(Debug)]
pub struct Google {
    _process: Process,
    home: TempDir,
    gate: Gate,
}

impl Google {
    #[track_caller]
    pub fn start() -> Self {
        Self::with_profile(GoogleProfile::Standard)
    }

    #[track_caller]
    pub fn with_profile(profile: GoogleProfile) -> Self {
        let (home, port) = (crate::scratch(), free_port());
        let emulator = SocketAddr::from(([127, 0, 0, 1], port));
        let gate = Gate::to(emulator, profile, &key_pair(home.path()));
        let mut command = Command::new(program());
        command
            .args(["-scheme", "http", "-host", "127.0.0.1", "-port"])
            .arg(port.to_string())
            .args(["-backend", "memory", "-log-level", "warn", "-public-host"])
            .arg(gate.addr().to_string())
            .current_dir(home.path());
        let process = Process::start(command, &home.path().join("log"));
        let google = Self {
            _process: process,
            home,
            gate,
        };
        wait_for_work("the emulator has a bucket", START, || {
            let url = format!("{}/storage/v1/b?project=tests", google.url());
            let body = json!({ "name": BUCKET }).to_string();
            let made = ureq::post(&url).header("content-type", "application/json");
            made.send(body).is_ok()
        });
        google
    }

    /// The address of the service, for `STORAGE_EMULATOR_HOST`.
    pub fn addr(&self) -> SocketAddr {
        self.gate.addr()
    }

    /// Replaces the quirks; at first there are none.
    pub fn set(&self, quirks: &[GoogleQuirk]) {
        quirks.clone_into(&mut crate::gate::locked(&self.gate.quirks));
    }

    fn url(&self) -> String {
        format!("http://{}", self.addr())
    }

    /// The file with the key of a service account.
    pub fn key_file(&self) -> PathBuf {
        self.home.path().join("key.json")
    }

    /// The names with this prefix.
    #[track_caller]
    pub fn names(&self, prefix: &str) -> Vec<String> {
        let prefix = prefix.replace('/', "%2F");
        let url = format!("{}/storage/v1/b/{BUCKET}/o?prefix={prefix}", self.url());
        let mut listed = ureq::get(&url).call().expect("a listing");
        let listed = listed.body_mut().read_to_string().expect("a listing");
        let listed: Value = serde_json::from_str(&listed).expect("JSON");
        let objects = listed["items"].as_array().into_iter().flatten();
        let names = objects.filter_map(|object| object["name"].as_str());
        names.map(str::to_owned).collect()
    }

    /// The `storage` section of a registry's configuration, with this root directory in the bucket, deletion enabled and
    /// redirects disabled. The registry needs [`addr`](Self::addr) in `STORAGE_EMULATOR_HOST`.
    pub fn storage(&self, root: &str) -> String {
        format!(
            "  gcs:
    bucket: {BUCKET}
    keyfile: {}
    rootdirectory: /{root}
  delete:
    enabled: true
  redirect:
    disable: true
",
            self.key_file().display()
        )
    }
}

/// Writes the file with the key of a service account, and returns its public part.
fn key_pair(home: &Path) -> Vec<u8> {
    let openssl = |args: &[&str]| Run::new("openssl").args(args).dir(home).ok().text();
    let file = home.join("private.pem");
    crate::rsa_keys::write_rsa_key(&file);
    let private = std::fs::read_to_string(file).expect("a key");
    let key = json!({
        "type": "service_account",
        "client_email": ACCOUNT,
        "private_key_id": "1",
        "private_key": private.trim_end(),
    });
    std::fs::write(home.join("key.json"), key.to_string()).expect("a file");
    let pkcs1 = ["-traditional", "-outform", "DER", "-out", "private.der"];
    openssl(&[&["rsa", "-in", "private.pem"], &pkcs1[..]].concat());
    let public = ["-RSAPublicKey_out", "-outform", "DER", "-out", "public.der"];
    openssl(&[&["rsa", "-in", "private.pem"], &public[..]].concat());
    std::fs::read(home.join("public.der")).expect("a key")
}

/// The program that `tests/setup` installs in the target directory.
fn program() -> PathBuf {
    let profile = target_profile();
    let target = profile.parent().expect("the target directory");
    let program = target.join("test-tools/venv/bin/fake-gcs-server");
    assert!(
        program.is_file(),
        "fake-gcs-server is not installed ({} is missing): run tests/setup",
        program.display()
    );
    program
}
