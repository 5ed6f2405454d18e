//! A host that only DNS identifies gets no secret at an address that DNS no longer confirms.

use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::process::Process;
use roadstead_tests::registry::program;
use roadstead_tests::{Client, Image, Options, Registry, free_port, scratch, wait_until};
use tempfile::TempDir;

const SOON: Duration = Duration::from_mins(1);

/// The names of one process. As under Docker, the look-up of an unknown name ends with `SERVFAIL`.
struct Names(TempDir);

impl Names {
    /// `host.test` has the loopback address.
    fn start() -> Self {
        let names = Self(scratch());
        let home = names.0.path();
        let resolv_conf = format!("nameserver {}\nsearch .\n", failing_name_server());
        fs::write(home.join("resolv.conf"), resolv_conf).expect("a file");
        fs::write(home.join("nsswitch.conf"), "hosts: files dns\n").expect("a file");
        names.add();

        let script = format!(
            "#!/bin/sh\nexec unshare --mount sh -c 'for file in hosts nsswitch.conf resolv.conf; do \
             mount --bind \"$0/$file\" \"/etc/$file\" || exit; done; exec \"$@\"' '{}' '{}' \"$@\"\n",
            home.display(),
            program().display()
        );
        fs::write(names.program(), script).expect("a file");
        fs::set_permissions(names.program(), fs::Permissions::from_mode(0o755)).expect("a mode");
        names
    }

    /// Runs Roadstead with these names.
    fn program(&self) -> PathBuf {
        self.0.path().join("roadstead")
    }

    fn add(&self) {
        fs::write(self.0.path().join("hosts"), "127.0.0.1 host.test\n").expect("a file");
    }

    fn remove(&self) {
        fs::write(self.0.path().join("hosts"), "").expect("a file");
    }
}

/// The port is fixed, so each test has its own address on the loopback.
fn failing_name_server() -> Ipv4Addr {
    let [high, low] = free_port().to_be_bytes();
    let address = Ipv4Addr::new(127, 53, high, low);
    let socket = UdpSocket::bind((address, 53)).expect("port 53 (needs root)");
    std::thread::spawn(move || {
        let mut message = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut message) {
            // The flags of a response with the code 2 (RFC 1035, section 4.1.1).
            message[2..4].copy_from_slice(&[0x81, 0x82]);
            let _client_gone = socket.send_to(&message[..length], client);
        }
    });
    address
}

/// Closes each connection, so that each request needs a new one.
fn host() -> (MockServer, String) {
    let server = MockServer::start(|request| {
        let status = if request.path().contains("/manifests/") {
            404
        } else {
            200
        };
        Response::new(status).header("Docker-Distribution-API-Version", "registry/2.0")
    });
    let name = format!("host.test:{}", server.addr().port());
    (server, name)
}

fn has_received(server: &MockServer, word: &str) -> bool {
    let requests = server.requests();
    requests
        .iter()
        .any(|request| request.path().contains(word) || request.text().contains(word))
}

#[test]
fn a_webhook_waits_until_dns_confirms_its_address() {
    let names = Names::start();
    let (server, name) = host();
    let endpoint = format!("{{name: hook, url: 'http://{name}/', timeout: 30s, backoff: 100ms}}");
    let yaml = format!("notifications: {{endpoints: [{endpoint}]}}");
    let registry = Registry::roadstead(Options::default().program(names.program()).yaml(&yaml));
    let image = Image::new(1).build();
    registry.repository("earlier").push("last-event", &image);
    wait_until("the events arrive", SOON, || {
        has_received(&server, "last-event")
    });

    names.remove();
    wait_until("the delivery fails", SOON, || {
        registry.repository("later").push("v1", &image);
        registry.log().contains("dns error")
    });
    registry.repository("withheld").push("v1", &image);
    assert!(!has_received(&server, "withheld"));

    names.add();
    wait_until("the events follow", SOON, || {
        has_received(&server, "withheld")
    });
}

#[test]
fn a_mirror_does_not_ask_the_former_address_of_its_upstream() {
    let names = Names::start();
    let (server, name) = host();
    let yaml = format!("proxy: {{remoteurl: 'http://{name}', username: ann, password: s3cret}}");
    let registry = Registry::roadstead(Options::default().program(names.program()).yaml(&yaml));
    registry
        .repository("earlier")
        .manifest("v1")
        .expect_status(404);
    assert!(has_received(&server, "earlier"));

    names.remove();
    wait_until("the upstream counts as unreachable", SOON, || {
        let tag = format!("v{}", server.requests().len());
        registry.repository("later").manifest(&tag).status == 503
    });
    registry
        .repository("withheld")
        .manifest("v1")
        .expect_status(503);
    assert!(!has_received(&server, "withheld"));
}

#[test]
fn a_gateway_forwards_nothing_to_the_former_address_of_a_node() {
    for prefix in ["", "dns://"] {
        let names = Names::start();
        let (server, name) = host();
        let port = free_port();
        let config = names.0.path().join("gateway.yml");
        let settings = format!(
            "version: 0.1\ngateway:\n  addr: 127.0.0.1:{port}\n  upstreams: ['{prefix}{name}']\n  \
             health: {{expect: 200, interval: 200ms, timeout: 10s, slowstart: 0}}\n"
        );
        fs::write(&config, settings).expect("a configuration");

        let mut command = Command::new(names.program());
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command
            .arg("gateway")
            .arg(&config)
            .current_dir(names.0.path());
        let _gateway = Process::start(command, &names.0.path().join("log"));
        let client = Client::new(&format!("http://127.0.0.1:{port}"));
        let has_status = |path: &str, status: u16| {
            let answer = client.call("GET", path).try_send();
            answer.is_some_and(|answer| answer.status == status)
        };
        wait_until("a request is forwarded", SOON, || {
            has_status("/v2/earlier/tags/list", 200)
        });

        names.remove();
        wait_until("the node counts as down", SOON, || {
            has_status("/readyz", 503)
        });
        assert!(!has_status("/v2/withheld/tags/list", 200));
        assert!(!has_received(&server, "withheld"));

        names.add();
        wait_until("the node is back", SOON, || {
            has_status("/v2/later/tags/list", 200)
        });
    }
}
