//! A response, and what happens to the connection after it.

use std::fmt::Display;
use std::io::{self, Write};
use std::time::Duration;

use crate::Request;

/// What follows a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Close,
    KeepAlive,
    /// Nothing more is sent, until the client closes the connection.
    Stall,
    /// The response is sent again and again, until the client closes the connection.
    Repeat,
}

/// A response with a complete body. By default it ends the connection.
#[derive(Debug, Clone)]
#[must_use]
pub struct Response {
    /// Without a status, the body is all that is sent.
    status: Option<u16>,
    headers: Vec<(&'static str, String)>,
    body: Vec<u8>,
    /// Zeros that follow the body, and the bytes a second at which they are sent.
    zeros: u64,
    rate: Option<u64>,
    pub(crate) ending: Ending,
}

impl Response {
    pub fn new(status: u16) -> Self {
        Self {
            status: Some(status),
            ..Self::none()
        }
    }

    pub fn json(status: u16, document: impl Display) -> Self {
        let response = Self::new(status).header("Content-Type", "application/json");
        response.body(document.to_string())
    }

    /// The connection ends without a response.
    pub fn none() -> Self {
        Self::raw([])
    }

    /// Exactly these bytes.
    pub fn raw(bytes: impl Into<Vec<u8>>) -> Self {
        Self {
            status: None,
            headers: Vec::new(),
            body: bytes.into(),
            zeros: 0,
            rate: None,
            ending: Ending::Close,
        }
    }

    /// `100 Continue` without an end.
    pub fn endless_interim() -> Self {
        Self {
            ending: Ending::Repeat,
            ..Self::raw(b"HTTP/1.1 100 Continue\r\n\r\n".repeat(1000))
        }
    }

    /// A `Content-Length` replaces the length of the body.
    pub fn header(mut self, name: &'static str, value: impl Display) -> Self {
        self.headers.push((name, value.to_string()));
        self
    }

    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// A body of any length that takes no memory.
    pub(crate) fn zeros(mut self, length: u64, rate: Option<u64>) -> Self {
        self.zeros = length;
        self.rate = rate;
        self.header("Content-Length", length)
    }

    /// The connection stays open for the next request.
    pub fn keep_alive(mut self) -> Self {
        self.ending = Ending::KeepAlive;
        self
    }

    /// The connection stays open, and nothing follows the response.
    pub fn stalled(mut self) -> Self {
        self.ending = Ending::Stall;
        self
    }

    /// The status line and the headers.
    pub fn head(&self) -> Vec<u8> {
        let Some(status) = self.status else {
            return Vec::new();
        };
        let mut head = format!("HTTP/1.1 {status} Mock\r\n");
        if self.ending == Ending::Close {
            head.push_str("Connection: close\r\n");
        }
        for (name, value) in &self.headers {
            head.extend([name, ": ", value, "\r\n"]);
        }
        let mut names = self.headers.iter().map(|(name, _)| name);
        if !names.any(|name| name.eq_ignore_ascii_case("content-length")) {
            head.extend(["Content-Length: ", &self.body.len().to_string(), "\r\n"]);
        }
        head.push_str("\r\n");
        head.into_bytes()
    }

    /// Sends the response, without its body for a HEAD. A small one arrives in one piece, so a client can pause its
    /// clock as soon as it has the head.
    pub fn send(&self, request: &Request, connection: &mut dyn Write) -> io::Result<()> {
        let mut bytes = self.head();
        if request.method != "HEAD" || self.status.is_none() {
            bytes.extend(&self.body);
        }
        connection.write_all(&bytes)?;
        if request.method != "HEAD" {
            self.send_zeros(connection)?;
        }
        connection.flush()
    }

    #[expect(
        clippy::disallowed_methods,
        clippy::disallowed_types,
        reason = "there is no runtime"
    )]
    fn send_zeros(&self, connection: &mut dyn Write) -> io::Result<()> {
        static ZEROS: [u8; 256 << 10] = [0; _];
        let (began, mut sent) = (std::time::Instant::now(), 0);
        while sent < self.zeros {
            let length = usize::try_from(self.zeros - sent)
                .map_or(ZEROS.len(), |left| left.min(ZEROS.len()));
            sent += length as u64;
            std::thread::sleep(time_for(sent, self.rate).saturating_sub(began.elapsed()));
            connection.write_all(&ZEROS[..length])?;
        }
        Ok(())
    }
}

/// The time that these bytes take at a rate in bytes a second.
pub(crate) fn time_for(bytes: u64, rate: Option<u64>) -> Duration {
    rate.map_or(Duration::ZERO, |rate| {
        Duration::from_micros(bytes * 1_000_000 / rate)
    })
}
