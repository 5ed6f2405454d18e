//! Sending files, unchanged and truncated.

use std::io::{Seek as _, Write as _};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::*;

fn file(content: &[u8]) -> Arc<File> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(content).unwrap();
    // The file's own position must not matter.
    file.rewind().unwrap();
    Arc::new(file)
}

fn pair() -> (SendfileStream, UnixStream) {
    let (ours, theirs) = UnixStream::pair().unwrap();
    (SendfileStream::new(Stream::Unix(ours)), theirs)
}

/// Writes a buffer like an HTTP server.
async fn write(sending: &mut SendfileStream, mut buffer: impl Buf) -> io::Result<()> {
    while buffer.has_remaining() {
        let written = std::future::poll_fn(|context| {
            let mut slices = [IoSlice::new(&[]); 8];
            let count = buffer.chunks_vectored(&mut slices);
            Pin::new(&mut *sending).poll_write_vectored(context, &slices[..count])
        });
        let written = written.await?;
        buffer.advance(written);
    }
    sending.flush().await
}

#[tokio::test]
async fn file_parts_and_memory_arrive_in_order() {
    let content: Vec<u8> = (0..3_000_000_u32).flat_map(u32::to_le_bytes).collect();
    let (mut sending, mut peer) = pair();
    let files = sending.files.clone();
    let (file, expected) = (file(&content), content.clone());
    let writing = tokio::spawn(async move {
        let (head, end): (&[u8], _) = (b"head", content.len() as u64);
        let first = files.part(&file, 1, 5_000_000, end);
        let second = files.part(&file, 5_000_001, content.len() - 5_000_001, end);
        let tail: &[u8] = b"tail";
        write(
            &mut sending,
            Buf::chain(Buf::chain(head, first), Buf::chain(second, tail)),
        )
        .await
        .unwrap();
        assert!(files.is_empty(), "parts are dropped after they are sent");
    });
    let mut received = Vec::new();
    peer.read_to_end(&mut received).await.unwrap();
    writing.await.unwrap();
    assert!(received == [b"head", &expected[1..], b"tail"].concat());
}

#[tokio::test]
async fn a_truncated_file_is_an_error() {
    let (mut sending, mut peer) = pair();
    let file = file(b"0123456789");
    let part = sending.files.part(&file, 0, 10, 10);
    file.set_len(4).unwrap();
    let error = write(&mut sending, part).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    drop(sending);
    let mut received = String::new();
    peer.read_to_string(&mut received).await.unwrap();
    assert_eq!(received, "0123", "no bytes beyond the end of the file");
}

#[tokio::test]
async fn reading_a_file_part_as_memory_fails_the_connection() {
    let (mut sending, mut peer) = pair();
    let mut part = sending.files.part(&file(b"0123456789"), 0, 10, 10);
    let copied = part.copy_to_bytes(part.remaining());
    assert_eq!(copied.len(), 10);
    assert!(sending.write_all(&copied).await.is_err());
    drop(sending);
    let mut received = String::new();
    peer.read_to_string(&mut received).await.unwrap();
    assert_eq!(received, "");
}

#[tokio::test]
async fn a_socket_is_corked_only_while_more_of_a_fast_file_follows() {
    const PART: usize = 256 * 1024;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut peer = TcpStream::connect(address).await.unwrap();
    tokio::spawn(async move { tokio::io::copy(&mut peer, &mut tokio::io::sink()).await });
    let (socket, _) = listener.accept().await.unwrap();
    let observed = socket2::SockRef::from(&socket).try_clone().unwrap();
    let mut sending = SendfileStream::new(Stream::Tcp(socket));
    let (files, file) = (sending.files.clone(), file(&vec![7; PART]));
    let part = |size, follows: u64| files.part(&file, 0, size, size as u64 + follows);
    write(&mut sending, part(100, 1)).await.unwrap();
    assert!(!observed.tcp_cork().unwrap(), "without large buffers");
    write(&mut sending, part(PART, 1)).await.unwrap();
    for is_memory in [false, true] {
        write(&mut sending, part(PART, 1)).await.unwrap();
        assert!(observed.tcp_cork().unwrap());
        if is_memory {
            write(&mut sending, &b"from the disk"[..]).await.unwrap();
        } else {
            write(&mut sending, part(1, 0)).await.unwrap();
        }
        assert!(!observed.tcp_cork().unwrap(), "the end must not wait");
    }
}
