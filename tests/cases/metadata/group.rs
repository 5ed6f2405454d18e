//! Members of the metadata service as processes, and a client that sends them a stream of proposals.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use roadstead_metadata_client::transport::ClusterIdentity;
use roadstead_metadata_client::{
    BUDGET, Command as Proposal, Metadata as _, Outcome, RemoteMetadata, Segment, SessionId,
    SessionOrigin, Timestamp, boot_clock,
};
use roadstead_oci::{Algorithm, Hasher};
use roadstead_tests::process::Process;
use roadstead_tests::registry::built;
use roadstead_tests::{Output, Run, free_port, scratch, wait_until_async};
use serde_json::Value;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub(crate) const SECRET: &str = "hunter2hunter2hunter2";
pub(crate) const DEADLINE: Duration = Duration::from_secs(90);

/// The upload session that [`Stream`] appends to.
pub(crate) const SESSION: SessionId = SessionId([7; 16]);

pub(crate) struct Group {
    /// The program of new members.
    pub(crate) program: std::path::PathBuf,
    pub(crate) home: TempDir,
    pub(crate) peers: BTreeMap<u64, String>,
    pub(crate) running: BTreeMap<u64, Process>,
    /// Variables of new members.
    pub(crate) variables: Vec<(String, String)>,
    starts: usize,
    /// Whether each member has a debug address.
    has_debug: bool,
    /// Whether the processes have `cluster.tls` in place of a secret.
    has_tls: bool,
}

impl Group {
    /// Defines members with these ids, which are all initial members of the group.
    pub(crate) fn new(ids: impl IntoIterator<Item = u64>) -> Self {
        let addr = || format!("127.0.0.1:{}", free_port());
        let peers = ids.into_iter().map(|id| (id, addr())).collect();
        Self {
            home: scratch(),
            peers,
            running: BTreeMap::new(),
            variables: Vec::new(),
            starts: 0,
            program: built("roadstead"),
            has_debug: false,
            has_tls: false,
        }
    }

    pub(crate) fn with_debug(mut self) -> Self {
        self.has_debug = true;
        self
    }

    /// Creates an authority, and one certificate for all processes.
    pub(crate) fn with_tls(mut self) -> Self {
        let key = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30";
        for rest in [
            "-subj /CN=authority -keyout ca.key -out ca.pem",
            "-subj /CN=process -keyout key.pem -out certificate.pem -CA ca.pem -CAkey ca.key \
             -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE",
        ] {
            let openssl = Run::new("openssl").dir(self.home.path());
            openssl.args(key.split(' ').chain(rest.split(' '))).ok();
        }
        self.has_tls = true;
        self
    }

    /// The line below `cluster` by which a process proves that it belongs.
    pub(crate) fn identity(&self, secret: &str) -> String {
        let home = self.home.path().display();
        if self.has_tls {
            format!(
                "tls: {{ca: {home}/ca.pem, certificate: {home}/certificate.pem, key: {home}/key.pem}}"
            )
        } else {
            format!("secret: {secret}")
        }
    }

    pub(crate) fn start_all(&mut self) {
        for id in self.peers.clone().into_keys() {
            self.start(id, &[]);
        }
    }

    pub(crate) fn start(&mut self, id: u64, arguments: &[&str]) {
        let config = self.configure(id, SECRET);
        let mut command = Command::new(&self.program);
        command
            .env_clear()
            .envs(self.variables.clone())
            .arg("metadata")
            .args(arguments)
            .arg(config);
        // Each start has its own log file: the log of a killed process may end in the middle of a character.
        self.starts += 1;
        let log = self.home.path().join(format!("{id}-{}.log", self.starts));
        let mut process = Process::start(command, &log);
        process.wait_for_log("the member listens", DEADLINE, |log| {
            log.contains("member listening on").then_some(())
        });
        self.running.insert(id, process);
    }

    /// Writes a member's configuration.
    pub(crate) fn configure(&self, id: u64, secret: &str) -> std::path::PathBuf {
        let peers: Vec<_> = self
            .peers
            .iter()
            .map(|(id, addr)| format!("{id}: '{addr}'"))
            .collect();
        let members: Vec<_> = self
            .peers
            .values()
            .map(|addr| format!("'{addr}'"))
            .collect();
        let text = format!(
            "version: 0.1\ncluster:\n  {}\n  metadata: [{}]\n\
             metadata:\n  id: {id}\n  addr: '{}'\n  dir: {}\n  peers: {{{}}}\n{}",
            self.identity(secret),
            members.join(", "),
            self.peers[&id],
            self.dir(id).display(),
            peers.join(", "),
            if self.has_debug {
                "  debug: {addr: '127.0.0.1:0'}\n"
            } else {
                ""
            }
        );
        let path = self.home.path().join(format!("{id}-{}.yml", secret.len()));
        std::fs::write(&path, text).expect("a configuration");
        path
    }

    pub(crate) fn dir(&self, id: u64) -> std::path::PathBuf {
        self.home.path().join(format!("member-{id}"))
    }

