//! Recognizes the content of DER.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::asn1_rs::{Any, Class, FromBer as _, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer as _;

/// `1.2.840.113549.1.7.2`, as it is encoded (RFC 5652, section 5.1).
const SIGNED_DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x07, 0x02];
/// `1.2.840.113549.1.5`: password-based encryption (RFC 8018).
const PASSWORD_BASED: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x05];
/// `1.2.840.113549.1.12.1`: password-based encryption in PKCS#12 (RFC 7292, appendix C).
const PASSWORD_BASED_12: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x0c, 0x01];

/// The content of a DER structure.
pub(crate) enum Der {
    /// One certificate, or those of a PKCS#7 file.
    Certificates(Vec<CertificateDer<'static>>),
    Key(PrivateKeyDer<'static>),
    EncryptedKey,
    /// PKCS#12: certificates and keys, encrypted together.
    Archive,
    /// A certificate signing request.
    Request,
    Unknown,
}

/// The bytes, if they are one complete ASN.1 sequence. An editor may have added a line end.
pub(crate) fn sequence(bytes: &[u8]) -> Option<&[u8]> {
    if bytes.first() != Some(&0x30) {
        return None;
    }
    let (after, _) = Any::from_ber(bytes).ok()?;
    let whole = bytes.get(..bytes.len().checked_sub(after.len())?);
    whole.filter(|_| after.trim_ascii().is_empty())
}

impl Der {
    pub(crate) fn of(der: &[u8]) -> Self {
        if let Some((certificate, _after)) = certificate(der) {
            return Self::Certificates(vec![certificate]);
        }
        if X509CertificationRequest::from_der(der).is_ok() {
            return Self::Request;
        }
        let Ok((_, outer)) = Any::from_ber(der) else {
            return Self::Unknown;
        };
        let fields = fields(outer.data);
        match fields.as_slice() {
            [kind, content, ..] if kind.tag() == Tag::Oid && kind.data == SIGNED_DATA => {
                Self::Certificates(signed_data(content.data))
            }
            [algorithm, ..] if is_encryption(algorithm) => Self::EncryptedKey,
            [version, content, ..] if version.data == [3] && content.tag() == Tag::Sequence => {
                Self::Archive
            }
            _ => PrivateKeyDer::try_from(der.to_vec()).map_or(Self::Unknown, Self::Key),
        }
    }
}

/// The first certificate, and the bytes after it: OpenSSL's `TRUSTED CERTIFICATE` has its purposes there.
fn certificate(der: &[u8]) -> Option<(CertificateDer<'static>, &[u8])> {
    let (after, _) = X509Certificate::from_der(der).ok()?;
    let (own, _) = der.split_at_checked(der.len().checked_sub(after.len())?)?;
    Some((CertificateDer::from(own.to_vec()), after))
}

/// The certificates of PKCS#7 in the order of the file, which has no meaning (RFC 5652, section 5.1).
fn signed_data(content: &[u8]) -> Vec<CertificateDer<'static>> {
    let signed = fields(content);
    let parts = signed.first().map(|signed| fields(signed.data));
    let is_certificates =
        |part: &Any<'_>| part.class() == Class::ContextSpecific && part.tag() == Tag(0);
    let found = parts.and_then(|parts| parts.into_iter().find(is_certificates));
    let mut rest = found.map_or(&[][..], |found| found.data);
    let mut certificates = Vec::new();
    while let Some((certificate, after)) = certificate(rest) {
        certificates.push(certificate);
        rest = after;
    }
    certificates
}

fn is_encryption(algorithm: &Any<'_>) -> bool {
    let id = fields(algorithm.data).into_iter().next();
    algorithm.tag() == Tag::Sequence
        && id.is_some_and(|id| {
            id.data.starts_with(PASSWORD_BASED) || id.data.starts_with(PASSWORD_BASED_12)
        })
}

/// All readable elements.
fn fields(mut content: &[u8]) -> Vec<Any<'_>> {
    let mut fields = Vec::new();
    while !content.is_empty()
        && let Ok((after, field)) = Any::from_ber(content)
    {
        fields.push(field);
        content = after;
    }
    fields
}
