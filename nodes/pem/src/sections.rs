//! Reads certificates and keys from PEM (RFC 7468), or else from DER.

use encoding_rs::UTF_8;
use rustls::pki_types::pem::{self, PemObject as _, SectionKind};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::asn1_rs::{Any, FromDer as _};
use x509_parser::certificate::X509Certificate;

use crate::{FileFault, other_forms};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";

const CUT_OFF: &str = "a block has no END line; the file may have been cut off";
const JOINED: &str = r"a BEGIN or END marker is not on a line of its own; `sed -E 's/-----(BEGIN|END) [A-Z0-9 ]+-----/\n&\n/g' FILE` converts it";

/// A block of PEM, or a whole file of DER.
type Section = (SectionKind, Vec<u8>);

/// All certificates in their order, at least one. Those of PEM are parsed only where they are used: a bundle may contain
/// unreadable ones.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, FileFault> {
    let text = trimmed_lines(bytes);
    let sections = sections(bytes, &text)?;
    let has_key = sections.iter().any(is_key);
    let certificates: Vec<CertificateDer<'static>> = sections
        .into_iter()
        .filter(is_certificate)
        .map(|(_, der)| der.into())
        .collect();

    other_forms::refuse_wrapped_certificates(&text, &certificates)?;
    if certificates.is_empty() {
        return Err(other_forms::lacks_certificate(bytes, &text, has_key));
    }
    Ok(certificates)
}

/// The first private key.
pub(crate) fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, FileFault> {
    let text = trimmed_lines(bytes);
    let sections = sections(bytes, &text)?;
    let has_certificate = sections.iter().any(is_certificate);

    let Some((_, der)) = sections.into_iter().find(is_key) else {
        return Err(other_forms::lacks_key(bytes, &text, has_certificate));
    };
    PrivateKeyDer::try_from(der).map_err(|_unknown| FileFault::UnusableKey)
}

/// The library finds markers only at the start of a line, and `cat` leaves the byte-order mark of each file before one.
fn trimmed_lines(bytes: &[u8]) -> String {
    let (text, _encoding, _is_malformed) = UTF_8.decode(bytes);
    let lines = text.split(['\n', '\r', '\u{feff}']).map(str::trim);
    lines.flat_map(|line| [line, "\n"]).collect()
}

fn sections(bytes: &[u8], text: &str) -> Result<Vec<Section>, FileFault> {
    if !text.contains(BEGIN) {
        return Ok(der_section(bytes).into_iter().collect());
    }

    check_one_encoding(bytes, text)?;
    check_markers(text)?;
    let sections: Result<_, _> = Section::pem_slice_iter(text.as_bytes()).collect();
    // The library's errors quote the file.
    sections.map_err(|error| match error {
        pem::Error::MissingSectionEnd { .. } => FileFault::Damaged(CUT_OFF),
        pem::Error::IllegalSectionStart { .. } => FileFault::Damaged(other_forms::HYPHENS),
        _ if other_forms::is_encrypted(bytes, text) => FileFault::Encrypted,
        _ => FileFault::Damaged("a block is damaged: it is not base64"),
    })
}

/// A block in another encoding than the start of the file would pass for text around the blocks.
fn check_one_encoding(bytes: &[u8], text: &str) -> Result<(), FileFault> {
    let in_any_encoding = String::from_utf8_lossy(bytes).replace('\0', "");
    if in_any_encoding.matches(BEGIN).count() > text.matches(BEGIN).count() {
        return Err(FileFault::OtherForm(other_forms::MIXED));
    }
    Ok(())
}

/// The library skips a block with a misplaced or missing marker silently, which would shorten a chain.
fn check_markers(text: &str) -> Result<(), FileFault> {
    let is_begin = |line: &&str| line.contains(BEGIN) && !line.starts_with('#');
    let begins: Vec<&str> = text.lines().filter(is_begin).collect();
    let ends = text.lines().filter(|line| line.starts_with(END)).count();
    let is_joined = |line: &&str| !line.starts_with(BEGIN) || line.contains(END);

    if begins.iter().any(|line| line.contains("\\n")) {
        Err(FileFault::EscapedLineEnds)
    } else if begins.iter().any(is_joined) {
        Err(FileFault::Damaged(JOINED))
    } else if begins.len() > ends {
        Err(FileFault::Damaged(CUT_OFF))
    } else {
        Ok(())
    }
}

/// One certificate or key. An editor may have added a line end.
fn der_section(bytes: &[u8]) -> Option<Section> {
    let (after, _) = Any::from_der(bytes).ok()?;
    if !after.trim_ascii().is_empty() {
        return None;
    }

    let der = bytes.strip_suffix(after)?;
    let kind = if X509Certificate::from_der(der).is_ok() {
        SectionKind::Certificate
    } else if PrivateKeyDer::try_from(der).is_ok() && !other_forms::is_pkcs12(der) {
        SectionKind::PrivateKey
    } else {
        return None;
    };
    Some((kind, der.to_vec()))
}

fn is_certificate((kind, _): &Section) -> bool {
    *kind == SectionKind::Certificate
}

fn is_key((kind, _): &Section) -> bool {
    matches!(
        kind,
        SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey
    )
}