    pub(crate) fn remote(&self) -> Arc<RemoteMetadata> {
        remote_of(self.peers.values().cloned().collect())
    }

    /// Runs `roadstead cluster` with the configuration of this member.
    pub(crate) fn cluster(&self, id: u64, arguments: &[&str]) -> Run {
        let config = self.configure(id, SECRET);
        Run::new(built("roadstead"))
            .arg("cluster")
            .args(arguments)
            .arg("--config")
            .arg(config)
    }

    /// The field `group` of `cluster status --json`.
    pub(crate) fn status(&self, id: u64) -> Value {
        let output: Output = self.cluster(id, &["status", "--json"]).output();
        output.json()["group"].clone()
    }

    /// Waits for a leader other than `not`, as member `asking` reports it.
    pub(crate) fn leader(&self, asking: u64, not: Option<u64>) -> u64 {
        roadstead_tests::wait_for("a member leads", DEADLINE, || {
            let leader = self.status(asking)["leader"].as_u64()?;
            (Some(leader) != not).then_some(leader)
        })
    }

    pub(crate) fn kill(&mut self, id: u64) {
        self.running.remove(&id).expect("a running member").kill();
    }
}

/// A client of these members.
pub(crate) fn remote_of(members: Vec<String>) -> Arc<RemoteMetadata> {
    let identity =
        Arc::new(ClusterIdentity::from_secrets(SECRET.as_bytes(), None).expect("an identity"));
    Arc::new(RemoteMetadata::over(identity, members, BUDGET, boot_clock()).expect("a client"))
}

/// A writer that sends each proposal after the response to the previous one, and retries without a response.
pub(crate) struct Stream {
    remote: Arc<RemoteMetadata>,
    acknowledged: Arc<AtomicU64>,
    longest: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Stream {
    pub(crate) async fn start(remote: Arc<RemoteMetadata>) -> Self {
        let opened = present(&remote).await;
        let (acknowledged, longest) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let stop = Arc::new(AtomicBool::new(false));
        let task = {
            let (remote, acknowledged) = (Arc::clone(&remote), Arc::clone(&acknowledged));
            let (longest, stop) = (Arc::clone(&longest), Arc::clone(&stop));
            tokio::spawn(async move {
                let mut from = 0;
                let mut last = Instant::now();
                while !stop.load(Ordering::Relaxed) {
                    match remote.propose(append(opened, from)).await {
                        Ok(outcome) => {
                            assert_eq!(outcome, Outcome::Appended { offset: from + 1 });
                            from += 1;
                            acknowledged.store(from, Ordering::Relaxed);
                            let took =
                                u64::try_from(last.elapsed().as_millis()).unwrap_or(u64::MAX);
                            longest.fetch_max(took, Ordering::Relaxed);
                            last = Instant::now();
                        }
                        // The outcome is unknown, and a repeated proposal is harmless.
                        Err(_unavailable) => {}
                    }
                }
            })
        };
        Self {
            remote,
            acknowledged,
            longest,
            stop,
            task,
        }
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until the group acknowledges 20 more proposals, and prints the longest wait for a response since the last
    /// call.
    pub(crate) async fn goes_on(&self, what: &str) {
        let goal = self.acknowledged() + 20;
        let sentence = format!("the group acknowledges proposals after {what}");
        wait_until_async(&sentence, DEADLINE, async || self.acknowledged() >= goal).await;
        let longest = self.longest.swap(0, Ordering::Relaxed);
        eprintln!("{what}: the longest wait for an answer was {longest} ms");
    }

    /// Stops, and checks that the session has each acknowledged segment once, in order.
    pub(crate) async fn check(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("the stream's task");
        let acknowledged = self.acknowledged.load(Ordering::Relaxed);
        assert!(acknowledged > 0, "no proposal was acknowledged");
        let segments = self.remote.segments(SESSION).await.expect("segments");
        let staging_keys: Vec<_> = segments
            .into_iter()
            .map(|segment| segment.staging_key)
            .collect();
        let expected: Vec<_> = (0..acknowledged)
            .map(|from| format!("place-{from}"))
            .collect();
        assert!(
            staging_keys == expected,
            "expected {acknowledged} acknowledged segments in order, found {} segments",
            staging_keys.len()
        );
    }
}

/// Waits for a leader, and returns its time.
pub(crate) async fn present(remote: &RemoteMetadata) -> Timestamp {
    let begun = Instant::now();
    loop {
        match remote.now().await {
            Ok(now) => return now,
            Err(error) => assert!(
                begun.elapsed() < DEADLINE,
                "the group has no leader: {error}"
            ),
        }
    }
}

pub(crate) fn append(opened: Timestamp, from: u64) -> Proposal {
    Proposal::Append {
        origin: SessionOrigin {
            session: SESSION,
            repository: "a/b".parse().expect("a name"),
            opened,
        },
        from,
        segment: Segment {
            staging_key: format!("place-{from}"),
            length: 1,
        },
        state: Hasher::new(Algorithm::Sha256).save(),
    }
}
