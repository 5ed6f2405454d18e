//! Untagged images, and deleting images by digest.

use roadstead_tests::registry::command;
use roadstead_tests::{Answer, Content, Document, Family, Options, Registry};
use serde_json::json;

use super::{attach, image, page, push, rows, sign};
use crate::web::{Visitor, assert_in_order, between};

/// Asks to delete an image of `a`, or confirms a question.
pub(super) fn delete(registry: &Registry, image: &Document, question: Option<&Answer>) -> Answer {
    let named = question.map(|it| between(it, "name=\"named\" value=\"", '"'));
    let mut fields = vec![
        ("name", "a"),
        ("what", "images"),
        ("image", image.digest.as_str()),
    ];
    fields.extend(
        named
            .iter()
            .flat_map(|it| [("sure", "yes"), ("named", it.as_str())]),
    );
    let visitor = Visitor::anonymous(registry.client());
    visitor.submit(&visitor.get("/ui/a"), "/ui/-/delete", &fields)
}

#[test]
fn an_untagged_image_goes_with_all_that_no_other_image_needs() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    let [own, shared, named] = [1, 2, 3].map(image);
    let old = Content::index(Family::Oci, &[own.clone(), shared.clone(), named.clone()]);
    let new = Content::index(Family::Oci, &[shared.clone(), image(4)]);
    repository.push("v1", &old);
    repository.push("named", &named);
    let sbom = attach(&repository, old.root(), "application/spdx+json", "{}");
    let signatures = [old.root(), own.root(), &sbom].map(|it| sign(&repository, it));
    let staying = sign(&repository, shared.root());
    repository.push("v1", &new);
    let details = rows(&page(&registry, "/ui/a?show=untagged"));
    assert_eq!(details.len(), 1);
    assert!(
        details[0].starts_with("signed SBOM untagged since "),
        "{details:?}"
    );

    let question = delete(&registry, old.root(), None).expect_status(200);
    assert_in_order(
        &question,
        &["Delete 1 image", "5 platforms and attachments", "untagged"],
    );
    repository
        .manifest(old.root().digest.as_str())
        .expect_status(200);
    assert_in_order(&delete(&registry, old.root(), Some(&question)), &["Delet"]);
    roadstead_tests::wait_until("all are gone", std::time::Duration::from_mins(1), || {
        let mut gone = signatures.iter().chain([old.root(), own.root(), &sbom]);
        gone.all(|it| repository.manifest(it.digest.as_str()).status == 404)
    });
    repository.assert_serves("v1", &new);
    repository.assert_serves("named", &named);
    repository
        .manifest(staying.digest.as_str())
        .expect_status(200);
    assert_in_order(&page(&registry, "/ui/a?show=untagged"), &["has a tag"]);
}

#[test]
fn a_repository_without_tags_shows_its_images_and_can_be_deleted() {
    let registry = Registry::roadstead(Options::default());
    let (repository, only) = (registry.repository("a"), image(1));
    repository.push("v1", &only);
    repository.delete_manifest("v1").expect_status(202);
    let path = format!("/ui/a@{}", only.root().digest);
    let offers = [
        "1 untagged image",
        &path,
        "Delete selected images",
        "Delete the repository",
    ];
    assert_in_order(&page(&registry, "/ui/a"), &offers);
    assert_in_order(&page(&registry, &path), &["Delete the image"]);

    let question = delete(&registry, only.root(), None);
    repository.push("again", &only);
    let again = delete(&registry, only.root(), Some(&question));
    assert_in_order(&again, &["Nothing was deleted", "again"]);
    repository.assert_serves("again", &only);
    assert_in_order(
        &delete(&registry, only.root(), Some(&again)),
        &["Deleted 1 image"],
    );
    assert_in_order(
        &page(&registry, "/ui/a"),
        &["has no images", "Delete the repository"],
    );
}

