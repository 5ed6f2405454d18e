//! The rows of a repository in a bucket.

use std::thread;
use std::time::Duration;

use roadstead_tests::fault_proxy::is_for_image;
use roadstead_tests::{
    Content, Family, FaultProxy, Options, ProxyFault, Registry, Seaweed, seaweed, wait_for,
    wait_until,
};
use tokio::time::Instant;

use super::deletion::delete;
use super::{image, page, rows, sign};
use crate::web::assert_in_order;

const DEADLINE: Duration = Duration::from_mins(1);

#[test]
fn a_view_of_a_bucket_needs_few_requests_and_a_push_stops_a_deletion() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let rules = "retention: {interval: 0, rules: [{repositories: [many], tags: ['pr-*'], keep: {newest: 1}}, \
        {repositories: [many], tags: [other], keep: {pushedwithin: 1ms}}]}";
    let storage = seaweed::storage(&proxy.addr().to_string(), "ui") + seaweed::NO_PURGE;
    let registry = Registry::roadstead(Options::default().storage(storage).yaml(rules));
    a_repeated_view_reads_no_tag_and_no_manifest(&registry, &proxy);
    a_deletion_stops_at_a_new_tag(&registry, &proxy, &seaweed);
}

fn a_repeated_view_reads_no_tag_and_no_manifest(registry: &Registry, proxy: &FaultProxy) {
    let repository = registry.repository("many");
    for number in 1..=4 {
        if number == 4 {
            // A bucket's times are whole seconds, and `newest` keeps all images of one time.
            let pushed = Instant::now();
            wait_until("a second has passed", DEADLINE, || {
                pushed.elapsed().as_secs() >= 1
            });
        }
        let image = image(number);
        repository.push(&format!("pr-{number}"), &image);
        sign(&repository, image.root());
    }
    let due = || {
        let rows = rows(&page(registry, "/ui/many"));
        rows.iter().filter(|it| it.contains("due")).count()
    };
    assert!(due() > 0);
    let requests = wait_for("a view from memory", DEADLINE, || {
        proxy.seen();
        let shown = registry.client().get("/ui/many");
        let mut requests = proxy.seen();
        requests.retain(|it| is_for_image(it));
        let reads = |it: &String| it.contains("/link") || it.contains("/data");
        (!requests.iter().any(reads) && !shown.text().contains("being read")).then_some(requests)
    });
    assert!(requests.len() <= 16, "{requests:#?}");

    repository.push("other", &image(5));
    // A reading that was slow is used again for a while.
    wait_until("the new tag has its mark", 2 * DEADLINE, || {
        rows(&page(registry, "/ui/many")).contains(&"other due for removal".to_owned())
    });
}

fn a_deletion_stops_at_a_new_tag(registry: &Registry, proxy: &FaultProxy, seaweed: &Seaweed) {
    let (repository, part) = (registry.repository("a"), image(1));
    let index = Content::index(Family::Oci, std::slice::from_ref(&part));
    repository.push("v1", &index);
    let question = delete(registry, index.root(), None);
    assert_in_order(&question, &["One platform"]);
    proxy.set(ProxyFault::Held("DELETE "));
    let answer = thread::scope(|scope| {
        let deletion = scope.spawn(|| delete(registry, index.root(), Some(&question)));
        wait_until("the index is being deleted", DEADLINE, || {
            proxy.held_responses() > 0
        });
        // As another node would.
        let link = "ui/docker/registry/v2/repositories/a/_manifests/tags/kept/current/link";
        seaweed.write(link, part.root().digest.as_str().as_bytes());
        proxy.set(ProxyFault::None);
        deletion.join().expect("an answer")
    });
    let stopped = "needs these images";
    wait_until("the deletion has stopped", DEADLINE, || {
        answer.text().contains(stopped) || registry.log().contains(stopped)
    });
    repository.assert_serves("kept", &part);
}
