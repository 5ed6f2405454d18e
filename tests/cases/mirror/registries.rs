//! Real registries as upstreams: the CNCF registry with passwords, and Roadstead with tokens.

use roadstead_tests::{Image, Kind, Options, Registry, Signer, TokenServer, scratch, wait_until};

use super::tags::wait_until_cached;
use super::{RECOVERS_WITHIN, mirrors, platforms, proxy, registry};

#[test]
fn the_cncf_registry_with_passwords_is_mirrored() {
    let root = scratch();
    let image = platforms(190);
    let mut open = Registry::reference(root.path());
    open.repository("team/app").push("v1", &image);
    open.stop();
    let users = root.path().join("htpasswd");
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&users, format!("ann:{hash}\n")).expect("a file");
    let auth = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}",
        users.display()
    );
    let options = Options::default().root(root.path()).yaml(&auth);
    let upstream = Registry::start(Kind::Reference, options);
    upstream.client().get("/v2/").expect_status(401);

    let settings = "username: ann\npassword: secret";
    let registry = registry(&proxy(&upstream.url(), settings));
    let repository = registry.repository("team/app");
    repository.assert_serves("v1", &image);
    for blob in image.blobs() {
        wait_until_cached(registry.root(), "team/app", blob);
    }
    drop(upstream);
    repository.assert_serves("v1", &image);
}

#[test]
fn roadstead_with_tokens_is_mirrored_and_that_mirror_again() {
    let home = scratch();
    let tokens = TokenServer::start(Signer::es256("one"));
    let auth = tokens.yaml(&format!("jwks: {}", tokens.jwks_url()));
    let image = Image::new(191).build();
    let root = home.path().join("images");
    let mut open = Registry::roadstead(Options::default().root(&root));
    open.repository("private/app").push("v1", &image);
    open.stop();
    let upstream = Registry::roadstead(Options::default().root(&root).yaml(&auth));

    let settings = format!(
        "username: bob\npassword: bob\nrealms: ['{}']",
        tokens.addr()
    );
    let first = registry(&mirrors(&[("central", &upstream.url(), &settings)]));
    let refused = first.repository("central/private/app").manifest("v1");
    assert!(matches!(refused.status, 401 | 404), "{}", refused.status);
    let settings = format!("{settings}\nanonymous: all");
    let first = registry(&mirrors(&[("central", &upstream.url(), &settings)]));
    let second = registry(&proxy(&first.url(), ""));
    let repository = second.repository("central/private/app");
    repository.assert_serves("v1", &image);
    drop((first, upstream));
    wait_until(
        "the image is served from the last cache",
        RECOVERS_WITHIN,
        || repository.manifest("v1").status == 200,
    );
}
