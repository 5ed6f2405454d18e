//! Peers with self-signed certificates, and peers that require one of their clients.

use std::fs;
use std::path::Path;

use roadstead_tests::site::{EVERYTHING, peer};
use roadstead_tests::{Options, Run, Site, scratch};

use super::sites::{APP, image};

/// As most guides create it: openssl marks it as a CA certificate. Returns the paths of certificate and key.
pub(crate) fn self_signed(dir: &Path, name: &str) -> [String; 2] {
    let words = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN={name} \
         -addext subjectAltName=IP:127.0.0.1 -keyout {name}.key -out {name}.pem"
    );
    Run::new("openssl").dir(dir).args(words.split(' ')).ok();
    ["pem", "key"].map(|it| dir.join(format!("{name}.{it}")).display().to_string())
}

/// A source with `team/app:v1` and this certificate, and its URL.
fn source([certificate, key]: &[String; 2], options: Options) -> (Site, String) {
    let mut us = Site::new("us");
    us.start(Options::default(), &[]);
    us.repository(APP).push("v1", &image(1));
    let options = options
        .env("REGISTRY_HTTP_TLS_CERTIFICATE", certificate)
        .env("REGISTRY_HTTP_TLS_KEY", key);
    us.start(options, &[]);
    let url = format!("https://{}", us.addr());
    (us, url)
}

fn remedies(site: &Site) -> String {
    let check = roadstead_tests::registry::command().args(["check", "--connect"]);
    check.arg(site.config()).fails().printed()
}

#[test]
fn cacert_may_be_the_peers_self_signed_certificate() {
    let home = scratch();
    let [own, other] = ["us", "other"].map(|name| self_signed(home.path(), name));
    let ((_us, url), mut eu) = (source(&own, Options::default()), Site::new("eu"));
    let trusting = |file: &str| peer("us", &url, &format!("cacert: {file}\n{EVERYTHING}"));
    eu.start(Options::default(), &[trusting(&own[0])]);
    eu.wait_for_tag(APP, "v1", &image(1));
    eu.start(Options::default(), &[trusting(&other[0])]);
    let said = remedies(&eu);
    assert!(said.contains("in cacert"), "{said}");
    assert!(said.contains("it is self-signed"), "{said}");
    eu.wait_for("the log names the remedy", || {
        eu.log().contains("authority in cacert")
    });
}

#[test]
fn a_site_shows_its_client_certificate_and_notices_a_renewal() {
    let home = scratch();
    let [server, known, shown] = ["us", "known", "eu"].map(|name| self_signed(home.path(), name));
    let requiring =
        Options::default().env("REGISTRY_HTTP_TLS_CLIENTCAS", &format!("[{}]", known[0]));
    let ((_us, url), mut eu) = (source(&server, requiring), Site::new("eu"));
    let keys = format!(
        "cacert: {}\ncertificate: {}\nkey: {}\n{EVERYTHING}",
        server[0], shown[0], shown[1]
    );
    eu.start(Options::default(), &[peer("us", &url, &keys)]);
    eu.wait_for("the peer refuses the certificate", || {
        eu.log().contains("could not compare")
    });
    assert_eq!(eu.stored_tag(APP, "v1"), None);
    for (from, to) in known.iter().zip(&shown) {
        fs::copy(from, to).unwrap();
    }
    eu.wait_for_tag(APP, "v1", &image(1));
}
