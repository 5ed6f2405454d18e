//! The functions of every storage, in the object stores of Amazon, Microsoft and Google: push, pull, resume, delete, list,
//! collect; and redirects to the store.

mod azure;
mod google;
mod logins;
mod names;
pub(crate) mod retries;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::image::layout;
use roadstead_tests::raw::parts;
use roadstead_tests::tools::{curl, skopeo};
use roadstead_tests::{
    Answer, Azurite, Content, Family, Google, Image, ObjectStore, Options, Registry, Run, Seaweed,
    registry, scratch, wait_until,
};

use crate::s3::last_known::pulls_outlast_an_outage_and_a_restart;
use crate::s3::sharing::a_roll_out_costs_about_one_copy;
use crate::s3::{SOON, pattern};

#[test]
fn images_are_stored_in_and_served_from_s3() {
    stored_and_served(&Seaweed::start());
}

#[test]
fn images_are_stored_in_and_served_from_azure() {
    let azurite = Azurite::start();
    stored_and_served(&azurite);
    a_roll_out_costs_about_one_copy(&azurite, (20, 500_000), "");
    names::a_tag_that_ends_with_a_dot_is_not_another_tag(&azurite);
}

#[test]
fn images_are_stored_in_and_served_from_google_cloud_storage() {
    let google = Google::start();
    stored_and_served(&google);
    a_roll_out_costs_about_one_copy(&google, (20, 500_000), "");
}

#[test]
fn pulls_outlast_an_outage_of_azure() {
    pulls_outlast_an_outage_and_a_restart(&Azurite::start());
}

#[test]
fn pulls_outlast_an_outage_of_google_cloud_storage() {
    pulls_outlast_an_outage_and_a_restart(&Google::start());
}

fn stored_and_served(store: &dyn ObjectStore) {
    pushed_pulled_listed_and_deleted(store);
    names::any_root_directory_holds_all_objects(store);
    uploads_go_on_after_kill(store);
    clients_are_sent_to_the_store(store);
    skopeo_pushes_and_pulls(store);
    collected_while_no_server_runs(store);
    retries::a_failing_store_gets_at_most_twice_the_requests(store);
}

/// A registry on this prefix of the bucket, which sends blobs itself.
#[track_caller]
fn serve(store: &dyn ObjectStore, root: &str) -> Registry {
    Registry::roadstead(Options::default().store(store, store.storage(root)))
}

/// The same, with redirects to the store.
#[track_caller]
fn redirect(store: &dyn ObjectStore, root: &str) -> Registry {
    let storage = store
        .storage(root)
        .replace("disable: true", "disable: false");
    Registry::roadstead(Options::default().store(store, storage))
}

/// What a command prints that fails with this `storage` section.
#[track_caller]
fn refusal(command: &str, storage: &str, variables: &[(String, String)]) -> String {
    let home = scratch();
    let config = home.path().join("config.yml");
    let settings = format!("version: 0.1\nhttp: {{addr: '127.0.0.1:0'}}\nstorage:\n{storage}");
    std::fs::write(&config, settings).expect("a file");
    let mut run = registry::command().arg(command).arg(&config);
    for (name, value) in variables {
        run = run.env(name, value);
    }
    let run = run.env("REGISTRY_METADATA_DIR", home.path().join("state"));
    run.dir(home.path()).deadline(SOON).fails().printed()
}

/// `garbage-collect` with the configuration of a registry.
fn collection(registry: &Registry, store: &dyn ObjectStore) -> Run {
    let directory = registry.config().parent().expect("a directory").to_owned();
    let command = registry::command().arg("garbage-collect");
    let command = command.arg(registry.config()).dir(&directory);
    let variables = store.variables();
    variables
        .iter()
        .fold(command.deadline(SOON), |command, (name, value)| {
            command.env(name, value)
        })
}

/// Pushes, moves a tag, pulls and deletes, where the registry has to send all blobs itself.
#[track_caller]
fn works_without_redirects(registry: &Registry, seed: u64) {
    let repository = registry.repository("app");
    let [old, new] = [seed, seed + 1].map(|seed| Image::new(seed).build());
    repository.push("v1", &old);
    repository.push("v1", &new);
    let layer = &new.blobs()[1];
    wait_until("the registry sends the blob itself", SOON, || {
        repository.blob(&layer.digest).status == 200
    });
    repository.assert_serves("v1", &new);
    let digest = old.root().digest.to_string();
    repository.delete_manifest(&digest).expect_status(202);
}

