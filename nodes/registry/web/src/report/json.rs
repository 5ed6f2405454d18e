//! Reads a JSON object in pieces, and keeps only the path and the beginning of the current value.
//!
//! `serde_json` holds each string that it decodes in memory, and an attestation has its whole report in one string.

use super::Counter;

/// Levels of objects and arrays.
const DEPTH: usize = 64;

/// Bytes of a key or a value that are kept.
const KEPT: usize = 256;

/// An envelope has a statement, which may have a report as a text.
const NESTING: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event<'a> {
    /// Of an object or an array.
    Begin,
    End,
    /// A string, a number or a literal.
    Value(&'a str),
}

#[derive(Debug, Default, Clone, Copy)]
enum State {
    #[default]
    Before,
    Between,
    Text,
    Escape,
    /// The digits that are left of `\uXXXX`, and the value so far.
    Unicode(u8, u32),
    After,
}

#[derive(Debug, Default)]
pub(super) struct JsonReader {
    state: State,
    path: String,
    /// The bracket that ends each open level, and the length of its path.
    open: Vec<(u8, usize)>,
    expects_key: bool,
    value: Vec<u8>,
    embedded: Option<Box<Embedded>>,
    nesting: u8,
}

/// A document in a string.
#[derive(Debug)]
struct Embedded {
    reader: JsonReader,
    /// For Base64: the bits that are not yet part of a byte, and their number.
    bits: Option<(u32, u8)>,
}

impl Embedded {
    fn read(&mut self, byte: u8, counter: &mut Counter) -> Option<()> {
        let Some((bits, count)) = &mut self.bits else {
            return self.reader.read(byte, counter);
        };
        // DSSE allows both alphabets.
        let digit = match byte {
            b'A'..=b'Z' => byte - b'A',
            b'a'..=b'z' => byte - b'a' + 26,
            b'0'..=b'9' => byte - b'0' + 52,
            b'+' | b'-' => 62,
            b'/' | b'_' => 63,
            b'=' | b' ' => return Some(()),
            _ => return None,
        };
        (*bits, *count) = (((*bits << 6) | u32::from(digit)) & 0xffff, *count + 6);
        if *count < 8 {
            return Some(());
        }
        *count -= 8;
        self.reader
            .read((*bits >> *count).to_le_bytes()[0], counter)
    }
}

impl JsonReader {
    pub(super) fn is_complete(&self) -> bool {
        matches!(self.state, State::After)
    }

    /// `None` if the bytes cannot be an object.
    pub(super) fn read(&mut self, byte: u8, counter: &mut Counter) -> Option<()> {
        match (self.state, byte) {
            (State::Text, b'"') => return self.end_text(counter),
            (State::Text, b'\\') => self.state = State::Escape,
            (State::Escape, b'u') => self.state = State::Unicode(4, 0),
            (State::Escape, b'n' | b'r' | b't' | b'b' | b'f') => return self.text(b' ', counter),
            (State::Text | State::Escape, _) => return self.text(byte, counter),
            (State::Unicode(left, code), _) => {
                let code = code * 16 + char::from(byte).to_digit(16)?;
                if left == 1 {
                    let ascii = u8::try_from(code).ok().filter(u8::is_ascii);
                    return self.text(ascii.unwrap_or(b'?'), counter);
                }
                self.state = State::Unicode(left - 1, code);
            }
            // Also the byte order mark of PowerShell.
            (_, b' ' | b'\n' | b'\r' | b'\t') | (State::Before, 0xef | 0xbb | 0xbf) => {}
            (State::Before, b'{') | (State::Between, _) => return self.structure(byte, counter),
            (State::Before | State::After, _) => return None,
        }
        Some(())
    }

    fn structure(&mut self, byte: u8, counter: &mut Counter) -> Option<()> {
        self.state = State::Between;
        if matches!(byte, b',' | b'}' | b']') && !self.value.is_empty() {
            self.end_value(counter);
        }
        match byte {
            b'{' | b'[' => {
                (self.open.len() < DEPTH).then_some(())?;
                counter.event(&self.path, Event::Begin);
                self.expects_key = byte == b'{';
                let end = if self.expects_key { b'}' } else { b']' };
                self.open.push((end, self.path.len()));
                self.path.push_str("/*");
            }
            b'}' | b']' => {
                let (_, length) = self.open.pop().filter(|(end, _)| *end == byte)?;
                self.path.truncate(length);
                self.expects_key = false;
                counter.event(&self.path, Event::End);
                if self.open.is_empty() {
                    self.state = State::After;
                }
            }
            b',' => self.expects_key = self.open.last()?.0 == b'}',
            b':' => {}
            b'"' => self.begin_text(),
            _ => self.keep(byte),
        }
        Some(())
    }

    fn begin_text(&mut self) {
        self.state = State::Text;
        let bits = match self.path.as_str() {
            _ if self.expects_key || self.nesting == NESTING => return,
            // The envelope of an attestation, alone or in Sigstore's bundle.
            "/payload" | "/dsseEnvelope/payload" => Some((0, 0)),
            // `cosign attest` without a type.
            "/predicate/Data" => None,
            _ => return,
        };
        let reader = Self {
            nesting: self.nesting + 1,
            ..Self::default()
        };
        self.embedded = Some(Box::new(Embedded { reader, bits }));
    }

    fn text(&mut self, byte: u8, counter: &mut Counter) -> Option<()> {
        self.state = State::Text;
        if let Some(embedded) = &mut self.embedded {
            return embedded.read(byte, counter);
        }
        self.keep(byte);
        Some(())
    }

    fn keep(&mut self, byte: u8) {
        if self.value.len() < KEPT {
            self.value.push(byte);
        }
    }

    fn end_text(&mut self, counter: &mut Counter) -> Option<()> {
        self.state = State::Between;
        if let Some(embedded) = self.embedded.take() {
            return embedded.reader.is_complete().then_some(());
        }
        if std::mem::take(&mut self.expects_key) {
            self.path.truncate(self.open.last()?.1);
            self.path.push('/');
            // A key cannot pose as several levels.
            let key = self.value.drain(..).map(char::from);
            self.path
                .extend(key.map(|it| if matches!(it, '/' | '*') { '?' } else { it }));
        } else {
            self.end_value(counter);
        }
        Some(())
    }

    fn end_value(&mut self, counter: &mut Counter) {
        counter.event(
            &self.path,
            Event::Value(&String::from_utf8_lossy(&self.value)),
        );
        self.value.clear();
    }
}
