//! A bucket for one test at `SeaweedFS`, an object store with the S3 API.
//!
//! `tests/run` starts one server for all tests. Without it, each test starts its own.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use roadstead_util::{since_epoch, system_clock};
use tempfile::TempDir;

use crate::free_ports;
use crate::process::Process;
use crate::registry::target_profile;
use crate::run::Run;
use crate::wait::wait_for_work;

/// The access key and secret of an identity with all permissions.
pub const ADMIN: (&str, &str) = ("admins-key", "a-secret-of-the-tests");
/// The access key and secret of an identity that can only read.
pub const READER: (&str, &str) = ("readers-key", "another-secret-of-the-tests");

/// The variable with the address of the server that all tests share.
const SHARED: &str = "ROADSTEAD_SHARED_SEAWEED";

/// The servers within the process, in the order of their ports.
const SERVERS: [&str; 4] = ["master", "volume", "filer", "s3"];

/// The characters that a signature requires to be escaped.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A cold start takes three seconds on an idle machine.
const START: Duration = Duration::from_mins(2);

/// The name of this process's bucket at each server. The test runner gives each test a process.
pub fn bucket() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        // Process ids repeat within a run.
        let seconds = since_epoch(system_clock()()).as_secs();
        let digits = format!("{}{seconds}", std::process::id());
        // Tests search outputs for numbers.
        let letters = digits.bytes().map(|digit| char::from(digit - b'0' + b'q'));
        "images-".chars().chain(letters).collect()
    });
    &NAME
}

/// A bucket, which is removed when it is dropped.
#[derive(Debug)]
pub struct Seaweed {
    /// `None` at the shared server.
    server: Option<Server>,
    home: TempDir,
    addr: SocketAddr,
}

#[derive(Debug)]
struct Server {
    process: Process,
    ports: [u16; 8],
}

impl Seaweed {
    /// A bucket at the shared server, if there is one. Further buckets of a process have the same name, so they get
    /// dedicated servers.
    #[track_caller]
    pub fn start() -> Self {
        static IS_TAKEN: AtomicBool = AtomicBool::new(false);
        let shared = std::env::var_os(SHARED).filter(|_| !IS_TAKEN.swap(true, Ordering::Relaxed));
        let Some(addr) = shared else {
            return Self::dedicated();
        };
        let mut seaweed = Self {
            server: None,
            home: crate::scratch(),
            addr: addr.to_string_lossy().parse().expect(SHARED),
        };
        seaweed.wait_until_ready();
        seaweed
    }

    /// A bucket at a server of its own, for a test that stops the server or puts it under load.
    #[track_caller]
    pub fn dedicated() -> Self {
        let home = crate::scratch();
        let data = home.path().join("data");
        std::fs::create_dir(&data).expect("a directory");
        let config = home.path().join("s3.json");
        std::fs::write(&config, identities()).expect("a configuration");
        let ports = free_ports::<8>();
        let process = serve(&home, &ports);
        let mut seaweed = Self {
            server: Some(Server { process, ports }),
            home,
            addr: SocketAddr::from(([127, 0, 0, 1], ports[6])),
        };
        seaweed.wait_until_ready();
        seaweed
    }

    #[track_caller]
    fn server(&mut self) -> &mut Server {
        let server = self.server.as_mut();
        server.expect("a test that stops its server uses Seaweed::dedicated")
    }

    #[track_caller]
    fn wait_until_ready(&mut self) {
        wait_for_work("SeaweedFS accepts objects", START, || {
            let ended = self.server.as_mut().and_then(|it| it.process.ended());
            assert!(ended.is_none(), "SeaweedFS ended: {ended:?}");
            self.can_write()
        });
    }

    /// Starts a [dedicated](Self::dedicated) server again after it was killed, with its data.
    #[track_caller]
    pub fn restart(&mut self) {
        let ports = self.server().ports;
        self.server().process = serve(&self.home, &ports);
        self.wait_until_ready();
    }

    /// Tries to write an object. The first object creates the bucket.
    fn can_write(&self) -> bool {
        let file = self.home.path().join("first");
        std::fs::write(&file, "x").expect("a file");
        let put = self.curl_status().arg("--upload-file").arg(&file);
        let output = put.arg(self.url("elsewhere/first")).output();
        output.status.success() && output.text() == "200"
    }

    /// As [`curl`](Self::curl), but prints only the status.
    fn curl_status(&self) -> Run {
        self.curl()
            .args(["--output", "/dev/null", "--write-out", "%{http_code}"])
    }

