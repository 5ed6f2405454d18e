//! Names that a store, or a URL, would take for other names.

use roadstead_tests::{Azurite, Image, ObjectStore};

use super::{redirect, refusal, serve};

/// Characters with a meaning in URLs lead no object out of the root directory.
pub(super) fn any_root_directory_holds_all_objects(store: &dyn ObjectStore) {
    let root = "odd#a%41?b+c d";
    let registry = redirect(store, root);
    let image = Image::new(8).build();
    let repository = registry.repository("app");
    repository.push("v1", &image);
    let manifest = repository.manifest("v1").expect_status(200);
    assert_eq!(manifest.body, image.root().bytes);
    let sent = repository.blob(&image.config().digest).expect_status(307);
    let fetched = registry.client().get(sent.location()).expect_status(200);
    assert_eq!(fetched.body, image.config().bytes);
    let mut outside = store.names("odd");
    outside.retain(|name| !name.starts_with(&format!("{root}/")));
    assert_eq!(outside, [""; 0], "objects outside the root directory");
}

pub(super) fn a_tag_that_ends_with_a_dot_is_not_another_tag(azurite: &Azurite) {
    let registry = serve(azurite, "dots");
    let image = Image::new(9).build();
    let (repository, digest) = (registry.repository("app"), &image.root().digest);
    repository.push("stable", &image);
    // Azure answers for this name with the link of `stable`. Azurite does not, so it gets a copy.
    let alias = "dots/docker/registry/v2/repositories/app/_manifests/tags/stable./current/link";
    azurite.append(alias, digest.to_string().as_bytes());
    repository.manifest("stable.").expect_status(404);
    repository.delete_manifest("stable.").expect_status(404);
    assert!(azurite.has(alias), "the deletion has reached Azure");
    for reference in ["stable..", &format!("{digest}?tag=next&tag=stable.")] {
        let refused = repository.push_manifest(reference, image.root());
        let refused = refused.expect_status(400);
        assert_eq!(refused.codes(), ["TAG_INVALID"]);
        assert!(refused.text().contains("a dot"), "{reference}");
    }
    repository.manifest("next").expect_status(404);
    repository.assert_serves("stable", &image);

    let output = refusal("serve", &azurite.storage("images./new"), &[]);
    assert!(output.contains("storage.azure.rootdirectory"), "{output}");
}
