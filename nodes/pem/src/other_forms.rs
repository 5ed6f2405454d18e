//! Names the forms that are not read, each with the command that converts it.

use rustls::pki_types::CertificateDer;

use crate::FileFault;

/// `1.2.840.113549.1.7.1`, as it is encoded: the content of a PKCS#12 archive.
const DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
/// `1.2.840.113549.1.7.2`: PKCS#7 with certificates (RFC 5652, section 5.1).
const SIGNED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";
/// `1.2.840.113549.1.5`: password-based encryption (RFC 8018).
const PASSWORD_BASED: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05";
/// `1.2.840.113549.1.12.1`: password-based encryption of PKCS#12 (RFC 7292, appendix C).
const PASSWORD_BASED_12: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01";
const JAVA_KEYSTORE: &[u8] = b"\xfe\xed\xfe\xed";

/// The base64 of the smallest key, an Ed25519 key.
const SHORTEST_BASE64: usize = 64;

pub(crate) const HYPHENS: &str = "the BEGIN line must start and end with exactly five hyphens (-)";
pub(crate) const UNMARKED_UTF_16: &str = "it has zero bytes, like UTF-16 without a byte-order mark; \
    `iconv -f UTF-16LE -t UTF-8 FILE` converts that (big-endian: UTF-16BE). \
    If only a part is UTF-16, use `tr -d '\\000\\376\\377' < FILE`";
pub(crate) const MIXED: &str = "it mixes UTF-16 with other text, as after `>>`; \
    `tr -d '\\000\\376\\377' < FILE > NEW` converts it, if it has only ASCII characters";
const PKCS7: &str = "it is PKCS#7 (.p7b); `openssl pkcs7 -print_certs -in FILE -out PEM` converts it \
    (add `-inform DER` if it is binary)";
const PKCS12: &str = "it is a PKCS#12 archive (.pfx, .p12); \
    `openssl pkcs12 -in ARCHIVE -nodes -out FILE` writes its certificates and key as PEM \
    (add `-legacy` if the archive is old)";
const JAVA: &str = "it is a Java keystore; \
    `keytool -importkeystore -srckeystore FILE -destkeystore ARCHIVE -deststoretype PKCS12` and then \
    `openssl pkcs12 -in ARCHIVE -nodes -out PEM` write it as PEM";
const TRUSTED: &str = "it has blocks named TRUSTED CERTIFICATE or X509 CERTIFICATE; \
    `while openssl x509; do :; done < FILE` prints them as plain certificates";
const BARE_BASE64: &str = "it is base64 without BEGIN and END lines; `base64 -di FILE > NEW` converts it. \
    In a chain, put those lines around each certificate instead";
const OPENSSH: &str =
    "it is a key in OpenSSH's format; `ssh-keygen -p -m PKCS8 -f COPY` converts a copy of it";
const REQUEST: &str =
    "it is a certificate signing request; use the certificate that the authority issued for it";
const SWAPPED_KEY: &str =
    "it is a private key; the settings for certificate and key may be swapped";
const SWAPPED_CERTIFICATE: &str =
    "it is a certificate; the settings for certificate and key may be swapped";

/// Refuses these forms also beside plain certificates, since a part of the chain or bundle would be missing.
pub(crate) fn refuse_wrapped_certificates(
    text: &str,
    certificates: &[CertificateDer<'_>],
) -> Result<(), FileFault> {
    // Windows writes PKCS#7 under the label CERTIFICATE. The type follows the first header.
    let is_pkcs7 =
        |der: &CertificateDer<'_>| der.get(..20).is_some_and(|head| has(head, SIGNED_DATA));

    if has_block(text, "PKCS7") || certificates.iter().any(is_pkcs7) {
        Err(FileFault::OtherForm(PKCS7))
    } else if has_block(text, "TRUSTED CERTIFICATE") || has_block(text, "X509 CERTIFICATE") {
        Err(FileFault::OtherForm(TRUSTED))
    } else {
        Ok(())
    }
}

pub(crate) fn lacks_certificate(bytes: &[u8], text: &str, has_key: bool) -> FileFault {
    let instead = if has_key || is_encrypted(bytes, text) {
        SWAPPED_KEY
    } else {
        describe(bytes, text)
    };
    FileFault::Lacks {
        wanted: "certificate",
        instead,
    }
}

pub(crate) fn lacks_key(bytes: &[u8], text: &str, has_certificate: bool) -> FileFault {
    if is_encrypted(bytes, text) {
        return FileFault::Encrypted;
    }

    let instead = if has_certificate {
        SWAPPED_CERTIFICATE
    } else {
        describe(bytes, text)
    };
    FileFault::Lacks {
        wanted: "private key",
        instead,
    }
}

/// Whether the file has an encrypted key: PKCS#8 as PEM or DER, or PEM with OpenSSL's headers.
pub(crate) fn is_encrypted(bytes: &[u8], text: &str) -> bool {
    let is_der = has(bytes, PASSWORD_BASED) || has(bytes, PASSWORD_BASED_12);
    (is_der && !is_pkcs12(bytes))
        || has_block(text, "ENCRYPTED PRIVATE KEY")
        || text.contains("Proc-Type: 4,ENCRYPTED")
}

/// An archive begins like a key in PKCS#8.
pub(crate) fn is_pkcs12(bytes: &[u8]) -> bool {
    has(bytes, DATA) && !has(bytes, SIGNED_DATA)
}

/// The content of a file without a certificate or key.
fn describe(bytes: &[u8], text: &str) -> &'static str {
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=' | '\n');

    if text.trim().is_empty() {
        "it is empty"
    } else if bytes.starts_with(JAVA_KEYSTORE) {
        JAVA
    } else if is_pkcs12(bytes) {
        PKCS12
    } else if has(bytes, SIGNED_DATA) {
        PKCS7
    } else if text.contains("B\0E\0G\0I\0N") {
        UNMARKED_UTF_16
    } else if has_block(text, "OPENSSH PRIVATE KEY") {
        OPENSSH
    } else if text.contains("CERTIFICATE REQUEST-----") {
        REQUEST
    } else if text.contains("PUBLIC KEY-----") {
        "it is a public key"
    } else if text.contains("-----BEGIN ") {
        "there is none in it"
    } else if text.contains("BEGIN ") {
        HYPHENS
    } else if text.len() >= SHORTEST_BASE64 && text.chars().all(is_base64) {
        BARE_BASE64
    } else {
        "it is not PEM, which has lines such as -----BEGIN CERTIFICATE-----, nor one certificate or key in DER"
    }
}

fn has_block(text: &str, label: &str) -> bool {
    let marker = format!("-----BEGIN {label}-----");
    text.lines().any(|line| line == marker)
}

fn has(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}
