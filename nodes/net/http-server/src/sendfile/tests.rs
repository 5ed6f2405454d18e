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
        let head: &[u8] = b"head";
        let first = files.part(&file, 1, 5_000_000);
        let second = files.part(&file, 5_000_001, content.len() - 5_000_001);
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
    let part = sending.files.part(&file, 0, 10);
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
    let mut part = sending.files.part(&file(b"0123456789"), 0, 10);
    let copied = part.copy_to_bytes(part.remaining());
    assert_eq!(copied.len(), 10);
    assert!(sending.write_all(&copied).await.is_err());
    drop(sending);
    let mut received = String::new();
    peer.read_to_string(&mut received).await.unwrap();
    assert_eq!(received, "");
}
