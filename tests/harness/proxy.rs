//! Proxies in front of a registry: nginx and haproxy, with their own certificate or as balancers without TLS.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::free_port;
use crate::process::Process;
use crate::registry::search_path;
use crate::rsa_keys::write_rsa_key;
use crate::run::Run;
use crate::wait::{poll, wait_for_work};

/// The time that a proxy has to end after SIGTERM, before it is killed.
const ENDS_WITHIN: Duration = Duration::from_secs(20);

/// The socket at which haproxy reports the state of its servers.
const STATS: &str = "stats";

/// A proxy that listens on 127.0.0.1. Dropping it ends the process.
#[derive(Debug)]
pub struct Proxy {
    process: Process,
    addr: SocketAddr,
    scheme: &'static str,
    home: TempDir,
}

impl Proxy {
    /// nginx with a single location. `location` has its directives, in which `UPSTREAM` stands for the registry's
    /// address.
    #[track_caller]
    pub fn nginx(upstream: SocketAddr, location: &str) -> Self {
        let configuration = |home: &Path, port: u16| {
            let dir = home.display();
            let location = location.replace("UPSTREAM", &upstream.to_string());
            format!(
                "daemon off; worker_processes 1; user root; pid {dir}/pid; error_log stderr warn;
                 events {{ worker_connections 256; }}
                 http {{
                   access_log off;
                   client_body_temp_path {dir}/body; proxy_temp_path {dir}/proxy;
                   fastcgi_temp_path {dir}/f; uwsgi_temp_path {dir}/u; scgi_temp_path {dir}/s;
                   server {{
                     listen 127.0.0.1:{port} ssl;
                     ssl_certificate {dir}/certificate.pem;
                     ssl_certificate_key {dir}/key.pem;
                     client_max_body_size 0;
                     chunked_transfer_encoding on;
                     location / {{ {location} }}
                   }}
                 }}"
            )
        };
        Self::start("nginx", "https", configuration)
    }

    /// nginx without TLS, which sends requests to each of `nodes` in turn, even to failed nodes: it does not retry, and
    /// never marks a node as down. A request fails if its node sends nothing for `timeout` seconds.
    #[track_caller]
    pub fn round_robin(nodes: &[SocketAddr], timeout: u32) -> Self {
        let servers: Vec<String> = nodes
            .iter()
            .map(|node| format!("server {node} max_fails=0;"))
            .collect();
        let servers = servers.join(" ");
        let configuration = |home: &Path, port: u16| {
            let dir = home.display();
            format!(
                "daemon off; worker_processes 1; user root; pid {dir}/pid; error_log stderr crit;
                 events {{ worker_connections 1024; }}
                 http {{
                   access_log off;
                   client_body_temp_path {dir}/body; proxy_temp_path {dir}/proxy;
                   fastcgi_temp_path {dir}/f; uwsgi_temp_path {dir}/u; scgi_temp_path {dir}/s;
                   upstream nodes {{ {servers} }}
                   server {{
                     listen 127.0.0.1:{port};
                     client_max_body_size 0;
                     location / {{
                       proxy_pass http://nodes;
                       proxy_http_version 1.1;
                       proxy_set_header Host $http_host;
                       proxy_request_buffering off;
                       proxy_buffering off;
                       proxy_next_upstream off;
                       proxy_connect_timeout {timeout}s;
                       proxy_read_timeout {timeout}s;
                       proxy_send_timeout {timeout}s;
                     }}
                   }}
                 }}"
            )
        };
        Self::start("nginx", "http", configuration)
    }

    /// haproxy with a single backend and server. `backend` has the backend's other directives.
    #[track_caller]
    pub fn haproxy(upstream: SocketAddr, backend: &str) -> Self {
        let configuration = |home: &Path, port: u16| {
            let both = both(home).display().to_string();
            format!(
                "global\n  maxconn 256\n\
                 defaults\n  mode http\n  timeout connect 5s\n  timeout client 60s\n  timeout server 60s\n\
                 frontend f\n  bind 127.0.0.1:{port} ssl crt {both} alpn h2,http/1.1\n  default_backend b\n\
                 backend b\n  {backend}\n  server s {upstream}\n"
            )
        };
        Self::start("haproxy", "https", configuration)
    }

    /// nginx with a sample configuration of this repository, a file for `/etc/nginx/conf.d`. A free port replaces its
    /// port, and `nodes` replace `node-1:5000` and so on.
    #[track_caller]
    pub fn nginx_as_shipped(sample: &str, nodes: &[SocketAddr]) -> Self {
        let configuration = |home: &Path, port: u16| {
            let dir = home.display().to_string();
            let text = sample
                .replace("listen 443 ssl", &format!("listen 127.0.0.1:{port} ssl"))
                .replace(
                    "/etc/nginx/conf.d/domain.crt",
                    &format!("{dir}/certificate.pem"),
                )
                .replace("/etc/nginx/conf.d/domain.key", &format!("{dir}/key.pem"));
            let text = nodes.iter().zip(1..).fold(text, |text, (node, n)| {
                let name = format!("node-{n}:5000");
                assert!(text.contains(&name), "{name} in {text}");
                text.replace(&name, &node.to_string())
            });
            format!(
                "daemon off; worker_processes 1; user root; pid {dir}/pid; error_log stderr warn;
                 events {{ worker_connections 256; }}
                 http {{
                   access_log off;
                   client_body_temp_path {dir}/body; proxy_temp_path {dir}/proxy;
                   fastcgi_temp_path {dir}/f; uwsgi_temp_path {dir}/u; scgi_temp_path {dir}/s;
                   {text}
                 }}"
            )
        };
        Self::start("nginx", "https", configuration)
    }

