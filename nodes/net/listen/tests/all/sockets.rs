//! TCP and unix sockets.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use roadstead_config::{HostPort, ListenAddr};
use roadstead_listen::{BindError, BindOptions, Listener, Peer, bind};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::time::timeout;

use crate::server::SOON;

fn tcp(host: Option<&str>, port: u16) -> BindOptions {
    BindOptions {
        setting: "http.addr",
        address: ListenAddr::Tcp(HostPort {
            host: host.map(str::to_owned),
            port,
        }),
        inherited: None,
    }
}

fn unix(path: &Path) -> BindOptions {
    BindOptions {
        setting: "http.addr",
        address: ListenAddr::Unix(path.to_owned()),
        inherited: None,
    }
}

fn port(listener: &Listener) -> u16 {
    listener.local_addr().unwrap().port()
}

/// Whether this machine has IPv6 on its loopback interface.
fn has_ipv6() -> bool {
    std::net::TcpListener::bind("[::1]:0").is_ok()
}

#[tokio::test]
async fn without_a_host_every_address_is_served() {
    let listener = bind(tcp(None, 0)).await.unwrap().remove(0);
    let port = port(&listener);
    let mut loopbacks = vec![IpAddr::V4(Ipv4Addr::LOCALHOST)];
    if has_ipv6() {
        assert_eq!(listener.to_string(), format!("[::]:{port}"));
        loopbacks.push("::1".parse().unwrap());
    }
    for loopback in loopbacks {
        let client = TcpStream::connect((loopback, port)).await.unwrap();
        let (_stream, peer) = listener.accept().await.unwrap();
        // The IPv4 address of an IPv4 client, not the mapped IPv6 address that the socket reports.
        assert_eq!(peer, Peer::Tcp(client.local_addr().unwrap()));
    }
}

#[tokio::test]
async fn a_single_address_is_served_alone() {
    let listener = bind(tcp(Some("0.0.0.0"), 0)).await.unwrap().remove(0);
    let address = listener.local_addr().unwrap();
    assert_eq!(address.ip(), Ipv4Addr::UNSPECIFIED);
    assert_eq!(listener.to_string(), format!("0.0.0.0:{}", address.port()));
}

#[tokio::test]
async fn localhost_is_both_loopback_addresses_on_one_port() {
    let listeners = bind(tcp(Some("localhost"), 0)).await.unwrap();
    assert_eq!(listeners.len(), if has_ipv6() { 2 } else { 1 });
    for listener in &listeners {
        let address = listener.local_addr().unwrap();
        assert!(address.ip().is_loopback());
        assert_eq!(address.port(), port(&listeners[0]));
    }
}

#[tokio::test]
async fn an_address_in_use_is_reported_with_its_setting() {
    let first = bind(tcp(Some("127.0.0.1"), 0)).await.unwrap().remove(0);
    let port = port(&first);
    for host in [None, Some("127.0.0.1"), Some("localhost")] {
        let error = bind(tcp(host, port)).await.unwrap_err();
        assert!(matches!(error, BindError::InUse { .. }), "{error:?}");
        let address = format!("{}:{port}", host.unwrap_or_default());
        let message = error.to_string();
        assert!(
            message.starts_with(&format!("http.addr: {address} is in use")),
            "{message}"
        );
    }
}

#[tokio::test]
async fn an_address_of_another_machine_is_refused() {
    // TEST-NET-1 (RFC 5737), which no machine has.
    let error = bind(tcp(Some("192.0.2.1"), 0)).await.unwrap_err();
    let message = error.to_string();
    assert!(
        message.starts_with("http.addr: cannot listen on 192.0.2.1:0"),
        "{message}"
    );
}

#[tokio::test]
async fn tcp_responses_are_sent_without_delay() {
    let listener = bind(tcp(Some("127.0.0.1"), 0)).await.unwrap().remove(0);
    let address: SocketAddr = listener.local_addr().unwrap();
    let _client = TcpStream::connect(address).await.unwrap();
    let (stream, _peer) = listener.accept().await.unwrap();
    assert!(stream.is_write_vectored());
    let roadstead_listen::Stream::Tcp(stream) = stream else {
        panic!("not TCP");
    };
    assert!(stream.nodelay().unwrap());
}