/// No upload that changes on its way to the store is acknowledged: in one request, or in parts.
fn damaged_uploads_are_refused(store: &dyn ObjectStore, damage: impl Fn(bool)) {
    let registry = serve(store, "damaged");
    let repository = registry.repository("app");
    for size in [100, 17 << 20] {
        let bytes = pattern(size);
        let digest = Digest::of(Algorithm::Sha256, &bytes);
        damage(true);
        let session = repository.open_upload();
        let refused = repository.close_upload(&session, &bytes, &digest);
        damage(false);
        refused.expect_status(503);
        repository.blob(&digest).expect_status(404);
    }
}

fn pushed_pulled_listed_and_deleted(store: &dyn ObjectStore) {
    let registry = serve(store, "basics");
    let image = Image::new(1).layers(3).build();
    let child = |a: &str| Image::new(2).architecture(a).build();
    let index = Content::index(Family::Oci, &[child("amd64"), child("arm64")]);
    let repository = registry.repository("library/app");
    for tag in ["v1", "v10", "v2"] {
        repository.push(tag, &image);
    }
    repository.push("multi", &index);
    repository.assert_serves("v1", &image);
    repository.assert_serves("multi", &index);
    let signature = Image::new(3).layers(1).subject(image.root()).build();
    let digest = signature.root().digest.to_string();
    repository.push(&digest, &signature);
    let referrers = repository.referrers(&image.root().digest);
    assert_eq!(referrers[0]["digest"], digest);
    assert_eq!(repository.tags(), ["multi", "v1", "v10", "v2"]);
    registry.repository("library").push("v1", &image);
    assert_eq!(registry.client().catalog(), ["library", "library/app"]);

    let layer = &image.blobs()[1];
    let mounted = registry.repository("mounted");
    let mount = format!("blobs/uploads/?mount={}&from=library/app", layer.digest);
    let answer = registry.client().post(&mounted.path(&mount));
    answer.expect_status(201);
    assert_eq!(mounted.blob(&layer.digest).body, layer.bytes);
    let part = registry
        .client()
        .call("GET", &mounted.path(&format!("blobs/{}", layer.digest)))
        .header("range", "bytes=5-9")
        .send()
        .expect_status(206);
    assert_eq!(part.body, layer.bytes[5..10]);

    repository.delete_manifest("v10").expect_status(202);
    repository.manifest("v10").expect_status(404);
    let root = image.root().digest.to_string();
    repository.delete_manifest(&root).expect_status(202);
    repository.manifest("v1").expect_status(404);
    assert_eq!(repository.tags(), ["multi"]);
    mounted.delete_blob(&layer.digest).expect_status(202);
    mounted.blob(&layer.digest).expect_status(404);
    repository.assert_serves("multi", &index);
    registry.repository("library").assert_serves("v1", &image);
}

/// An acknowledged chunk survives `kill -9`, and the server restarts at once.
fn uploads_go_on_after_kill(store: &dyn ObjectStore) {
    let mut registry = serve(store, "killed");
    let bytes = pattern(12 << 20);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let (first, rest) = bytes.split_at(11 << 20);
    let (second, third) = rest.split_at(7);
    let repository = registry.repository("killed");
    let session = repository.open_upload();
    let session = repository.patch(&session, first).expect_status(202);
    let location = session.location().to_owned();
    registry.kill();
    registry.restart();
    let path = location.split_once("/v2/").expect("a path").1;
    let path = format!("/v2/{path}");
    let repository = registry.repository("killed");
    let stands = registry
        .client()
        .get(path.split('?').next().expect("a path"));
    let stands = stands.expect_status(204);
    assert_eq!(
        stands.expect_header("range"),
        format!("0-{}", first.len() - 1)
    );
    let session = repository.patch(&path, second).expect_status(202);
    let closed = repository.close_upload(session.location(), third, &digest);
    closed.expect_status(201);
    assert!(repository.blob(&digest).body == bytes);
}

