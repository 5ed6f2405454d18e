//! Docker manifest lists, requested by clients that accept only image manifests.

use roadstead_tests::{Answer, Content, Family, Image, Repository};

use super::steps::{has, refused, roadstead};

const IMAGE: &str = "application/vnd.docker.distribution.manifest.v2+json";
const LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";

fn image(architecture: &str) -> Content {
    let image = Image::new(81).family(Family::Docker).layers(1);
    image.architecture(architecture).build()
}

fn ask(repository: &Repository, method: &str, reference: &str, accept: &[&str]) -> Answer {
    let path = repository.path(&format!("manifests/{reference}"));
    let mut call = repository.client().call(method, &path);
    for value in accept {
        call = call.header("accept", value);
    }
    call.send()
}

#[test]
fn a_client_that_knows_only_docker_images_gets_the_one_for_linux_on_amd64() {
    let registry = roadstead();
    let repository = registry.repository("lists");
    let wanted = image("amd64");
    let list = Content::index(Family::Docker, &[image("arm64"), wanted.clone()]);
    repository.push("tag", &list);
    let digest = list.root().digest.to_string();
    let oci = "application/vnd.oci.image.index.v1+json";
    let weighted = format!("{IMAGE}; q=0.5, application/json");
    for accept in [
        &[IMAGE][..],
        &[&weighted],
        &["text/plain", IMAGE],
        &[IMAGE, oci],
    ] {
        for method in ["GET", "HEAD"] {
            let answer = ask(&repository, method, "tag", accept).expect_status(200);
            has(&answer, "content-type", IMAGE);
            has(
                &answer,
                "docker-content-digest",
                &wanted.root().digest.to_string(),
            );
            has(
                &answer,
                "content-length",
                &wanted.root().bytes.len().to_string(),
            );
        }
        let by_digest = ask(&repository, "GET", &digest, accept);
        has(&by_digest.expect_status(200), "content-type", LIST);
    }
    for accept in [&[][..], &["*/*"], &[IMAGE, LIST], &[oci]] {
        let answer = ask(&repository, "GET", "tag", accept).expect_status(200);
        has(&answer, "content-type", LIST);
        has(&answer, "docker-content-digest", &digest);
    }
}

#[test]
fn a_list_without_that_image_is_not_found_by_such_a_client() {
    let registry = roadstead();
    let repository = registry.repository("lists");
    repository.push("tag", &Content::index(Family::Docker, &[image("arm64")]));
    refused(
        ask(&repository, "GET", "tag", &[IMAGE]),
        404,
        "MANIFEST_UNKNOWN",
    );
    let oci = Content::index(Family::Oci, &[image("amd64")]);
    repository.push("oci", &oci);
    let answer = ask(&repository, "GET", "oci", &[IMAGE]).expect_status(200);
    has(
        &answer,
        "docker-content-digest",
        &oci.root().digest.to_string(),
    );
}
