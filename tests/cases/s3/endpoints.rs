//! An endpoint takes the place of the variants of Amazon's endpoints.

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::seaweed::ADMIN;
use roadstead_tests::{Image, Options, Registry, Seaweed, registry};

const VARIANTS: &str =
    "  s3:\n    usedualstack: true\n    accelerate: true\n    usefipsendpoint: true\n";

#[test]
fn an_endpoint_wins_over_the_variants_of_amazon_with_a_warning() {
    let seaweed = Seaweed::start();
    let url = format!("http://{}", seaweed.addr());
    let storage = seaweed
        .storage("written")
        .replace("disable: true", "disable: false");
    let storage = storage.replace(
        "  s3:\n",
        &format!("{VARIANTS}    redirectendpoint: {url}\n"),
    );
    let written = Registry::roadstead(Options::default().storage(storage));
    let (app, digest) = (
        written.repository("app"),
        Digest::of(Algorithm::Sha256, b"blob"),
    );
    app.push_blob(b"blob", &digest).expect_status(201);
    assert!(
        app.blob(&digest)
            .expect_status(307)
            .location()
            .starts_with(&url)
    );
    let checked = registry::command().arg("check").arg(written.config()).ok();
    for output in [written.log(), checked.printed()] {
        assert_eq!(output.matches("with regionendpoint").count(), 3, "{output}");
    }

    let storage = super::credentials::storage(&seaweed, "inherited").replace("  s3:\n", VARIANTS);
    let storage = storage.replace(&format!("regionendpoint: {url}"), "forcepathstyle: true");
    let options = Options::default()
        .storage(storage)
        .env("AWS_ENDPOINT_URL_S3", &url)
        .env("AWS_USE_DUALSTACK_ENDPOINT", "true")
        .env("AWS_USE_FIPS_ENDPOINT", "true")
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("AWS_ACCESS_KEY_ID", ADMIN.0)
        .env("AWS_SECRET_ACCESS_KEY", ADMIN.1);
    let inherited = Registry::roadstead(options);
    inherited
        .repository("app")
        .push("v1", &Image::new(1).build());
    assert!(inherited.log().contains("beside the endpoint"));
}