fn clients_are_sent_to_the_store(store: &dyn ObjectStore) {
    let registry = redirect(store, "redirects");
    let image = Image::new(4).layers(3).build();
    let repository = registry.repository("redirected");
    repository.push("v1", &image);
    let layer = &image.blobs()[1];
    let path = repository.path(&format!("blobs/{}", layer.digest));
    for method in ["GET", "HEAD"] {
        let sent = registry.client().call(method, &path).send();
        let sent = sent.expect_status(307);
        let to = sent.location();
        assert!(to.starts_with(&format!("http://{}/", store.addr())), "{to}");
        let valid = seconds_valid(&sent);
        assert!((1..=1200).contains(&valid), "at most 20 minutes: {to}");
        for key in ["secretkey: ", "accountkey: "] {
            let storage = store.storage("");
            let secret = storage.lines().find_map(|line| line.split_once(key));
            assert!(secret.is_none_or(|(_, secret)| !to.contains(secret)));
        }
        assert_eq!(
            sent.header("docker-content-digest"),
            Some(&*layer.digest.to_string())
        );
        assert!(sent.header("etag").is_none());
    }
    // The store would return the whole blob.
    let several = registry.client().call("GET", &path);
    let several = several.header("range", "bytes=7-8,0-2").send();
    let several = several.expect_status(206);
    let parts = parts(several.expect_header("content-type"), &several.body);
    let [second, first] = [&layer.bytes[7..9], &layer.bytes[..3]];
    assert!(parts.len() == 2 && parts[0].1 == second && parts[1].1 == first);
    let url = format!("{}{path}", registry.url());
    let followed = curl(&["--location", &url]);
    assert_eq!(followed.answer.status, 200);
    assert!(followed.answer.body == layer.bytes);
    for (ranges, status) in [("3-8", 307), ("3-8,99999999999-", 206)] {
        assert_eq!(curl(&["--range", ranges, &url]).answer.status, status);
        let part = curl(&["--location", "--range", ranges, &url]);
        assert_eq!(part.answer.status, 206);
        assert_eq!(part.answer.body, layer.bytes[3..9]);
    }
    let head = curl(&["--location", "--head", &url]);
    assert_eq!(head.answer.status, 200);
    assert_eq!(
        head.answer.header("content-length"),
        Some(&*layer.bytes.len().to_string())
    );
    // The store has the blob, but this repository does not.
    registry
        .repository("stranger")
        .blob(&layer.digest)
        .expect_status(404);
    let held = registry.client().call("GET", &path);
    let held = held.header("if-none-match", &format!("\"{}\"", layer.digest));
    held.send().expect_status(304);
    repository.manifest("v1").expect_status(200);
}

/// For how long the store accepts the URL of a redirect. Amazon's and Google's have the duration, and Azure's the end.
fn seconds_valid(redirect: &Answer) -> u64 {
    let parameters = redirect.location().split(['?', '&']);
    let mut parameters = parameters.filter_map(|one| one.split_once('='));
    let (name, value) = parameters
        .find(|(name, _)| ["X-Amz-Expires", "X-Goog-Expires", "se"].contains(name))
        .expect("a URL that expires");
    let number = |text: &str| text.parse().expect("a number of seconds");
    if name != "se" {
        return number(value);
    }
    let since_1970 = |date: &str| -> u64 {
        let date = format!("--date={date}");
        number(&Run::new("date").args([&date, "+%s"]).ok().text())
    };
    let answered = since_1970(redirect.expect_header("date"));
    since_1970(&value.replace("%3A", ":")).saturating_sub(answered)
}

fn skopeo_pushes_and_pulls(store: &dyn ObjectStore) {
    let registry = redirect(store, "skopeo");
    let image = Image::new(5).layers(6).layer_size(400_000).build();
    let (pushed, pulled) = (scratch(), scratch());
    layout::write(pushed.path(), "pushed", &image);
    let name = format!("docker://{}", registry.image("skopeo/image:v1"));
    let copy = ["copy", "--all", "--preserve-digests"];
    let from = format!("oci:{}:pushed", pushed.path().display());
    skopeo(&[&copy[..], &["--dest-tls-verify=false", &from, &name]].concat());
    let to = format!("oci:{}:pulled", pulled.path().display());
    skopeo(&[&copy[..], &["--src-tls-verify=false", &name, &to]].concat());
    layout::assert_holds(pulled.path(), &image);
}

fn collected_while_no_server_runs(store: &dyn ObjectStore) {
    let mut registry = serve(store, "collected");
    let (kept, deleted) = (Image::new(6).build(), Image::new(7).build());
    let repository = registry.repository("collected");
    repository.push("kept", &kept);
    repository.push("deleted", &deleted);
    let digest = deleted.root().digest.to_string();
    repository.delete_manifest(&digest).expect_status(202);
    let collect = |registry: &Registry| collection(registry, store);
    // The command asks the running registry, which keeps recent content.
    let asked = collect(&registry).env("REGISTRY_METADATA_DIR", "elsewhere");
    let output = asked.ok().text();
    assert!(output.ends_with("freed 0 B"), "{output}");
    registry.stop();
    let output = collect(&registry).arg("--dry-run").ok().text();
    collect(&registry).ok();
    let config = deleted.config().digest.to_string();
    let expected = format!("blob eligible for deletion: {config}");
    assert!(output.contains(&expected), "{output}");
    let has_data = |digest: &str| {
        let hex = digest.split_once(':').expect("a digest").1;
        let (shard, _) = hex.split_at(2);
        let name = format!("collected/docker/registry/v2/blobs/sha256/{shard}/{hex}/data");
        store.names(&name) == [name]
    };
    assert!(!has_data(&config));
    assert!(has_data(&kept.config().digest.to_string()));
    registry.restart();
    registry
        .repository("collected")
        .assert_serves("kept", &kept);
}
