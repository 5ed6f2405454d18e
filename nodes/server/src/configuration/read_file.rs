//! Reads the text of the configuration, with limits for its size and for the time that a pipe takes.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use roadstead_config::MAX_BYTES;
use roadstead_util::with_permission_remedy;

/// A pipe or a terminal may never end. A program at the other end of a pipe needs a moment to start.
const PIPE_TIMEOUT: Duration = Duration::from_secs(30);

/// The text of the file.
pub(super) fn read(path: &Path) -> Result<String> {
    read_within(path, PIPE_TIMEOUT)
}

fn read_within(path: &Path, within: Duration) -> Result<String> {
    let explain = |error| with_permission_remedy(path, error);
    let metadata = std::fs::metadata(path).map_err(explain)?;
    if metadata.is_file() || metadata.is_dir() {
        return read_bounded(File::open(path).map_err(explain)?);
    }
    let (sender, receiver) = mpsc::channel();
    let path = path.to_owned();
    // Opening a pipe blocks and cannot be cancelled: this thread may run until the process ends.
    std::thread::spawn(move || {
        let text = File::open(path).map_err(Into::into).and_then(read_bounded);
        let _timed_out = sender.send(text);
    });
    match receiver.recv_timeout(within) {
        Ok(text) => text,
        Err(_timeout) => bail!("its end did not arrive within {within:?}"),
    }
}

fn read_bounded(file: impl Read) -> Result<String> {
    let mut bytes = Vec::new();
    file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() <= MAX_BYTES,
        "the text is longer than {MAX_BYTES} bytes"
    );
    roadstead_pem::text(&bytes).map_err(|fault| anyhow!("the file {fault}"))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    const SOON: Duration = Duration::from_millis(50);

    #[test]
    fn an_endless_file_is_read_up_to_the_limit() {
        for endless in ["/dev/zero", "/dev/random"] {
            let error = read(Path::new(endless)).unwrap_err().to_string();
            assert_eq!(error, "the text is longer than 1048576 bytes", "{endless}");
        }
        let exact = read_bounded(std::io::repeat(b' ').take(MAX_BYTES as u64)).unwrap();
        assert_eq!(exact.len(), MAX_BYTES);
    }

    #[test]
    fn a_pipe_is_read_with_a_timeout() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
        let error = read_within(&pipe, SOON).unwrap_err().to_string();
        assert_eq!(error, "its end did not arrive within 50ms");
        // The first pipe is still being opened by the thread above.
        let other = directory.path().join("other");
        rustix::fs::mkfifoat(rustix::fs::CWD, &other, rustix::fs::Mode::RWXU).unwrap();
        let written = other.clone();
        let writer = std::thread::spawn(move || {
            let mut pipe = File::options().write(true).open(written).unwrap();
            pipe.write_all(b"version: 0.1").unwrap();
        });
        assert_eq!(read(&other).unwrap(), "version: 0.1");
        writer.join().unwrap();
    }
}
