//! The measured servers, with configurations typical for operators.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use roadstead_mock_http::free_port;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::bare::BareSettings;
use crate::cluster;
use crate::content::ACCEPT;
use crate::http::{Connection, Target};
use crate::machine;
use crate::peers::Peer;
use crate::process::{LOOK_EVERY, Process, pause};
use crate::reaper;
use crate::store;

/// The deadline from the start of a process to its first response.
pub(crate) const STARTS_WITHIN: Duration = Duration::from_mins(1);

/// The kind of server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ServerKind {
    Roadstead,
    /// Three members of the metadata service, and three nodes.
    Cluster,
    /// Three processes that each run all roles.
    Machines,
    /// Debian's `docker-registry`.
    Reference,
    Peer(Peer),
    /// nginx, which serves the registry's files directly: the upper limit.
    Files,
    Gateway,
    NginxProxy,
    HaproxyProxy,
    /// This program as a [bare](crate::bare) registry or mirror.
    Bare,
    BareProxy,
    Earlier(Box<EarlierBuild>),
}

/// One of Roadstead's servers, run by another build.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EarlierBuild {
    name: String,
    role: ServerKind,
    program: String,
}

/// The name of an earlier build's server is that of the present one, followed by this.
pub(crate) const OF_EARLIER_BUILD: &str = ", earlier build";

impl ServerKind {
    /// The same server, run by this other build of Roadstead.
    pub(crate) fn run_by(&self, program: &str) -> Self {
        Self::Earlier(Box::new(EarlierBuild {
            name: format!("{}{OF_EARLIER_BUILD}", self.name()),
            role: self.clone(),
            program: program.to_owned(),
        }))
    }

    /// The kind of server, whichever build runs it.
    pub(crate) fn role(&self) -> &Self {
        match self {
            Self::Earlier(earlier) => &earlier.role,
            other => other,
        }
    }

    /// The build of Roadstead for this server. `present` is the measured one.
    pub(crate) fn build<'a>(&'a self, present: &'a str) -> &'a str {
        match self {
            Self::Earlier(earlier) => &earlier.program,
            _ => present,
        }
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Roadstead => "roadstead",
            Self::Cluster => "roadstead cluster",
            Self::Machines => "roadstead machines",
            Self::Reference => "docker-registry",
            Self::Peer(peer) => &peer.name,
            Self::Files => "nginx (files)",
            Self::Gateway => "roadstead gateway",
            Self::NginxProxy => "nginx (proxy)",
            Self::HaproxyProxy => "haproxy",
            Self::Bare => "bare server",
            Self::BareProxy => "bare proxy",
            Self::Earlier(earlier) => &earlier.name,
        }
    }

    /// Whether the server is Roadstead, with which the others are compared.
    pub(crate) fn is_ours(&self) -> bool {
        matches!(
            self,
            Self::Roadstead | Self::Cluster | Self::Machines | Self::Gateway
        )
    }

    /// The server as a peer on a bucket, if it has a configuration for that.
    pub(crate) fn bucket_peer(&self) -> Option<Peer> {
        match self {
            Self::Reference => Some(Peer::reference()),
            Self::Peer(peer) if peer.has_bucket() => Some(peer.clone()),
            _ => None,
        }
    }

    fn executable<'a>(&'a self, roadstead: &'a str) -> &'a str {
        match self {
            Self::Roadstead | Self::Cluster | Self::Machines | Self::Gateway => roadstead,
            Self::Reference => "docker-registry",
            Self::Peer(peer) => peer.command.first().map_or("", String::as_str),
            Self::Files | Self::NginxProxy => "nginx",
            Self::Bare | Self::BareProxy => "/proc/self/exe",
            Self::HaproxyProxy => "haproxy",
            Self::Earlier(earlier) => &earlier.program,
        }
    }

    pub(crate) fn is_installed(&self, roadstead: &str) -> bool {
        machine::is_installed(self.executable(roadstead))
    }
}

/// A certificate for 127.0.0.1, and a client configuration that trusts it.
#[derive(Debug)]
pub(crate) struct Certificate {
    chain: String,
    key: String,
    pub(crate) client: Arc<ClientConfig>,
}

