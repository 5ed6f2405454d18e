//! ACME on a single server: the settings of the reference, and the stored certificates.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use roadstead_tests::pebble::HTTP_PORT;
use roadstead_tests::process::Process;
use roadstead_tests::tools::curl;
use roadstead_tests::{Pebble, registry, scratch, wait_until};
use rustix::process::Signal;

use super::server::{DEADLINE, LONG, NAME, address, by, launch, serves, shown};

pub(super) const PLAIN: &str =
    "version: 0.1\nstorage: inmemory\nlog: {accesslog: {disabled: true}}\n";

/// A registry at this address, with these lines below `letsencrypt`.
pub(super) fn start(home: &Path, addr: &str, letsencrypt: &str) -> Process {
    let config = format!("{PLAIN}http:\n  addr: '{addr}'\n  tls: {{letsencrypt: {letsencrypt}}}\n");
    launch("serve", home, &config, &[])
}

/// Configured like a container: by variables and an empty file made by `touch`.
#[test]
fn the_reference_variables_are_enough_to_get_a_certificate() {
    let (home, addr) = (scratch(), address());
    let pebble = Pebble::start(LONG, addr.ip());
    let cache = home.path().join("cache");
    std::fs::write(&cache, "").expect("a file");
    let (text, cachefile) = (addr.to_string(), cache.display().to_string());
    let (directory, ca) = (pebble.directory(), pebble.ca().display().to_string());
    let variables = [
        ("REGISTRY_HTTP_ADDR", text.as_str()),
        ("REGISTRY_HTTP_TLS_LETSENCRYPT_CACHEFILE", &cachefile),
        ("REGISTRY_HTTP_TLS_LETSENCRYPT_EMAIL", "me@example.com"),
        ("REGISTRY_HTTP_TLS_LETSENCRYPT_HOSTS_0", NAME),
        ("REGISTRY_HTTP_TLS_LETSENCRYPT_HOSTS_1", "www.hub.example"),
        ("REGISTRY_HTTP_TLS_LETSENCRYPT_DIRECTORYURL", &directory),
        ("REGISTRY_HTTP_TLS_LETSENCRYPT_DIRECTORYCA", &ca),
    ];
    let mut server = launch("serve", home.path(), PLAIN, &variables);
    let serial = serves(&pebble, addr, NAME);
    assert_eq!(serves(&pebble, addr, "www.hub.example"), serial);
    server.wait_for_log("the account is logged", DEADLINE, |log| {
        log.contains(": registered").then_some(())
    });
    let mode = std::fs::metadata(&cache)
        .expect("a file")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    // Images are served as before.
    let (resolve, root) = (
        format!("{NAME}:{}:{}", addr.port(), addr.ip()),
        pebble.root(),
    );
    let url = format!("https://{NAME}:{}/v2/", addr.port());
    let root = root.display().to_string();
    let got = curl(&["--http2", "--resolve", &resolve, "--cacert", &root, &url]);
    got.answer.expect_status(200);

    // A stored certificate is served from the start, even if the authority is unreachable.
    assert!(server.stop(DEADLINE).success());
    let orders = pebble.orders();
    let server = launch("serve", home.path(), PLAIN, &variables);
    assert_eq!(shown(&pebble, addr, NAME), Some(serial));
    assert_eq!((orders, pebble.orders()), (1, 1));
    assert!(!server.log().contains("ordering"), "{}", server.log());
}

#[test]
fn two_servers_share_a_directory_and_one_of_them_orders_by_http() {
    let (home, addr) = (scratch(), address());
    let pebble = Pebble::start(LONG, addr.ip());
    let (cache, other) = (home.path().join("acme/certificates"), address());
    let [first_home, second_home] = [home.path().join("1"), home.path().join("2")];
    for dir in [&first_home, &second_home] {
        std::fs::create_dir(dir).expect("a directory");
    }
    let at = |more: &str| {
        by(
            &pebble,
            &format!(", cachefile: '{}'{more}", cache.display()),
        )
    };
    let challenged = format!(", challengeaddr: '{}:{HTTP_PORT}'", addr.ip());
    // The authority only asks port 80, not the server's own port.
    let first = start(&first_home, "127.0.0.1:0", &at(&challenged));
    let mut second = start(
        &second_home,
        &other.to_string(),
        &at(", challenge: http-01"),
    );
    let serial = serves(&pebble, other, NAME);
    assert_eq!(
        (pebble.orders(), pebble.issued()),
        (1, 1),
        "{}",
        first.log()
    );
    second.kill();
    let second = start(
        &second_home,
        &other.to_string(),
        &at(", challenge: http-01"),
    );
    assert_eq!(shown(&pebble, other, NAME), Some(serial));
    drop((first, second));
}

