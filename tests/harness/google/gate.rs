//! An HTTP proxy with the rules of Google Cloud Storage that fake-gcs-server lacks: signatures and their expiry, and
//! conditions on the generations of objects.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use jsonwebtoken::{Algorithm, DecodingKey};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use roadstead_mock_http::{MockServer, Response};
use roadstead_oci::{Algorithm as DigestAlgorithm, Digest};
use serde_json::Value;

use super::BUCKET;

/// The host that signatures name.
const SIGNED_HOST: &str = "host:storage.googleapis.com";
/// Characters to escape in a query.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A port in front of the emulator.
#[derive(Debug)]
pub(super) struct Gate {
    server: MockServer,
}

struct Shared {
    emulator: SocketAddr,
    /// Verifies signatures.
    key: DecodingKey,
    /// Held from the check of a condition until the emulator has answered.
    writes: Mutex<()>,
}

impl Gate {
    pub(super) fn to(emulator: SocketAddr, public_key: &[u8]) -> Self {
        let shared = Shared {
            emulator,
            key: DecodingKey::from_rsa_der(public_key),
            writes: Mutex::default(),
        };
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let server = MockServer::streaming(any, move |request, client| {
            shared.forward(request.into(), client)
        });
        Self { server }
    }

    pub(super) fn addr(&self) -> SocketAddr {
        self.server.addr()
    }
}

/// A request with a decoded query, which the gate may change.
struct Request {
    method: String,
    path: String,
    query: Vec<(String, String)>,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Shared {
    fn forward(&self, mut request: Request, client: &mut TcpStream) -> std::io::Result<()> {
        let _turn = (request.method != "GET")
            .then(|| self.writes.lock().unwrap_or_else(PoisonError::into_inner));
        let refused = self.refused(&mut request)?;
        let answer = match refused {
            Some((status, code)) => {
                let body =
                    format!("<Error><Code>{code}</Code><Message>by the gate</Message></Error>");
                [
                    Response::new(status).body(body.clone()).head(),
                    body.into_bytes(),
                ]
                .concat()
            }
            None => self.ask(&request)?,
        };
        // Google's answers have an id, which the emulator's lack.
        let line_end = answer.iter().position(|byte| *byte == b'\n');
        let (status, rest) = answer.split_at(line_end.map_or(0, |at| at + 1));
        client.write_all(&[status, b"X-GUploader-UploadID: gate\r\n", rest].concat())?;
        client.shutdown(Shutdown::Both)
    }

    fn ask(&self, request: &Request) -> std::io::Result<Vec<u8>> {
        let mut emulator = TcpStream::connect(self.emulator)?;
        emulator.write_all(&request.bytes())?;
        let mut answer = Vec::new();
        emulator.read_to_end(&mut answer)?;
        // Google's answers have the store's time, and so do the emulator's.
        Ok(answer)
    }

    /// Status and code of a refusal. Turns a signed write into one with a condition that the emulator knows.
    fn refused(&self, request: &mut Request) -> std::io::Result<Option<(u16, &'static str)>> {
        if request.parameter("X-Goog-Signature").is_some() {
            if let Some(refusal) = request.misfit(&self.key) {
                return Ok(Some(refusal));
            }
            if request.method == "PUT" {
                request.become_upload();
            }
        }
        let name = match request.path.split_once("/o/") {
            Some((_, name)) => name
                .split("/rewriteTo/")
                .next()
                .unwrap_or_default()
                .to_owned(),
            None => request.parameter("name").map(encoded).unwrap_or_default(),
        };
        let mut conditions = Vec::new();
        for parameter in ["ifGenerationMatch", "ifSourceGenerationMatch"] {
            let generation = request.parameter(parameter).map(str::to_owned);
            conditions.extend(generation.map(|generation| (name.clone(), generation)));
        }
        if request.path.ends_with("/compose") {
            let composition: Value = serde_json::from_slice(&request.body).unwrap_or_default();
            for source in composition["sourceObjects"]
                .as_array()
                .into_iter()
                .flatten()
            {
                let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                let generation = &source["objectPreconditions"]["ifGenerationMatch"];
                conditions.push((encoded(&text(&source["name"])), text(generation)));
            }
        }
        for (name, generation) in conditions {
            match self.generation(&name)? {
                None if generation == "0" => {}
                None if request.path.starts_with("/upload/") => {
                    return Ok(Some((412, "conditionNotMet")));
                }
                None => return Ok(Some((404, "notFound"))),
                Some(now) if now != generation => return Ok(Some((412, "conditionNotMet"))),
                Some(_) => {}
            }
        }
        Ok(None)
    }

    /// The present generation of an object.
    fn generation(&self, name: &str) -> std::io::Result<Option<String>> {
        let facts = Request {
            method: "GET".to_owned(),
            path: format!("/storage/v1/b/{BUCKET}/o/{name}"),
            query: Vec::new(),
            headers: Vec::new(),
            body: Vec::new(),
        };
        let answer = String::from_utf8_lossy(&self.ask(&facts)?).into_owned();
        let rest = answer.split_once("\"generation\":\"").map(|(_, rest)| rest);
        Ok(rest.and_then(|rest| Some(rest.split_once('"')?.0.to_owned())))
    }
}

impl From<roadstead_mock_http::Request> for Request {
    fn from(request: roadstead_mock_http::Request) -> Self {
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let query = request.query().split('&').filter(|pair| !pair.is_empty());
        let query = query.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Self {
            path: request.path().to_owned(),
            query: query
                .map(|(name, value)| (decoded(name), decoded(value)))
                .collect(),
            method: request.method,
            headers: request.headers,
            body: request.body,
        }
    }
}

impl Request {
    fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.query.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }

    fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Why a signed request is refused.
    fn misfit(&self, key: &DecodingKey) -> Option<(u16, &'static str)> {
        let parameter = |name| self.parameter(name).unwrap_or_default();
        let date = parameter("X-Goog-Date");
        let signed = parameter("X-Goog-SignedHeaders");
        // Google demands that its own headers are signed.
        let is_free = |name: &str| !name.starts_with("x-goog-") || signed.contains(name);
        if !self.headers.iter().all(|(name, _)| is_free(name)) {
            return Some((403, "SignatureDoesNotMatch"));
        }
        let mut headers = String::new();
        for name in signed.split(';') {
            match name {
                "host" => headers.push_str(SIGNED_HOST),
                name => headers.extend([name, ":", self.header(name).unwrap_or_default()]),
            }
            headers.push('\n');
        }
        let mut query: Vec<String> = self
            .query
            .iter()
            .filter(|(name, _)| name != "X-Goog-Signature")
            .map(|(name, value)| format!("{name}={}", encoded(value)))
            .collect();
        query.sort();
        let (method, path, query) = (&self.method, &self.path, query.join("&"));
        let canonical = format!("{method}\n{path}\n{query}\n{headers}\n{signed}\nUNSIGNED-PAYLOAD");
        let canonical = Digest::of(DigestAlgorithm::Sha256, canonical.as_bytes());
        let day = date.get(..8).unwrap_or_default();
        let text = format!(
            "GOOG4-RSA-SHA256\n{date}\n{day}/auto/storage/goog4_request\n{}",
            canonical.hex()
        );
        let signature = parameter("X-Goog-Signature");
        let signature = signature
            .as_bytes()
            .chunks(2)
            .filter_map(|two| u8::from_str_radix(std::str::from_utf8(two).ok()?, 16).ok());
        let signature: Vec<u8> = signature.collect();
        let signature = base64::Engine::encode(&base64::prelude::BASE64_URL_SAFE_NO_PAD, signature);
        let verified =
            jsonwebtoken::crypto::verify(&signature, text.as_bytes(), key, Algorithm::RS256);
        if !matches!(verified, Ok(true)) {
            return Some((403, "SignatureDoesNotMatch"));
        }
        let lasts: u64 = parameter("X-Goog-Expires").parse().unwrap_or(0);
        (seconds(date) + lasts < now()).then_some((400, "ExpiredToken"))
    }

    /// The emulator knows no conditions in headers.
    fn become_upload(&mut self) {
        let name = self.path.trim_start_matches('/').split_once('/');
        let name = name.map(|(_, name)| name.to_owned()).unwrap_or_default();
        let name = percent_decode_str(&name).decode_utf8_lossy().into_owned();
        let condition = self.header("x-goog-if-generation-match").map(str::to_owned);
        self.query = vec![
            ("uploadType".to_owned(), "media".to_owned()),
            ("name".to_owned(), name),
        ];
        let condition = condition.map(|generation| ("ifGenerationMatch".to_owned(), generation));
        self.query.extend(condition);
        "POST".clone_into(&mut self.method);
        self.path = format!("/upload/storage/v1/b/{BUCKET}/o");
    }

    fn bytes(&self) -> Vec<u8> {
        let query: Vec<String> = self
            .query
            .iter()
            .map(|(name, value)| format!("{name}={}", encoded(value)))
            .collect();
        let mut head = format!(
            "{} {}?{} HTTP/1.1\r\n",
            self.method,
            self.path,
            query.join("&")
        );
        for (name, value) in &self.headers {
            if name != "connection" {
                head.extend([name, ": ", value, "\r\n"]);
            }
        }
        if self.header("host").is_none() {
            head.push_str("host: emulator\r\n");
        }
        head.push_str("connection: close\r\n\r\n");
        [head.as_bytes(), &self.body].concat()
    }
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, QUERY).to_string()
}

/// Seconds since 1970 of a date like `20300101T000000Z`.
fn seconds(date: &str) -> u64 {
    let number = |range: std::ops::Range<usize>| -> u64 {
        let digits = date.get(range).unwrap_or_default();
        digits.parse().unwrap_or(0)
    };
    let (year, month, day) = (number(0..4), number(4..6), number(6..8));
    // Days from civil, with years that begin in March.
    let (year, month) = if month > 2 {
        (year, month - 3)
    } else {
        (year - 1, month + 9)
    };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (month * 153 + 2) / 5 + day - 1;
    let days = days - 719_468;
    days * 86_400 + number(9..11) * 3600 + number(11..13) * 60 + number(13..15)
}

#[expect(
    clippy::disallowed_methods,
    reason = "the store compares signatures with the time"
)]
fn now() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs())
}