impl Certificate {
    pub(crate) fn new() -> Result<Self> {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone())?;
        let client = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            chain: made.cert.pem(),
            key: made.signing_key.serialize_pem(),
            client: Arc::new(client),
        })
    }
}

/// The settings of a server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServerOptions<'a> {
    /// The path of `roadstead`.
    pub(crate) roadstead: &'a str,
    /// The storage root.
    pub(crate) root: &'a Path,
    /// The address of the object store, if the images are in a bucket.
    pub(crate) bucket: Option<SocketAddr>,
    /// The beginning of its keys in the bucket.
    pub(crate) prefix: &'a str,
    /// The line `cache` below `storage`, or nothing.
    pub(crate) caches: &'a str,
    /// Roadstead's section `log`. With one, nginx logs no requests either.
    pub(crate) logs: &'a str,
    /// The upstream of a proxy or a mirror.
    pub(crate) upstream: Option<SocketAddr>,
    pub(crate) tls: Option<&'a Certificate>,
    /// Roadstead and nginx leave the encryption to the kernel.
    pub(crate) kernel_tls: bool,
    /// The path that must return 200 before the server counts as started.
    pub(crate) ready: &'a str,
    /// nginx's `tcp_nopush`, as Debian sets it. It delays each range of 64 KiB by 40 ms.
    pub(crate) corks: bool,
    /// Connections that nginx and haproxy allow; they reserve memory for them.
    pub(crate) connections: usize,
}

/// A running server, which is stopped and reaped when it is dropped.
#[derive(Debug)]
pub(crate) struct Server {
    /// The processes, in the order in which they are stopped.
    pub(crate) processes: Vec<Process>,
    pub(crate) target: Target,
    /// The addresses of additional nodes, if any.
    pub(crate) others: Vec<Target>,
    /// The time from its start to its first response.
    pub(crate) started_in: Duration,
    /// The directory with configuration and log.
    pub(crate) home: TempDir,
}

impl Server {
    pub(crate) fn start(program: &ServerKind, setting: ServerOptions<'_>) -> Result<Self> {
        let setting = ServerOptions {
            roadstead: program.build(setting.roadstead),
            ..setting
        };
        let program = program.role();

        if *program == ServerKind::Cluster {
            return cluster::start(setting, "");
        }
        if *program == ServerKind::Machines {
            return cluster::start_machines(setting, "");
        }
        let home = home()?;
        let port = free_port();
        let arguments = configure(program, setting, port, home.path())?;
        let begun = Instant::now();
        let mut process = Process::start(
            program.executable(setting.roadstead),
            &arguments,
            home.path(),
        )?;
        let target = Target {
            tls: setting.tls.map(|tls| Arc::clone(&tls.client)),
            ..Target::plain(local(port))
        };
        answers(&mut process, &target, setting.ready)?;
        Ok(Self {
            processes: vec![process],
            target,
            others: Vec::new(),
            started_in: begun.elapsed(),
            home,
        })
    }

    /// All clients use this proxy from now on. It becomes the first process.
    pub(crate) fn put_behind(&mut self, proxy: Process, target: Target) {
        self.processes.insert(0, proxy);
        self.target = target;
        self.others.clear();
    }

    /// The server of this client: clients are spread over all nodes.
    pub(crate) fn target_of(&self, client: usize) -> &Target {
        let node = client % (self.others.len() + 1);
        let other = node.checked_sub(1).and_then(|at| self.others.get(at));
        other.unwrap_or(&self.target)
    }

    /// The resources that all its processes have used.
    pub(crate) fn used(&self) -> Result<machine::ResourceUsage> {
        let mut all = machine::ResourceUsage::default();
        for process in &self.processes {
            let used = machine::used(process.pid())?;
            all.cpu += used.cpu;
            all.resident += used.resident;
            all.private += used.private;
            all.peak += used.peak;
        }
        Ok(all)
    }

    pub(crate) fn forget_peak(&self) {
        for process in &self.processes {
            machine::forget_peak(process.pid());
        }
    }
}

pub(crate) fn home() -> Result<TempDir> {
    Ok(tempfile::Builder::new()
        .prefix("home-")
        .tempdir_in(reaper::directory()?)?)
}

