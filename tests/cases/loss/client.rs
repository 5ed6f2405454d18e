//! Pushes and pulls. Like real clients, they repeat a request after a 503, which a node without a lease answers.

use roadstead_tests::{Answer, Content, Repository, poll};

use super::DEADLINE;

pub(super) fn available(mut send: impl FnMut() -> Answer) -> Answer {
    poll(DEADLINE, || Some(send()).filter(|it| it.status != 503)).unwrap_or_else(send)
}

pub(super) fn assert_whole(repository: &Repository, reference: &str, image: &Content) {
    let answer = available(|| repository.manifest(reference)).expect_status(200);
    assert!(
        answer.body == image.root().bytes,
        "{} differs",
        answer.request
    );
    assert_parts(repository, image);
}

/// Asks for nothing by the digest of the image itself, which would protect it.
pub(super) fn assert_parts(repository: &Repository, image: &Content) {
    for child in image.root_and_children().1 {
        let answer = available(|| repository.manifest(child.digest.as_str())).expect_status(200);
        assert!(answer.body == child.bytes, "{} differs", answer.request);
    }
    for blob in image.blobs() {
        let answer = available(|| repository.blob(&blob.digest)).expect_status(200);
        assert!(answer.body == blob.bytes, "{} differs", answer.request);
    }
}

/// Uploads only the blobs that the registry says it lacks. Returns the first refusal, or the last answer.
pub(super) fn push_like_docker(
    repository: &Repository,
    reference: &str,
    image: &Content,
) -> Answer {
    let client = repository.client();
    for blob in image.blobs() {
        let path = repository.path(&format!("blobs/{}", blob.digest));
        if client.head(&path).status == 200 {
            continue;
        }
        let mut answer = client
            .call("POST", &repository.path("blobs/uploads/"))
            .send();
        if answer.status == 202 {
            answer = repository.close_upload(answer.location(), &blob.bytes, &blob.digest);
        }
        if answer.status != 201 {
            return answer;
        }
    }
    let (root, children) = image.root_and_children();
    let mut answers = children
        .iter()
        .map(|it| repository.push_manifest(it.digest.as_str(), it));
    let refusal = answers.find(|it| it.status != 201);
    refusal.unwrap_or_else(|| repository.push_manifest(reference, root))
}