    /// curl with the credentials of [`ADMIN`]; prints the response body.
    fn curl(&self) -> Run {
        let (key, secret) = ADMIN;
        Run::new("curl")
            .args(["--silent", "--disable"])
            .args(["--aws-sigv4", "aws:amz:us-east-1:s3"])
            .args(["--user", &format!("{key}:{secret}")])
            .env("HOME", self.home.path())
    }

    /// The address of the S3 API.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    fn bucket_url(&self) -> String {
        format!("http://{}/{}", self.addr, bucket())
    }

    /// The URL of an object.
    pub fn url(&self, key: &str) -> String {
        format!("{}/{key}", self.bucket_url())
    }

    /// Writes an object.
    #[track_caller]
    pub fn write(&self, key: &str, content: &[u8]) {
        self.write_numbered(key, 1, content);
    }

    /// Writes so many objects, with the numbers from 0 on in place of the key's `#`.
    #[track_caller]
    pub fn write_numbered(&self, key: &str, count: usize, content: &[u8]) {
        let url = self.url(key).replace('#', &format!("[0-{}]", count - 1));
        let file = self.home.path().join("object");
        std::fs::write(&file, content).expect("a file");
        let put = self.curl_status().arg("--upload-file").arg(&file);
        let put = put.deadline(Duration::from_mins(3));
        assert_eq!(put.arg(url).ok().text(), "200".repeat(count), "{key}");
    }

    /// Whether the object exists.
    #[track_caller]
    pub fn has(&self, key: &str) -> bool {
        let head = self.curl_status().arg("--head").arg(self.url(key)).ok();
        head.text() == "200"
    }

    /// The keys with this prefix.
    #[track_caller]
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        let mut keys: Vec<String> = Vec::new();
        loop {
            let after = utf8_percent_encode(keys.last().map_or("", String::as_str), IN_QUERY);
            let prefix = utf8_percent_encode(prefix, IN_QUERY);
            // The signature requires sorted and encoded parameters.
            let query = format!("list-type=2&prefix={prefix}&start-after={after}");
            let url = format!("{}?{query}", self.bucket_url());
            let page = self.curl().arg("--fail").arg(url).ok().text();
            let found = page.split("<Key>").skip(1);
            let found = found.filter_map(|rest| Some(rest.split_once("</Key>")?.0.to_owned()));
            let before = keys.len();
            keys.extend(found);
            if keys.len() == before {
                return keys;
            }
        }
    }

    /// Deletes an object. A dedicated server also frees the space of objects that were deleted before.
    #[track_caller]
    pub fn remove(&self, key: &str) {
        let removed = self.curl_status().args(["--request", "DELETE"]);
        assert_eq!(removed.arg(self.url(key)).ok().text(), "204", "{key}");
        let Some(server) = &self.server else { return };
        let master = format!("http://127.0.0.1:{}", server.ports[0]);
        let vacuum = Run::new("curl").args(["--silent", "--disable", "--fail"]);
        let vacuum = vacuum.args(["--output", "/dev/null"]);
        vacuum
            .arg(format!("{master}/vol/vacuum?garbageThreshold=0.5"))
            .ok();
    }

    /// Enables versioning of the bucket.
    #[track_caller]
    pub fn keep_versions(&self) {
        let file = self.home.path().join("versioning.xml");
        let enabled = r#"<VersioningConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Status>Enabled</Status></VersioningConfiguration>"#;
        std::fs::write(&file, enabled).expect("a file");
        let put = self.curl().arg("--fail").arg("--upload-file").arg(&file);
        put.arg(format!("{}?versioning=", self.bucket_url())).ok();
    }

    /// The number of versions of an object, including delete markers.
    #[track_caller]
    pub fn versions(&self, key: &str) -> usize {
        let prefix = key.replace('/', "%2F");
        let url = format!("{}?prefix={prefix}&versions=", self.bucket_url());
        let output = self.curl().arg("--fail").arg(url).ok().text();
        output.matches(&format!("<Key>{key}</Key>")).count()
    }

    /// Stores a file as an object.
    #[track_caller]
    pub fn put(&self, key: &str, file: &std::path::Path) {
        let put = self.curl().arg("--fail").arg("--upload-file").arg(file);
        put.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
            .arg(self.url(key))
            .ok();
    }

    /// The number of unfinished multipart uploads.
    #[track_caller]
    pub fn multiparts(&self) -> usize {
        let url = format!("{}?uploads=", self.bucket_url());
        let output = self.curl().arg("--fail").arg(url).ok().text();
        output.matches("<UploadId>").count()
    }

    /// Starts a multipart upload, and does not finish it.
    #[track_caller]
    pub fn abandon_multipart(&self, key: &str) {
        let url = format!("{}?uploads=", self.url(key));
        let began = self.curl().args(["--fail", "--request", "POST"]);
        began.arg(url).ok();
    }

    /// The `storage` section of a registry's configuration, with this root directory in the bucket. Roadstead and the
    /// reference registry both accept it.
    pub fn storage(&self, root: &str) -> String {
        storage(&self.addr.to_string(), root)
    }

    /// The process of a [dedicated](Self::dedicated) server, for signals.
    #[track_caller]
    pub fn process(&mut self) -> &mut Process {
        &mut self.server().process
    }
}