pub(crate) fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Waits until this path returns 200.
pub(crate) fn answers(process: &mut Process, target: &Target, path: &str) -> Result<()> {
    let begun = Instant::now();
    // Not every registry answers HEAD at its base.
    let method = if path == "/v2/" { "GET" } else { "HEAD" };
    let once = || Connection::open(target)?.call(method, path, ACCEPT, b"");
    while once().map_or(0, |answer| answer.status) != 200 {
        if process.has_ended()? || begun.elapsed() > STARTS_WITHIN {
            bail!(
                "{} does not answer {path}: {}",
                process.name(),
                process.printed()
            );
        }
        pause(LOOK_EVERY);
    }
    Ok(())
}

/// Writes the configuration files of the program, and returns its arguments.
fn configure(
    program: &ServerKind,
    setting: ServerOptions<'_>,
    port: u16,
    home: &Path,
) -> Result<Vec<String>> {
    let text = match program {
        ServerKind::Roadstead => registry(setting, port, home)? + setting.logs,
        ServerKind::Reference => registry(setting, port, home)?,
        ServerKind::Peer(peer) => peer.configuration(setting.root, port),
        ServerKind::Cluster | ServerKind::Machines | ServerKind::Earlier(_) => {
            bail!("{} has no configuration file of its own", program.name())
        }
        ServerKind::Files => nginx(setting, home, port, &files(setting), "")?,
        ServerKind::Gateway => gateway(setting, port, home)? + setting.logs,
        ServerKind::NginxProxy => {
            let pool = format!(
                "upstream node {{ server {}; keepalive 64; }}",
                upstream(setting)?
            );
            nginx(setting, home, port, NGINX_PROXY, &pool)?
        }
        ServerKind::HaproxyProxy => haproxy(setting, &[upstream(setting)?], port, home)?,
        ServerKind::Bare | ServerKind::BareProxy => serde_json::to_string(&BareSettings {
            port,
            root: setting.root.display().to_string(),
            upstream: setting.upstream,
            hashes: *program == ServerKind::Bare,
        })?,
    };
    let file = home.join("config.yml");
    fs::write(&file, text)?;
    let file = file.display().to_string();
    let words = |words: &[&str]| {
        words
            .iter()
            .map(|word| (*word).to_owned())
            .chain([file.clone()])
            .collect()
    };
    Ok(match program {
        ServerKind::Roadstead
        | ServerKind::Reference
        | ServerKind::Cluster
        | ServerKind::Machines
        | ServerKind::Earlier(_) => words(&["serve"]),
        ServerKind::Peer(peer) => peer.arguments(&file, setting.root, port),
        ServerKind::Files | ServerKind::NginxProxy => words(&["-e", "stderr", "-c"]),
        ServerKind::Gateway => words(&["gateway"]),
        ServerKind::HaproxyProxy => words(&["-db", "-f"]),
        ServerKind::Bare | ServerKind::BareProxy => words(&["--bare"]),
    })
}

/// The default configuration of both registries, with logs enabled. With an upstream, they mirror it.
fn registry(setting: ServerOptions<'_>, port: u16, home: &Path) -> Result<String> {
    let tls = tls_setting(setting, home)?;
    let proxy = setting.upstream.map_or_else(String::new, |addr| {
        format!("proxy:\n  remoteurl: http://{addr}\n")
    });
    Ok(format!(
        "version: 0.1\nstorage:\n{}  delete:\n    enabled: true\nhttp:\n  addr: 127.0.0.1:{port}\n{tls}{proxy}",
        storage(setting)
    ))
}

/// The lines below `storage`.
pub(crate) fn storage(setting: ServerOptions<'_>) -> String {
    let driver = match setting.bucket {
        Some(addr) => store::driver(addr, setting.prefix),
        None => format!(
            "  filesystem:\n    rootdirectory: {}\n",
            setting.root.display()
        ),
    };
    driver + setting.caches
}

/// The key `tls` of a registry or a gateway.
pub(crate) fn tls_setting(setting: ServerOptions<'_>, home: &Path) -> Result<String> {
    Ok(match certificate(setting, home)? {
        None => String::new(),
        Some((certificate, key)) => {
            format!(
                "  tls: {{certificate: {}, key: {}{}}}\n",
                certificate.display(),
                key.display(),
                if setting.kernel_tls {
                    ", kernel: true"
                } else {
                    ""
                }
            )
        }
    })
}