/// The authority is unreachable, then cannot reach the server, then can; the server serves images throughout.
#[test]
fn certificate_failures_are_logged_and_never_fatal() {
    let (home, addr, elsewhere) = (scratch(), address(), address());
    let mut pebble = Pebble::start(LONG, addr.ip());
    pebble.kill_authority();
    let config = format!(
        "{PLAIN}http:\n  addr: '{addr}'\n  debug: {{addr: '127.0.0.1:0', prometheus: {{enabled: true}}}}\n  \
         tls: {{letsencrypt: {}}}\n",
        by(
            &pebble,
            &format!(", cachefile: '{}'", home.path().join("kept").display())
        )
    );
    let mut server = launch("serve", home.path(), &config, &[]);
    let failures = |server: &mut Process, words: &str, times: usize| {
        let sentence = format!("{words} for the {times}. time");
        server.wait_for_log(&sentence, DEADLINE, |log| {
            let reported = log
                .lines()
                .filter(|line| line.contains("no certificate was issued"));
            (reported.filter(|line| line.contains(words)).count() >= times).then_some(())
        });
    };
    failures(&mut server, "Connection refused", 1);
    pebble.resolve(NAME, &[elsewhere]);
    pebble.restart_without_state();
    failures(&mut server, NAME, 1);
    assert_eq!(pebble.orders(), 1, "{}", pebble.log());
    assert_eq!(shown(&pebble, addr, NAME), None);
    let debug = server.wait_for_log("the debug address is logged", DEADLINE, |log| {
        let (_, rest) = log.split_once("debug server listening ")?;
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.' && c != ':')?;
        rest.get(..end).map(str::to_owned)
    });
    let figures = curl(&[&format!("http://{debug}/metrics")]).answer;
    let figures = figures.expect_status(200).text();
    assert!(
        figures.contains("roadstead_certificate_failures_total 2"),
        "{figures}"
    );
    pebble.resolve(NAME, &[addr]);
    // The pause after the second failure is 90 seconds: a restart does not shorten it.
    server.signal(Signal::TERM);
    wait_until("the server ended", DEADLINE, || server.ended().is_some());
    let server = launch("serve", home.path(), &config, &[]);
    serves(&pebble, addr, NAME);
    assert_eq!(pebble.orders(), 2, "{}", server.log());
}

/// The authority requires external account binding.
#[test]
fn an_account_can_be_bound_to_an_external_one() {
    const KEY: &str = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W";
    let (home, addr) = (scratch(), address());
    let pebble = Pebble::start_for(LONG, addr.ip(), Some(("customer-7", KEY)));
    let cached = format!(", cachefile: '{}'", home.path().join("kept").display());
    let addr_text = addr.to_string();
    let mut nobodys = start(home.path(), &addr_text, &by(&pebble, &cached));
    nobodys.wait_for_log("the order is refused", DEADLINE, |log| {
        log.contains("externalAccountRequired").then_some(())
    });
    drop(nobodys);
    let bound = format!("{cached}, eab: {{keyid: customer-7, key: {KEY}}}");
    std::fs::remove_dir_all(home.path().join("kept")).expect("the stored certificate");
    let server = start(home.path(), &addr_text, &by(&pebble, &bound));
    serves(&pebble, addr, NAME);
    assert!(!server.log().contains(KEY));
}

#[test]
fn a_changed_authority_replaces_the_certificate_at_once() {
    let (home, addr) = (scratch(), address());
    for _authority in ["staging", "production"] {
        let pebble = Pebble::start(LONG, addr.ip());
        let settings = by(&pebble, ", cachefile: kept");
        let mut server = start(home.path(), &addr.to_string(), &settings);
        serves(&pebble, addr, NAME);
        assert!(server.stop(DEADLINE).success());
        assert_eq!(pebble.orders(), 1);
    }
}

#[test]
fn a_foreign_cachefile_keeps_its_mode() {
    let (home, authority) = (scratch(), address());
    let (cache, file) = (home.path().join("cache"), home.path().join("config.yml"));
    std::fs::write(&cache, "{}").expect("a file");
    std::fs::set_permissions(&cache, std::fs::Permissions::from_mode(0o644)).expect("a mode");
    let config = format!(
        "{PLAIN}http:\n  addr: 127.0.0.1:0\n  tls: {{letsencrypt: {{email: me@example.com, hosts: [{NAME}], \
         directoryurl: 'https://{authority}/dir', cachefile: '{}'}}}}\n",
        cache.display()
    );
    std::fs::write(&file, config).expect("a configuration");
    let said = registry::command()
        .arg("serve")
        .arg(&file)
        .fails()
        .printed();
    assert!(said.contains("is not empty"), "{said}");
    let kept = std::fs::metadata(&cache).expect("a file").permissions();
    assert_eq!(kept.mode() & 0o777, 0o644);
}
