//! Inherited sockets. The tests run this program again as the process that inherits.

use std::io::Read as _;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use roadstead_config::{HostPort, ListenAddr, SystemdVariables, systemd_variables};
use roadstead_listen::{BindError, BindOptions, SystemdSockets, bind};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;

/// A child process that ends with its test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ended_already = self.0.kill();
        let _status = self.0.wait();
    }
}

impl Process {
    /// Runs the test of this name in a process that gets the socket as from systemd.
    fn with(socket: OwnedFd, variables: &str, test: &str) -> Self {
        let script = format!("exec 3<&0 </dev/null; export {variables}; exec \"$0\" \"$@\"");
        let child = Command::new("sh")
            .args(["-c", &script])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", "--ignored", "--nocapture", test])
            .stdin(Stdio::from(socket))
            .stdout(Stdio::piped())
            .spawn();
        Self(child.unwrap())
    }

    fn end(mut self) -> (ExitStatus, String) {
        let mut output = String::new();
        let mut stdout = self.0.stdout.take().unwrap();
        stdout.read_to_string(&mut output).unwrap();
        (self.0.wait().unwrap(), output)
    }
}

fn read(mut stream: impl std::io::Read) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

/// An address that must not be used, since the process inherits a socket.
fn nowhere() -> ListenAddr {
    ListenAddr::Unix("/nowhere/at/all".into())
}

fn any_port() -> ListenAddr {
    ListenAddr::Tcp(HostPort {
        host: Some("127.0.0.1".to_owned()),
        port: 0,
    })
}

fn options(address: ListenAddr, variables: &SystemdVariables) -> BindOptions {
    BindOptions {
        setting: "http.addr",
        address,
        inherited: Some(SystemdSockets::take(variables).unwrap()),
    }
}

/// Stands in for systemd, which receives messages about sockets.
struct Notified(UnixDatagram, TempDir);

impl Notified {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let socket = UnixDatagram::bind(directory.path().join("notify")).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_secs(20)))
            .unwrap();
        Self(socket, directory)
    }

    fn path(&self) -> std::path::PathBuf {
        self.1.path().join("notify")
    }

    fn next(&self) -> String {
        let mut message = [0; 512];
        let length = self.0.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    }
}

#[test]
#[ignore = "runs as the child of the tests below"]
fn child_that_accepts_one_connection() {
    let options = options(nowhere(), &systemd_variables());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let listeners = bind(options).await.unwrap();
        assert_eq!(listeners.len(), 1);
        let flags = rustix::io::fcntl_getfd(&listeners[0]).unwrap();
        let (mut stream, peer) = listeners[0].accept().await.unwrap();
        let report = format!("{} {} {flags:?}", listeners[0], peer.address().is_some());
        stream.write_all(report.as_bytes()).await.unwrap();
    });
}

#[test]
#[ignore = "runs as the child of a test below"]
fn child_with_an_unusable_descriptor() {
    let error = SystemdSockets::take(&systemd_variables()).unwrap_err();
    assert!(matches!(error, BindError::NotInheritable(_)), "{error:?}");
}

#[test]
#[ignore = "runs as the child of a test below"]
fn child_with_another_address() {
    let options = options(any_port(), &systemd_variables());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listeners = runtime.block_on(bind(options)).unwrap();
    assert_ne!(listeners[0].local_addr().unwrap().port(), 0);
}

#[test]
fn an_inherited_tcp_socket_replaces_the_address() {
    let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    let process = Process::with(
        socket.into(),
        "LISTEN_PID=$$ LISTEN_FDS=1",
        "activation::child_that_accepts_one_connection",
    );
    let client = TcpStream::connect_timeout(&address, Duration::from_secs(20)).unwrap();
    client
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    assert_eq!(read(client), format!("{address} true FdFlags(CLOEXEC)"));
    let (status, output) = process.end();
    assert!(status.success(), "{output}");
}

