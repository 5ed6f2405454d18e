//! A line in the Combined Log Format, escaped like Apache's.

use std::fmt::Write as _;
use std::time::SystemTime;

use http::Version;

use crate::byte_set::UNESCAPED;
use crate::redact;
use crate::time_format::write_common_log;

/// The maximum length of a request target or header in a line. `...` marks a truncated one.
const LONGEST: usize = 8 * 1024;

/// A completed request.
#[derive(Clone, Copy, Debug)]
pub struct AccessEntry<'a> {
    /// The client's address without a port; empty for a unix socket.
    pub remote: &'a str,
    /// The authenticated user.
    pub user: Option<&'a str>,
    /// When the request arrived.
    pub time: SystemTime,
    /// The method as received.
    pub method: &'a str,
    /// The request target as received. Secrets are masked.
    pub uri: &'a str,
    /// The protocol version.
    pub version: Version,
    /// The response status.
    pub status: u16,
    /// Bytes of the response body that were sent: none for HEAD.
    pub written: u64,
    /// `Referer` as received.
    pub referer: &'a [u8],
    /// `User-Agent` as received.
    pub user_agent: &'a [u8],
    /// Additional fields at the end of the line: `name=value`, separated by spaces. May be empty.
    pub more: &'a str,
}

impl AccessEntry<'_> {
    /// Writes the line, with a newline at its end and no other.
    pub(crate) fn write(&self, out: &mut String) {
        word(out, self.remote);
        out.push_str(" - ");
        word(out, self.user.unwrap_or_default());
        out.push_str(" [");
        write_common_log(out, self.time);
        out.push_str("] \"");
        text(out, self.method);
        out.push(' ');
        text(out, &redact::uri(self.uri));
        out.extend([" ", protocol(self.version), "\" "]);
        out.extend([itoa::Buffer::new().format(self.status), " "]);
        out.extend([itoa::Buffer::new().format(self.written), " \""]);
        // A referer is a URL, which may contain secrets.
        if !self.referer.is_empty() {
            text(out, &redact::uri(&String::from_utf8_lossy(self.referer)));
        }
        out.push_str("\" \"");
        escape(out, self.user_agent);
        out.push('"');
        if !self.more.is_empty() {
            out.push(' ');
            text(out, self.more);
        }
        out.push('\n');
    }
}

/// A field without quotes: spaces are escaped, and an empty one is `-`.
fn word(out: &mut String, word: &str) {
    let start = out.len();
    text(out, if word.is_empty() { "-" } else { word });
    if word.contains(' ') {
        let spaced = out.split_off(start);
        out.push_str(&spaced.replace(' ', "\\x20"));
    }
}

/// As [`escape`], without a second check that it is UTF-8.
fn text(out: &mut String, text: &str) {
    if text.len() <= LONGEST && UNESCAPED.contains_all(text.as_bytes()) {
        out.push_str(text);
    } else {
        escape(out, text.as_bytes());
    }
}

/// Apache's escapes: `\"` and `\\`, C escapes where there is one, `\xhh` for every other byte outside printable ASCII.
fn escape(out: &mut String, bytes: &[u8]) {
    let (mut rest, after) = bytes.split_at(bytes.len().min(LONGEST));
    while !rest.is_empty() {
        // Most of almost every line.
        let plain = UNESCAPED.prefix(rest);
        let (text, others) = rest.split_at(plain);
        out.push_str(std::str::from_utf8(text).unwrap_or_default());
        let Some((&byte, further)) = others.split_first() else {
            break;
        };
        let _infallible = match byte {
            b'"' | b'\\' => write!(out, "\\{}", char::from(byte)),
            0x08 => out.write_str("\\b"),
            b'\n' => out.write_str("\\n"),
            b'\r' => out.write_str("\\r"),
            b'\t' => out.write_str("\\t"),
            0x0b => out.write_str("\\v"),
            _ => write!(out, "\\x{byte:02x}"),
        };
        rest = further;
    }
    if !after.is_empty() {
        out.push_str("...");
    }
}

/// The protocol, as the CNCF registry writes it.
fn protocol(version: Version) -> &'static str {
    match version {
        Version::HTTP_09 => "HTTP/0.9",
        Version::HTTP_10 => "HTTP/1.0",
        Version::HTTP_2 => "HTTP/2.0",
        Version::HTTP_3 => "HTTP/3.0",
        _ => "HTTP/1.1",
    }
}
