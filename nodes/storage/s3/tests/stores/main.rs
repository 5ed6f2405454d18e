//! The driver against a strict store in this process and a real `SeaweedFS`; in long runs also `MinIO` and Garage. Runs the contract of all drivers,
//! and cases that only object stores have.

mod cases;
mod faults;
mod large;
mod late;
mod names;
mod profiles;
mod real_stores;
mod server;
mod strict;
mod strict_cases;

use server::Seaweed;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_seaweedfs() {
    let seaweed = Seaweed::start().await;
    let options = |root: &str| seaweed.options(root);
    // It has no conditional deletion, and lists directories for a while after their files are gone.
    cases::contract(&options, false).await;
    cases::keys(&options).await;
    assert!(cases::requests_of_a_push(&options).await);
    cases::joining(&options).await;
    cases::joining_goes_on(&options).await;
    cases::abandoned_uploads(&options).await;
    names::encoded(&options).await;
    cases::large_directories(&options).await;
    cases::presigned(&seaweed).await;
    cases::fences(&options).await;
    faults::downloads_go_on(&seaweed).await;
    faults::replaced_while_read(&seaweed).await;
    faults::blob_written_again_while_read(&seaweed).await;
    faults::slow_down(&seaweed).await;
    faults::throttled_with_400(&seaweed).await;
    faults::refusals(&seaweed).await;
}

#[tokio::test]
async fn unreachable() {
    faults::unreachable().await;
}