    /// haproxy with a sample configuration of this repository. A free port replaces its port, and `nodes` replace
    /// `node-1:5000` and so on.
    #[track_caller]
    pub fn haproxy_as_shipped(sample: &str, nodes: &[SocketAddr]) -> Self {
        let configuration = |home: &Path, port: u16| {
            let both = both(home);
            let instead = |text: String, old: &str, new: &str| {
                assert_eq!(text.matches(old).count(), 1, "{old} in {text}");
                text.replace(old, new)
            };
            let text = instead(
                sample.to_owned(),
                "bind :443 ssl crt /etc/haproxy/registry.pem ",
                &format!("bind 127.0.0.1:{port} ssl crt {} ", both.display()),
            );
            nodes.iter().zip(1..).fold(text, |text, (node, n)| {
                instead(text, &format!(" node-{n}:5000"), &format!(" {node}"))
            })
        };
        Self::start("haproxy", "https", configuration)
    }

    /// haproxy in TCP mode, which forwards connections to those `servers` that are ready according to `/readyz`, and
    /// does not interpret their content. `timeout check` tolerates slow responses: without it, a check that takes
    /// longer than the interval marks the server as down, and on a busy machine even the last server.
    #[track_caller]
    pub fn connections(servers: &[SocketAddr]) -> Self {
        let servers: Vec<String> = (0..)
            .zip(servers)
            .map(|(n, server)| format!("  server s{n} {server}\n"))
            .collect();
        let servers = servers.concat();
        let configuration = |home: &Path, port: u16| {
            let stats = home.join(STATS).display().to_string();
            format!(
                "global\n  maxconn 1024\n  stats socket {stats} level user\n\
                 defaults\n  mode tcp\n  timeout connect 5s\n  timeout check 10s\n  timeout client 10m\n  timeout server 10m\n\
                 frontend f\n  bind 127.0.0.1:{port}\n  default_backend b\n\
                 backend b\n  balance roundrobin\n  retries 3\n  option redispatch 1\n  option httpchk GET /readyz\n\
                   default-server check inter 200ms fall 1 rise 1\n{servers}"
            )
        };
        Self::start("haproxy", "http", configuration)
    }

    /// Whether the haproxy of [`connections`](Self::connections) considers all of its servers ready.
    pub fn all_servers_are_ready(&self) -> bool {
        let Ok(mut socket) = UnixStream::connect(self.home.path().join(STATS)) else {
            return false;
        };
        let mut stats = String::new();
        let queried = socket
            .write_all(b"show stat b 4 -1\n")
            .and_then(|()| socket.read_to_string(&mut stats));
        // The 18th column is the server's state.
        let states = stats
            .lines()
            .filter(|line| line.starts_with("b,s"))
            .map(|line| line.split(',').nth(17));
        let states: Vec<_> = states.collect();
        queried.is_ok() && !states.is_empty() && states.iter().all(|state| *state == Some("UP"))
    }

    fn start(
        program: &str,
        scheme: &'static str,
        configuration: impl Fn(&Path, u16) -> String,
    ) -> Self {
        let args: &[&str] = match program {
            "nginx" => &["-e", "stderr", "-c"],
            _haproxy => &["-db", "-f"],
        };
        let home = crate::scratch();
        if scheme == "https" {
            certificate(home.path());
        }
        let addr = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let file = home.path().join("proxy.conf");
        std::fs::write(&file, configuration(home.path(), addr.port())).expect("a configuration");
        let mut command = Command::new(program);
        command
            .args(args)
            .arg(&file)
            .current_dir(home.path())
            .env_clear()
            .env("PATH", search_path());
        let process = Process::start(command, &home.path().join("log"));
        wait_for_work("the proxy listens", Duration::from_secs(20), || {
            TcpStream::connect(addr).is_ok()
        });
        Self {
            process,
            addr,
            scheme,
            home,
        }
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub fn log(&self) -> String {
        self.process.log()
    }

    /// `https://127.0.0.1:PORT`, or `http`.
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.addr)
    }

    /// The certificate that clients must trust.
    pub fn certificate(&self) -> PathBuf {
        self.home.path().join("certificate.pem")
    }
}

impl Drop for Proxy {
    /// Sends SIGTERM and waits: the workers of nginx outlive a killed master, which needs time to stop them.
    fn drop(&mut self) {
        self.process.signal(Signal::TERM);
        let _ended = poll(ENDS_WITHIN, || self.process.ended());
    }
}

/// Writes certificate and key to one file, as haproxy requires.
fn both(home: &Path) -> PathBuf {
    let both = ["certificate.pem", "key.pem"]
        .map(|file| std::fs::read_to_string(home.join(file)).expect("a file"));
    let path = home.join("both.pem");
    std::fs::write(&path, both.concat()).expect("a file");
    path
}

/// Creates a self-signed certificate for 127.0.0.1 as an operator would: `certificate.pem` and `key.pem`.
#[track_caller]
pub fn certificate(dir: &Path) {
    write_rsa_key(&dir.join("key.pem"));
    Run::new("openssl")
        .dir(dir)
        .args(["req", "-x509", "-key", "key.pem", "-sha256"])
        .args(["-days", "30", "-subj", "/CN=unused"])
        .args(["-addext", "subjectAltName=IP:127.0.0.1,DNS:localhost"])
        .args(["-addext", "basicConstraints=critical,CA:FALSE"])
        .args(["-out", "certificate.pem"])
        .ok();
}
