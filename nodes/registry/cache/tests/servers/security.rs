//! Passwords, users, TLS.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
};
use roadstead_cache::{Cache, RedisOptions, TlsPem};
use roadstead_config::{RedisCredentials, RedisServers, Secret};
use tempfile::TempDir;

use super::server::{Server, free_port};
use super::{addr, at, cache, insert, key, redis};

fn credentials(username: Option<&str>, password: &str) -> RedisCredentials {
    RedisCredentials {
        username: username.map(str::to_owned),
        password: Some(Secret::from(password.to_owned())),
    }
}

async fn with(server: &Server, credentials: RedisCredentials) -> Cache {
    let mut options = redis(at(server.port));
    options.settings.credentials = credentials;
    cache(options).await
}

#[tokio::test]
async fn the_password_is_sent() {
    let server = Server::start(&["--requirepass", "of-the-tests"]).await;
    let wrong = with(&server, credentials(None, "wrong")).await;
    assert_eq!(wrong.redis_is_up(), Some(false));
    assert_eq!(wrong.describe(&key("a blob")).await, None);
    wrong.begin_removal(&key("a blob")).await.end().await;
    let right = with(&server, credentials(None, "of-the-tests")).await;
    insert(&right, &key("a blob")).await;
}

/// Creates the user from the manual, with further rights.
pub(crate) fn allow_documented_user(server: &Server, besides: &[&str]) {
    let manual = include_str!("../../../../../docs/cache.md");
    let mut lines = manual.lines();
    let line = lines.find(|line| line.starts_with("ACL SETUSER registry"));
    let line = line.expect("the manual has the command");
    let line = line.replace(">PASSWORD", ">of-the-tests");
    let words: Vec<&str> = line.split(' ').chain(besides.iter().copied()).collect();
    assert_eq!(server.says(&words), "OK");
    for right in besides {
        assert!(
            manual.contains(&format!("`{right}`")),
            "{right} is documented"
        );
    }
}

/// The user from the manual.
pub(crate) fn documented_user() -> RedisCredentials {
    credentials(Some("registry"), "of-the-tests")
}

#[tokio::test]
async fn the_documented_user_has_all_necessary_rights() {
    let server = Server::start(&[]).await;
    allow_documented_user(&server, &[]);
    let mut options = redis(at(server.port));
    options.settings.credentials = documented_user();
    options.settings.client_name = Some("roadstead-tests".to_owned());
    options.settings.db = 3;
    options.settings.protocol = 2;
    let cache = cache(options).await;
    insert(&cache, &key("a blob")).await;
    cache.begin_removal(&key("a blob")).await.end().await;
    insert(&cache, &key("a blob")).await;
    assert_eq!(server.says(&["-n", "3", "DBSIZE"]), "3");
    assert_eq!(cache.redis_mark("ours").await.as_deref(), Some("ours"));
    assert!(
        server
            .says(&["CLIENT", "LIST"])
            .contains("name=roadstead-tests")
    );
}

/// A certificate authority, with certificates for the server and the client.
struct Authority {
    directory: TempDir,
    root: String,
    client: (String, String),
}

impl Authority {
    fn new(name: &str) -> Self {
        let mut root = params(name, Vec::new());
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(root, key).expect("a root");
        let signed = |subject: &str| {
            let key = KeyPair::generate().expect("a key");
            let params = params(subject, vec!["localhost".to_owned()]);
            let certificate = params.signed_by(&key, &issuer).expect("a certificate");
            (certificate.pem(), key.serialize_pem())
        };
        let (server, client) = (signed("server"), signed("client"));
        let directory = TempDir::new().expect("a directory");
        let root = issuer.pem();
        for (name, pem) in [
            ("ca.pem", &root),
            ("server.pem", &server.0),
            ("server.key", &server.1),
        ] {
            std::fs::write(directory.path().join(name), pem).expect("a file");
        }
        Self {
            directory,
            root,
            client,
        }
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }
}

/// Each certificate needs its own subject: with that of its issuer, it counts as self-signed.
fn params(subject: &str, names: Vec<String>) -> CertificateParams {
    let mut params = CertificateParams::new(names).expect("names");
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, subject);
    params
}

/// With and without a client certificate, and with a server certificate of another authority.
#[tokio::test]
async fn both_sides_check_certificates() {
    let (authority, stranger) = (Authority::new("ours"), Authority::new("others"));
    let port = free_port();
    let port_text = port.to_string();
    let arguments = |clients: &'static str| {
        [
            ("--tls-port", port_text.clone()),
            ("--tls-cert-file", authority.path("server.pem")),
            ("--tls-key-file", authority.path("server.key")),
            ("--tls-ca-cert-file", authority.path("ca.pem")),
            ("--tls-auth-clients", clients.to_owned()),
        ]
    };
    let used = |identity: Option<&(String, String)>, root: &str| {
        let pem = |text: &String| text.clone().into_bytes();
        let mut servers = addr(port);
        servers.host = Some("localhost".to_owned());
        let tls = TlsPem {
            identity: identity.map(|(certificate, key)| (pem(certificate), pem(key))),
            authorities: Some(root.as_bytes().to_vec()),
        };
        let options = RedisOptions {
            tls: Some(tls),
            ..redis(RedisServers::Single(servers))
        };
        cache(options)
    };
    for (clients, identity, root, works) in [
        ("no", None, &authority.root, true),
        ("no", None, &stranger.root, false),
        ("yes", Some(&authority.client), &authority.root, true),
        ("yes", None, &authority.root, false),
        ("yes", Some(&stranger.client), &authority.root, false),
    ] {
        let arguments = arguments(clients);
        let arguments: Vec<&str> = arguments
            .iter()
            .flat_map(|(name, value)| [*name, value.as_str()])
            .collect();
        // Only the test uses the plain port.
        let _server = Server::start(&arguments).await;
        let cache = used(identity, root).await;
        if works {
            super::up(&cache).await;
            insert(&cache, &key("a blob")).await;
        } else {
            // The first attempt has failed.
            assert_eq!(cache.redis_is_up(), Some(false), "{clients} {identity:?}");
        }
    }
}
