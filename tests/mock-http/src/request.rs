//! A request as the server received it.

use std::borrow::Cow;
use std::io::{self, BufRead, ErrorKind};

use percent_encoding::percent_decode_str;

/// A larger body is a part of a layer: it is no form, and the log does not keep it.
const LARGE_BODY: usize = 9 << 19;

#[derive(Debug, Clone, Default)]
pub struct Request {
    pub method: String,
    /// The path with its query, not decoded.
    pub target: String,
    /// `HTTP/1.1`.
    pub version: String,
    /// In the order of the request, with names in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Request {
    /// Reads the next request of a connection. Bytes that are not HTTP are [`ErrorKind::InvalidData`].
    pub(crate) fn read(reader: &mut dyn BufRead) -> io::Result<Self> {
        Self::read_head(reader)?.read_body(reader)
    }

    pub(crate) fn read_head(reader: &mut dyn BufRead) -> io::Result<Self> {
        // The hello of a TLS client has no end of line to wait for.
        let first = reader.fill_buf()?.first();
        if first.is_some_and(|byte| !byte.is_ascii_uppercase()) {
            return Err(ErrorKind::InvalidData.into());
        }
        let line = read_line(reader)?;
        let [method, target, version] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(ErrorKind::InvalidData.into());
        };
        let mut request = Self {
            method: method.to_owned(),
            target: target.to_owned(),
            version: version.to_owned(),
            ..Self::default()
        };
        loop {
            let line = read_line(reader)?;
            if line.is_empty() {
                break;
            }
            let (name, value) = line.split_once(':').ok_or(ErrorKind::InvalidData)?;
            let header = (name.to_ascii_lowercase(), value.trim().to_owned());
            request.headers.push(header);
        }
        Ok(request)
    }

    pub(crate) fn read_body(mut self, reader: &mut dyn BufRead) -> io::Result<Self> {
        if self.header("transfer-encoding") == Some("chunked") {
            self.body = read_chunks(reader)?;
            return Ok(self);
        }
        let length = self.header("content-length").unwrap_or("0").parse();
        self.body = vec![0; length.or(Err(ErrorKind::InvalidData))?];
        reader.read_exact(&mut self.body)?;
        Ok(self)
    }

    pub(crate) fn without_large_body(mut self) -> Self {
        if self.body.len() > LARGE_BODY {
            self.body = Vec::new();
        }
        self
    }

    /// `GET /path?query HTTP/1.1`.
    pub fn line(&self) -> String {
        format!("{} {} {}", self.method, self.target, self.version)
    }

    /// The target without its query.
    pub fn path(&self) -> &str {
        let parts = self.target.split_once('?');
        parts.map_or(&self.target, |(path, _)| path)
    }

    /// The query, not decoded; empty without one.
    pub fn query(&self) -> &str {
        self.target.split_once('?').map_or("", |(_, query)| query)
    }

    /// The first value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.header_values(name).first().copied()
    }

    pub fn header_values(&self, name: &str) -> Vec<&str> {
        let headers = self.headers.iter();
        let named = headers.filter(|(key, _)| key.eq_ignore_ascii_case(name));
        named.map(|(_, value)| value.as_str()).collect()
    }

    /// The body as text.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// The decoded values of a field in the query and in the form.
    pub fn fields(&self, name: &str) -> Vec<String> {
        let decode = |text: &str| {
            let text = text.replace('+', " ");
            percent_decode_str(&text).decode_utf8_lossy().into_owned()
        };
        let form = if self.body.len() > LARGE_BODY {
            Cow::default()
        } else {
            self.text()
        };
        let pairs = self.query().split('&').chain(form.split('&'));
        let pairs = pairs.filter_map(|pair| pair.split_once('='));
        let named = pairs.filter(|(key, _)| decode(key) == name);
        named.map(|(_, value)| decode(value)).collect()
    }

    /// The first of [`fields`](Self::fields).
    pub fn field(&self, name: &str) -> Option<String> {
        self.fields(name).into_iter().next()
    }
}

/// A chunked body without trailers.
fn read_chunks(reader: &mut dyn BufRead) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let length = usize::from_str_radix(&read_line(reader)?, 16);
        let mut chunk = vec![0; length.or(Err(ErrorKind::InvalidData))?];
        reader.read_exact(&mut chunk)?;
        if !read_line(reader)?.is_empty() {
            return Err(ErrorKind::InvalidData.into());
        }
        if chunk.is_empty() {
            return Ok(body);
        }
        body.extend(chunk);
    }
}

fn read_line(reader: &mut dyn BufRead) -> io::Result<String> {
    let mut line = String::new();
    reader.read_line(&mut line)?;
    if !line.ends_with('\n') {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    let line = line.strip_suffix("\r\n").ok_or(ErrorKind::InvalidData)?;
    Ok(line.to_owned())
}