#[test]
fn a_part_of_an_image_and_an_undeletable_image_are_refused() {
    let yaml = "immutable: [{repositories: [a], tags: [v1], deletable: false}]";
    let registry = Registry::roadstead(Options::default().yaml(yaml));
    let (repository, part) = (registry.repository("a"), image(1));
    let index = Content::index(Family::Oci, std::slice::from_ref(&part));
    // Each manifest has a tag.
    repository.push("amd64", &part);
    repository.push("v1", &index);
    let refused = delete(&registry, part.root(), None).expect_status(409);
    assert_in_order(&refused, &["a part of", index.root().digest.as_str()]);
    delete(&registry, index.root(), None).expect_status(403);
    repository.assert_serves("v1", &index);
}

#[test]
fn an_image_whose_tag_is_named_like_an_attachment_stays() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("a");
    let [going, other, listed] = [1, 2, 3].map(image);
    let tag = format!("sha256-{}", going.root().digest.hex());
    let converted = format!("{tag}.zstd");
    repository.push("v1", &going);
    repository.push(&converted, &other);
    repository.push(listed.root().digest.as_str(), &listed);
    push(
        &repository,
        &tag,
        json!({"manifests": [listed.root().descriptor()]}),
    );
    let signature = sign(&repository, going.root());

    let question = delete(&registry, going.root(), None);
    assert_in_order(&question, &["One platform"]);
    delete(&registry, going.root(), Some(&question)).expect_status(200);
    roadstead_tests::wait_until("both are gone", std::time::Duration::from_mins(1), || {
        let mut gone = [going.root(), &signature].into_iter();
        gone.all(|it| repository.manifest(it.digest.as_str()).status == 404)
    });
    repository.assert_serves(&converted, &other);
    repository.assert_serves(listed.root().digest.as_str(), &listed);
}

/// Deletes an image whose question names no part.
#[track_caller]
fn delete_alone(registry: &Registry, image: &Document) {
    let question = delete(registry, image, None).expect_status(200);
    assert!(!question.text().contains("platform"), "{}", question.text());
    delete(registry, image, Some(&question)).expect_status(200);
    roadstead_tests::wait_until("it is gone", std::time::Duration::from_mins(1), || {
        let repository = registry.repository("a");
        repository.manifest(image.digest.as_str()).status == 404
    });
}

#[test]
fn beside_a_damaged_manifest_only_the_selected_one_goes() {
    let mut registry = Registry::roadstead(Options::default());
    let (repository, shared) = (registry.repository("a"), image(1));
    let [going, damaged] =
        [2, 3].map(|seed| Content::index(Family::Oci, &[shared.clone(), image(seed)]));
    repository.push("going", &going);
    repository.push("damaged", &damaged);
    let hex = damaged.root().digest.hex();
    let data = format!("docker/registry/v2/blobs/sha256/{hex:.2}/{hex}/data");
    std::fs::write(registry.root().join(data), "{}").expect("a file");
    // The cache has the whole manifest.
    registry.restart();
    delete_alone(&registry, going.root());
    let repository = registry.repository("a");
    repository.assert_serves(shared.root().digest.as_str(), &shared);
}

#[test]
fn a_platform_whose_own_tag_can_be_restored_stays() {
    let yaml = "retention: {interval: 0, rules: [{repositories: [a], tags: [v1], keep: {always: true}}, {repositories: [a], tags: ['*'], keep: {pushedwithin: 1ms}}]}";
    let registry = Registry::roadstead(Options::default().yaml(yaml));
    let (repository, part) = (registry.repository("a"), image(1));
    let index = Content::index(Family::Oci, std::slice::from_ref(&part));
    repository.push("amd64", &part);
    repository.push("v1", &index);
    let retention = |arguments: &[&str]| {
        let run = command().arg("retention").args(arguments);
        run.arg("--config").arg(registry.config()).ok();
    };
    retention(&["run"]);
    assert_eq!(repository.tags(), ["v1"]);
    delete_alone(&registry, index.root());
    retention(&["restore", "a:amd64"]);
    repository.assert_serves("amd64", &part);
}