#[test]
fn an_inherited_unix_socket_replaces_the_address() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("activated.sock");
    let socket = UnixListener::bind(&path).unwrap();
    let process = Process::with(
        socket.into(),
        "LISTEN_PID=$$ LISTEN_FDS=1",
        "activation::child_that_accepts_one_connection",
    );
    let client = UnixStream::connect(&path).unwrap();
    client
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    assert_eq!(
        read(client),
        format!("{} false FdFlags(CLOEXEC)", path.display())
    );
    let (status, output) = process.end();
    assert!(status.success(), "{output}");
}

#[test]
fn descriptors_that_do_not_listen_are_refused() {
    let (one, _other) = UnixStream::pair().unwrap();
    let null = std::fs::File::open("/dev/null").unwrap();
    for handed_over in [OwnedFd::from(one), OwnedFd::from(null)] {
        let process = Process::with(
            handed_over,
            "LISTEN_PID=$$ LISTEN_FDS=1",
            "activation::child_with_an_unusable_descriptor",
        );
        let (status, output) = process.end();
        assert!(status.success(), "{output}");
        assert!(output.contains("1 passed"), "{output}");
    }
}

#[tokio::test]
async fn systemd_keeps_the_listeners_of_an_address() {
    let systemd = Notified::new();
    let variables = SystemdVariables {
        notify_socket: Some(systemd.path().into()),
        ..SystemdVariables::default()
    };
    let listeners = bind(options(any_port(), &variables)).await.unwrap();
    assert_eq!(listeners.len(), 1);
    assert_eq!(systemd.next(), "FDSTORE=1\nFDNAME=listener 127.0.0.1|0\n");
}

#[test]
fn kept_listeners_serve_an_unchanged_address() {
    let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    let process = Process::with(
        socket.into(),
        "LISTEN_PID=$$ LISTEN_FDS=1 LISTEN_FDNAMES='listener /nowhere/at/all'",
        "activation::child_that_accepts_one_connection",
    );
    let client = TcpStream::connect_timeout(&address, Duration::from_secs(20)).unwrap();
    client
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    assert_eq!(read(client), format!("{address} true FdFlags(CLOEXEC)"));
    let (status, output) = process.end();
    assert!(status.success(), "{output}");
}

#[test]
fn listeners_of_a_former_address_are_closed() {
    let systemd = Notified::new();
    let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let variables = format!(
        "LISTEN_PID=$$ LISTEN_FDS=1 LISTEN_FDNAMES='listener localhost|5000' NOTIFY_SOCKET='{}'",
        systemd.path().display()
    );
    let process = Process::with(
        socket.into(),
        &variables,
        "activation::child_with_another_address",
    );
    let (status, output) = process.end();
    assert!(status.success(), "{output}");
    assert_eq!(
        systemd.next(),
        "FDSTOREREMOVE=1\nFDNAME=listener localhost|5000\n"
    );
    assert_eq!(systemd.next(), "FDSTORE=1\nFDNAME=listener 127.0.0.1|0\n");
}

#[tokio::test]
async fn sockets_for_another_process_are_ignored() {
    let own = std::process::id();
    for (listen_pid, listen_fds) in [
        (None, None),
        (None, Some(1)),
        (Some(own), None),
        (Some(own + 1), Some(1)),
        (Some(own), Some(0)),
    ] {
        let variables = SystemdVariables {
            listen_pid,
            listen_fds,
            ..SystemdVariables::default()
        };
        let bound = bind(options(any_port(), &variables)).await.unwrap();
        assert_ne!(bound[0].local_addr().unwrap().port(), 0);
    }
}

#[test]
fn more_than_one_socket_is_refused() {
    let variables = SystemdVariables {
        listen_pid: Some(std::process::id()),
        listen_fds: Some(2),
        ..SystemdVariables::default()
    };
    let error = SystemdSockets::take(&variables).unwrap_err();
    assert!(error.to_string().contains("LISTEN_FDS is 2"), "{error}");
}