#[tokio::test]
async fn a_unix_socket_serves_with_the_mode_of_the_umask() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("registry.sock");
    let listener = bind(unix(&path)).await.unwrap().remove(0);
    assert_eq!(listener.to_string(), path.display().to_string());
    assert_eq!(listener.local_addr(), None);
    // The umask has the same effect on a directory, apart from the sticky bits.
    std::fs::create_dir(directory.path().join("d")).unwrap();
    let mode = |name: &str| {
        let found = std::fs::metadata(directory.path().join(name)).unwrap();
        found.permissions().mode() & 0o777
    };
    assert_eq!(mode("registry.sock"), mode("d"));
    let mut client = UnixStream::connect(&path).await.unwrap();
    let (mut stream, peer) = listener.accept().await.unwrap();
    assert_eq!(peer, Peer::Unix);
    assert_eq!(peer.address(), None);
    client.write_all(b"ping").await.unwrap();
    let mut received = [0; 4];
    stream.read_exact(&mut received).await.unwrap();
    assert_eq!(&received, b"ping");
}

#[tokio::test]
async fn only_a_stale_socket_is_replaced() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("registry.sock");
    let first = bind(unix(&path)).await.unwrap();
    let error = bind(unix(&path)).await.unwrap_err();
    assert!(matches!(error, BindError::InUse { .. }), "{error:?}");
    UnixStream::connect(&path)
        .await
        .expect("the first still listens");
    drop(first);
    assert!(path.symlink_metadata().unwrap().file_type().is_socket());
    let second = bind(unix(&path)).await.unwrap();
    UnixStream::connect(&path)
        .await
        .expect("the second listens");
    drop(second);
}

#[tokio::test]
async fn a_file_that_is_not_a_socket_stays() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("registry.sock");
    std::fs::write(&path, "precious").unwrap();
    let error = bind(unix(&path)).await.unwrap_err();
    assert!(matches!(error, BindError::NotASocket { .. }), "{error:?}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "precious");
    let link = directory.path().join("link.sock");
    std::os::unix::fs::symlink(&path, &link).unwrap();
    assert!(bind(unix(&link)).await.is_err());
    assert!(link.symlink_metadata().unwrap().is_symlink());
}

/// A full queue does not refuse connections: the process is busy.
#[tokio::test]
async fn a_busy_socket_is_not_stale() {
    use rustix::net::{AddressFamily, SocketAddrUnix, SocketType};
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("registry.sock");
    let address = SocketAddrUnix::new(&path).unwrap();
    let busy = rustix::net::socket(AddressFamily::UNIX, SocketType::STREAM, None).unwrap();
    rustix::net::bind(&busy, &address).unwrap();
    rustix::net::listen(&busy, 0).unwrap();
    let _waiting = UnixStream::connect(&path).await.unwrap();
    let error = bind(unix(&path)).await.unwrap_err();
    assert!(matches!(error, BindError::InUse { .. }), "{error:?}");
}

/// Another process holds the lock while it checks a stale socket: this one waits, and respects the result.
#[tokio::test]
async fn processes_check_a_stale_socket_one_after_the_other() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("registry.sock");
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    let lock = std::fs::File::open(directory.path()).unwrap();
    lock.lock().unwrap();
    let options = unix(&path);
    let starting = tokio::spawn(async move { bind(options).await });
    let inode = format!(":{} ", lock.metadata().unwrap().ino());
    let waits = || {
        let locks = std::fs::read_to_string("/proc/locks").unwrap();
        let mut waiting = locks.lines().filter(|line| line.contains("-> FLOCK"));
        waiting.any(|line| line.contains(&inode))
    };
    timeout(SOON, async {
        while !waits() {
            assert!(!starting.is_finished(), "`bind` did not wait for the lock");
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("`bind` waits for the lock");
    std::fs::remove_file(&path).unwrap();
    let _faster = UnixListener::bind(&path).unwrap();
    drop(lock);
    let error = starting.await.unwrap().unwrap_err();
    assert!(matches!(error, BindError::InUse { .. }), "{error:?}");
    UnixStream::connect(&path)
        .await
        .expect("the other process still listens");
}

/// Many processes start at once on a stale socket: clients must reach the process that replaces it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_many_processes_gets_a_stale_socket() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("registry.sock");
    for _round in 0..20 {
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let starting: Vec<_> = (0..8)
            .map(|_| {
                let options = unix(&path);
                tokio::spawn(async move { bind(options).await })
            })
            .collect();
        let mut won = Vec::new();
        for started in starting {
            match started.await.unwrap() {
                Ok(listeners) => won.extend(listeners),
                Err(error) => assert!(matches!(error, BindError::InUse { .. }), "{error:?}"),
            }
        }
        assert_eq!(won.len(), 1);
        let (client, accepted) = tokio::join!(UnixStream::connect(&path), won[0].accept());
        client.unwrap();
        accepted.unwrap();
        std::fs::remove_file(&path).unwrap();
    }
}