/// The sockets that `SeaweedFS` creates in `/tmp` and does not delete.
fn sockets(ports: &[u16; 8]) -> Vec<PathBuf> {
    let of = |(name, port): (&&str, &[u16])| {
        [
            format!("/tmp/seaweedfs-{name}-{}.sock", port[0]).into(),
            format!("/tmp/seaweedfs-{name}-grpc-{}.sock", port[1]).into(),
        ]
    };
    SERVERS.iter().zip(ports.chunks(2)).flat_map(of).collect()
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        // SeaweedFS deletes a bucket with its objects. A second panic would hide the first.
        if self.server.is_none() && !std::thread::panicking() {
            let delete = self.curl().args(["--request", "DELETE"]);
            delete.arg(self.bucket_url()).output();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill();
        for socket in sockets(&self.ports) {
            // SeaweedFS does not create all of them.
            let _absent = std::fs::remove_file(socket);
        }
    }
}

fn serve(home: &TempDir, ports: &[u16; 8]) -> Process {
    let mut command = Command::new(program());
    command
        .args([
            "server",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-filer",
            "-s3",
        ])
        // By default it sends usage statistics to its makers.
        .arg("-master.telemetry=false")
        .args(["-master.volumeSizeLimitMB=128", "-volume.max=4000"])
        .args([
            "-volume.preStopSeconds=0",
            "-s3.autoCreateBucket",
            "-s3.port.iceberg=0",
            "-s3.port.lance=0",
        ])
        .arg(format!("-dir={}", home.path().join("data").display()))
        .arg(format!(
            "-s3.config={}",
            home.path().join("s3.json").display()
        ))
        // SeaweedFS writes logs there, too.
        .env("TMPDIR", home.path());
    for (name, port) in SERVERS.iter().zip(ports.chunks(2)) {
        command.arg(format!("-{name}.port={}", port[0]));
        command.arg(format!("-{name}.port.grpc={}", port[1]));
    }
    Process::start(command, &home.path().join("log"))
}

/// Follows the `storage` section in a case that counts requests. One server in sixty begins its purge of uploads at once,
/// which lists the repositories.
pub const NO_PURGE: &str = "  maintenance: {uploadpurging: {enabled: false}}\n";

/// The `storage` section for the bucket at this address, with deletion enabled and redirects disabled.
pub fn storage(addr: &str, root: &str) -> String {
    let ((key, secret), bucket) = (ADMIN, bucket());
    format!(
        "  s3:
    accesskey: {key}
    secretkey: {secret}
    region: us-east-1
    regionendpoint: http://{addr}
    bucket: {bucket}
    rootdirectory: /{root}
  delete:
    enabled: true
  redirect:
    disable: true
"
    )
}

fn identities() -> String {
    let identity = |(key, secret): (&str, &str), actions: &str| {
        let keys = format!(r#"{{"accessKey":"{key}","secretKey":"{secret}"}}"#);
        format!(r#"{{"name":"{key}","credentials":[{keys}],"actions":[{actions}]}}"#)
    };
    let admin = identity(ADMIN, r#""Admin","Read","Write","List","Tagging""#);
    let reader = identity(READER, r#""Read","List""#);
    format!(r#"{{"identities":[{admin},{reader}]}}"#)
}

/// The program that `tests/setup` installs in the target directory.
pub fn program() -> PathBuf {
    let profile = target_profile();
    let target = profile.parent().expect("the target directory");
    let program = target.join("test-tools/venv/bin/weed");
    assert!(
        program.is_file(),
        "SeaweedFS is not installed ({} is missing): run tests/setup",
        program.display()
    );
    program
}
