//! Passes the keys of a connection from rustls to the kernel.

use std::io;
use std::os::fd::AsFd;

use ktls_core::{
    AeadKey, ConnectionTrafficSecrets as KernelKey, DUMMY_TLS_12_SESSION_SERVER,
    DUMMY_TLS_13_SESSION_SERVER, DummyTlsSession, ProtocolVersion, TlsCryptoInfoRx,
    TlsCryptoInfoTx, TlsSession as _, setup_tls_params,
};
use rustls::{ConnectionTrafficSecrets, ServerConnection};

/// The kernel takes the first bytes of the nonce of AES-GCM separately.
const SALT_BYTES: usize = 4;

/// Installs the keys of both directions. Returns the session, which knows only its version.
pub(super) fn install(
    socket: &impl AsFd,
    connection: ServerConnection,
) -> io::Result<DummyTlsSession> {
    let session = match connection.protocol_version() {
        Some(rustls::ProtocolVersion::TLSv1_2) => DUMMY_TLS_12_SESSION_SERVER,
        _ => DUMMY_TLS_13_SESSION_SERVER,
    };
    let version = session.protocol_version();
    let secrets = connection.dangerous_extract_secrets();
    let secrets = secrets.map_err(io::Error::other)?;
    let ((sent, sending), (received, receiving)) = (secrets.tx, secrets.rx);
    let sending = with_unused_nonces(kernel_key(&sending)?, version);
    let sending = TlsCryptoInfoTx::new(version, sending, sent)?;
    let receiving = TlsCryptoInfoRx::new(version, kernel_key(&receiving)?, received)?;
    setup_tls_params(socket, &sending, &receiving)?;
    Ok(session)
}

/// With AES-GCM in TLS 1.2 the sender chooses each nonce. The kernel counts up from `iv`, which rustls has used for the
/// end of the handshake: a repeated nonce would let an observer forge records. So the kernel starts 2^63 records away.
fn with_unused_nonces(mut key: KernelKey, version: ProtocolVersion) -> KernelKey {
    if version == ProtocolVersion::TLSv1_2
        && let KernelKey::Aes128Gcm { iv, .. } | KernelKey::Aes256Gcm { iv, .. } = &mut key
    {
        iv[0] ^= 0x80;
    }
    key
}

fn kernel_key(secrets: &ConnectionTrafficSecrets) -> io::Result<KernelKey> {
    Ok(match secrets {
        ConnectionTrafficSecrets::Aes128Gcm { key, iv } => KernelKey::Aes128Gcm {
            key: AeadKey::new(array(key.as_ref())?),
            salt: array(&iv.as_ref()[..SALT_BYTES])?,
            iv: array(&iv.as_ref()[SALT_BYTES..])?,
        },
        ConnectionTrafficSecrets::Aes256Gcm { key, iv } => KernelKey::Aes256Gcm {
            key: AeadKey::new(array(key.as_ref())?),
            salt: array(&iv.as_ref()[..SALT_BYTES])?,
            iv: array(&iv.as_ref()[SALT_BYTES..])?,
        },
        ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => KernelKey::Chacha20Poly1305 {
            key: AeadKey::new(array(key.as_ref())?),
            salt: [],
            iv: array(iv.as_ref())?,
        },
        _ => return Err(io::Error::other("the kernel does not know the cipher")),
    })
}

fn array<const N: usize>(bytes: &[u8]) -> io::Result<[u8; N]> {
    bytes.try_into().map_err(io::Error::other)
}

/// A key of zeros for each cipher, to find out whether the kernel has it.
pub(super) fn of_each_cipher() -> [KernelKey; 3] {
    let (salt, iv) = ([0; SALT_BYTES], [0; 8]);
    [
        KernelKey::Aes128Gcm {
            key: AeadKey::new([0; 16]),
            salt,
            iv,
        },
        KernelKey::Aes256Gcm {
            key: AeadKey::new([0; 32]),
            salt,
            iv,
        },
        KernelKey::Chacha20Poly1305 {
            key: AeadKey::new([0; 32]),
            salt: [],
            iv: [0; 12],
        },
    ]
}

/// Installs a key for receiving, which kernels learned later than sending.
pub(super) fn try_on(socket: &impl AsFd, key: KernelKey) -> io::Result<()> {
    Ok(TlsCryptoInfoRx::new(ProtocolVersion::TLSv1_3, key, 0)?.set(socket)?)
}