fn gateway(setting: ServerOptions<'_>, port: u16, home: &Path) -> Result<String> {
    let tls = tls_setting(setting, home)?;
    Ok(format!(
        "version: 0.1\ngateway:\n  addr: 127.0.0.1:{port}\n  upstreams: ['{}']\n{tls}  \
         health: {{expect: 200, interval: 200ms, slowstart: 0}}\n",
        upstream(setting)?
    ))
}

pub(crate) fn haproxy(
    setting: ServerOptions<'_>,
    upstreams: &[SocketAddr],
    port: u16,
    home: &Path,
) -> Result<String> {
    let servers: Vec<String> = upstreams
        .iter()
        .map(|addr| format!("  server s{} {addr}\n", addr.port()))
        .collect();
    let tls = match setting.tls {
        None => String::new(),
        Some(tls) => {
            // Certificate and key in one file, as haproxy requires.
            let both = home.join("both.pem");
            fs::write(&both, format!("{}{}", tls.chain, tls.key))?;
            format!(" ssl crt {}", both.display())
        }
    };
    Ok(format!(
        "global\n  maxconn {}\n\
         defaults\n  mode http\n  option splice-response\n  timeout connect 5s\n  timeout client 60s\n  timeout server 60s\n\
         frontend f\n  bind 127.0.0.1:{port}{tls}\n  default_backend b\n\
         backend b\n  balance roundrobin\n{}",
        setting.connections,
        servers.concat()
    ))
}

const NGINX_PROXY: &str = "proxy_pass http://node; proxy_http_version 1.1; proxy_set_header Connection ''; \
    proxy_set_header Host $http_host; proxy_max_temp_file_size 0;";

fn files(setting: ServerOptions<'_>) -> String {
    let nopush = if setting.corks { "on" } else { "off" };
    format!(
        "root {}; sendfile on; tcp_nopush {nopush};",
        setting.root.display()
    )
}

fn nginx(
    setting: ServerOptions<'_>,
    home: &Path,
    port: u16,
    location: &str,
    more: &str,
) -> Result<String> {
    let (listen, connections) = (listen(setting, port, home)?, setting.connections);
    let home = home.display();
    let log = if setting.logs.is_empty() {
        &format!("{home}/access")
    } else {
        "off"
    };
    Ok(format!(
        "daemon off; worker_processes auto; user root; pid {home}/pid; error_log stderr warn;
         events {{ worker_connections {connections}; }}
         http {{
           access_log {log};
           client_body_temp_path {home}/body; proxy_temp_path {home}/proxy;
           fastcgi_temp_path {home}/f; uwsgi_temp_path {home}/u; scgi_temp_path {home}/s;
           {more}
           server {{
             {listen}
             client_max_body_size 0; keepalive_requests 1000000;
             location / {{ {location} }}
           }}
         }}"
    ))
}

fn listen(setting: ServerOptions<'_>, port: u16, home: &Path) -> Result<String> {
    Ok(match certificate(setting, home)? {
        None => format!("listen 127.0.0.1:{port};"),
        Some((certificate, key)) => format!(
            "listen 127.0.0.1:{port} ssl; ssl_protocols TLSv1.3; ssl_certificate {}; ssl_certificate_key {};{}",
            certificate.display(),
            key.display(),
            if setting.kernel_tls {
                " ssl_conf_command Options KTLS;"
            } else {
                ""
            }
        ),
    })
}

fn certificate(setting: ServerOptions<'_>, home: &Path) -> Result<Option<(PathBuf, PathBuf)>> {
    let Some(tls) = setting.tls else {
        return Ok(None);
    };
    let (certificate, key) = (home.join("certificate.pem"), home.join("key.pem"));
    fs::write(&certificate, &tls.chain)?;
    fs::write(&key, &tls.key)?;
    Ok(Some((certificate, key)))
}

fn upstream(setting: ServerOptions<'_>) -> Result<SocketAddr> {
    setting.upstream.context("a proxy needs an upstream")
}
