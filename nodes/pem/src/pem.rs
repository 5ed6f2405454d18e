//! Parses PEM (RFC 7468), also with lines that shells, JSON or environment variables joined, indented, quoted or escaped.
//!
//! The parsers of the TLS libraries need each marker on its own line, skip unknown text, and quote unreadable lines in their
//! errors: also those of private keys.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use crate::FileFault;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const HYPHENS: &str = "-----";

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The content between two markers.
pub(crate) struct Block {
    /// `CERTIFICATE`.
    pub(crate) label: String,
    pub(crate) der: Vec<u8>,
    /// Encrypted in OpenSSL's old format, with headers.
    pub(crate) is_encrypted: bool,
}

/// All blocks of a text. Other text is ignored.
pub(crate) fn blocks(text: &str) -> Result<Vec<Block>, FileFault> {
    let text = unescaped(text);
    let mut blocks = Vec::new();
    let mut rest = text.as_str();
    while let Some((before, after)) = rest.split_once(BEGIN) {
        let line = 1 + lines_before(&text, after);
        if is_comment(before) {
            rest = after;
            continue;
        }
        let damaged = |what| FileFault::Damaged { what, line };
        let (label, body) = after
            .split_once(HYPHENS)
            .filter(|(label, _)| !label.contains('\n'))
            .ok_or_else(|| damaged("a BEGIN line does not end with five hyphens"))?;
        let (body, after) = body
            .split_once(END)
            .filter(|(body, _)| !body.contains(BEGIN))
            .ok_or_else(|| damaged("a block has no END line; the file may have been cut off"))?;
        let (headers, body) = headers(body);
        let der = decode(body).ok_or_else(|| damaged("a block is damaged: it is not base64"))?;
        blocks.push(Block {
            label: label.trim().to_owned(),
            der,
            is_encrypted: headers.contains("ENCRYPTED"),
        });
        rest = after;
    }
    if blocks.is_empty() && (text.contains("BEGIN ") && text.contains("END ")) {
        let what = "the BEGIN line must start and end with exactly five hyphens (-)";
        let before = text.split("BEGIN ").next().unwrap_or_default();
        let line = before.split('\n').count();
        return Err(FileFault::Damaged { what, line });
    }
    Ok(blocks)
}

/// Decodes base64 with white space, quotes and backslashes.
pub(crate) fn decode(text: &str) -> Option<Vec<u8>> {
    let left = |c: &char| !c.is_whitespace() && !matches!(c, '\\' | '"' | '\'');
    let text: String = text.chars().filter(left).collect();
    BASE64.decode(text).ok()
}

/// Replaces the two characters `\n`, which JSON and many variables contain, with line ends.
fn unescaped(text: &str) -> String {
    text.replace("\\r", "").replace("\\n", "\n")
}

/// Lines before `rest`, which is the end of `text`.
fn lines_before(text: &str, rest: &str) -> usize {
    let before = text.len().saturating_sub(rest.len());
    let before = text.as_bytes().iter().take(before);
    before.filter(|byte| **byte == b'\n').count()
}

/// Whether the text ends in a comment line: templates explain in comments how to fill them in.
fn is_comment(before: &str) -> bool {
    let line = before.rsplit('\n').next().unwrap_or_default();
    line.trim_start().starts_with('#')
}

/// Separates headers such as `Proc-Type: 4,ENCRYPTED` from the body (RFC 1421, section 4.4).
fn headers(body: &str) -> (&str, &str) {
    match body.rsplit_once(':') {
        None => ("", body),
        Some((headers, rest)) => (headers, rest.split_once('\n').unwrap_or_default().1),
    }
}
