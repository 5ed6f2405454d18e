//! Lines, malicious values in them, and an output that blocks.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::UNIX_EPOCH;

use http::Version;
use parking_lot::Mutex;
use proptest::prelude::*;

use super::*;

/// The timeout of every wait.
const TIMEOUT: Duration = Duration::from_mins(1);

fn access() -> AccessEntry<'static> {
    AccessEntry {
        remote: "127.0.0.1",
        user: None,
        time: UNIX_EPOCH + Duration::from_secs(1_795_257_174),
        method: "GET",
        uri: "/v2/foo/manifests/latest",
        version: Version::HTTP_11,
        status: 404,
        written: 96,
        referer: b"",
        user_agent: b"curl/7.88.1",
        more: "",
    }
}

#[test]
fn a_line_equals_the_cncf_registrys() {
    assert_eq!(
        access().to_line(),
        "127.0.0.1 - - [21/Nov/2026:10:32:54 +0000] \"GET /v2/foo/manifests/latest HTTP/1.1\" 404 96 \"\" \"curl/7.88.1\"\n"
    );
}

#[test]
fn values_of_clients_are_escaped_and_secrets_are_masked() {
    let line = AccessEntry {
        remote: "2001:db8::1",
        user: Some("al ice\" [x]\n"),
        uri: "/v2/?_state=hush&a=%22\"b",
        version: Version::HTTP_2,
        status: 200,
        written: 0,
        method: "HEAD",
        referer: b"https://u:p@h/?token=hush\x80",
        user_agent: "x\"y\\z\té\r\n127.0.0.1 - -".as_bytes(),
        ..access()
    };
    assert_eq!(
        line.to_line(),
        "2001:db8::1 - al\\x20ice\\\"\\x20[x]\\n [21/Nov/2026:10:32:54 +0000] \
         \"HEAD /v2/?_state=REDACTED&a=%22\\\"b HTTP/2.0\" 200 0 \"https://REDACTED@h/?token=REDACTED\" \
         \"x\\\"y\\\\z\\t\\xc3\\xa9\\r\\n127.0.0.1 - -\"\n"
    );
}

#[test]
fn long_headers_are_truncated() {
    let long = vec![b'a'; 100_000];
    let line = AccessEntry {
        user_agent: &long,
        ..access()
    }
    .to_line();
    assert!(line.len() < 9_000 && line.ends_with("a...\"\n"));
}

#[test]
fn additional_fields_end_the_line() {
    let line = AccessEntry {
        more: "upstream=a:1 tries=2\n",
        ..access()
    };
    assert!(
        line.to_line()
            .ends_with("\"curl/7.88.1\" upstream=a:1 tries=2\\n\n")
    );
}

#[test]
fn a_unix_socket_client_is_logged_as_a_dash() {
    let line = AccessEntry {
        remote: "",
        ..access()
    };
    assert!(line.to_line().starts_with("- - - ["));
}

/// Splits a line like log parsers: at spaces outside brackets and quotes.
fn parts(line: &str) -> Option<Vec<String>> {
    let pattern = [" - ", " [", "] \"", "\" ", " ", " \"", "\" \"", "\"\n"];
    let mut rest = line;
    let mut parts = Vec::new();
    for mark in pattern {
        // A quote inside a field follows a backslash. A field that begins with a quote may overlap the separator.
        let (part, after) = rest
            .char_indices()
            .map(|(at, _)| rest.split_at(at))
            .filter(|(_, after)| after.starts_with(mark))
            .find(|(part, _)| (part.len() - part.trim_end_matches('\\').len()) % 2 == 0)?;
        parts.push(part.to_owned());
        rest = after.strip_prefix(mark)?;
    }
    rest.is_empty().then_some(parts)
}

proptest! {
    #[test]
    fn any_request_makes_one_line_with_the_same_fields(
        user in proptest::option::of(any::<String>()),
        uri in any::<String>(),
        referer in any::<Vec<u8>>(),
        user_agent in prop_oneof![any::<Vec<u8>>(), "[\\\\\" \n\\[\\]-]{0,12}".prop_map(String::into_bytes)],
    ) {
        let line = AccessEntry {
            user: user.as_deref(),
            uri: &uri,
            referer: &referer,
            user_agent: &user_agent,
            more: "",
            ..access()
        }
        .to_line();
        prop_assert!(line.trim_end_matches('\n').bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{}", line);
        prop_assert_eq!(line.matches('\n').count(), 1);
        let parts = parts(&line).expect("parts");
        prop_assert_eq!(&parts[0], "127.0.0.1");
        prop_assert!(!parts[1].contains(' ') && !parts[1].is_empty());
        prop_assert_eq!(&parts[2], "21/Nov/2026:10:32:54 +0000");
        prop_assert_eq!((parts[4].as_str(), parts[5].as_str()), ("404", "96"));
    }
}

/// An output that blocks until the test allows a write, and reports each attempt.
struct Gate {
    asked: Sender<()>,
    open: Receiver<()>,
    taken: Arc<Mutex<String>>,
}

impl Write for Gate {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let _gone = self.asked.send(());
        self.open
            .recv()
            .map_err(|closed| io::Error::new(io::ErrorKind::BrokenPipe, closed))?;
        let mut taken = self.taken.lock();
        taken.push_str(std::str::from_utf8(bytes).unwrap());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A gate, with the attempts, the permission to write, and the written text.
fn gate() -> (Gate, Receiver<()>, Sender<()>, Arc<Mutex<String>>) {
    let (asked, asks) = channel();
    let (opens, open) = channel();
    let taken = Arc::<Mutex<String>>::default();
    let gate = Gate {
        asked,
        open,
        taken: Arc::clone(&taken),
    };
    (gate, asks, opens, taken)
}

fn gated(limits: QueueLimits) -> (AccessLog, Receiver<()>, Sender<()>, Arc<Mutex<String>>) {
    let (gate, asks, opens, taken) = gate();
    (AccessLog::start(gate, limits).unwrap(), asks, opens, taken)
}

#[test]
fn a_slow_output_drops_lines_and_does_not_block() {
    let length = access().to_line().len();
    for limits in [
        QueueLimits {
            lines: 3,
            bytes: 1 << 20,
        },
        QueueLimits {
            lines: 1000,
            bytes: 3 * length + 1,
        },
    ] {
        let (log, asks, opens, taken) = gated(limits);
        log.log(&access());
        asks.recv_timeout(TIMEOUT)
            .expect("the writer has the first line");
        for _ in 0..10 {
            log.log(&access());
        }
        assert_eq!(log.dropped(), 7);
        opens.send(()).unwrap();
        opens.send(()).unwrap();
        assert!(log.finish(TIMEOUT));
        assert_eq!(*taken.lock(), access().to_line().repeat(4));
    }
}

#[test]
fn a_full_queue_takes_the_report_of_its_dropped_lines() {
    static LOG: std::sync::OnceLock<LineWriter> = std::sync::OnceLock::new();
    let (gate, asks, opens, taken) = gate();
    let report = |problem: &WriteProblem| LOG.wait().push(&format!("{problem:?}"));
    let limits = QueueLimits { lines: 1, ..LIMITS };
    let log = LOG.get_or_init(|| LineWriter::start("log", limits, gate, report).unwrap());
    log.push("written ");
    asks.recv_timeout(TIMEOUT).expect("the writer has the line");
    for line in ["queued ", "dropped ", "dropped "] {
        log.push(line);
    }
    for _ in 0..3 {
        opens.send(()).unwrap();
    }
    assert!(log.flush(TIMEOUT));
    assert_eq!(*taken.lock(), "written queued Dropped(2)");
}

#[test]
fn a_blocked_output_does_not_block_the_shutdown() {
    let (log, asks, opens, taken) = gated(LIMITS);
    log.log(&access());
    asks.recv_timeout(TIMEOUT).expect("the writer has the line");
    assert!(!log.finish(Duration::ZERO), "the output is blocked");
    log.log(&access());
    assert_eq!(log.dropped(), 1, "finished");
    drop(opens);
    assert!(log.finish(TIMEOUT), "the writer ends with its output");
    assert_eq!(*taken.lock(), "");
}

impl AccessEntry<'_> {
    fn to_line(self) -> String {
        let mut line = String::new();
        self.write(&mut line);
        line
    }
}
