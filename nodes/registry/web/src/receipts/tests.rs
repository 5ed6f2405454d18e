use std::sync::atomic::AtomicBool;

use roadstead_storage_driver::{DriverCall, Intercepted, Interceptor, Operation};

use super::*;

const DAY: u64 = 20_000;

fn receipt(id: &str) -> Receipt {
    Receipt::new(DAY, ["ann", id].into_iter()).unwrap()
}

fn result() -> FormResult {
    FormResult {
        at: Timestamp(1_800_000_000_000),
        status: 200,
        location: None,
        html: "<p>the secret</p>".to_owned(),
    }
}

fn two_nodes() -> [Arc<Receipts>; 2] {
    let storage: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    [Receipts::new(Arc::clone(&storage)), Receipts::new(storage)]
}

async fn claim(node: &Arc<Receipts>, id: &str) -> Result<Claim, EarlierSending> {
    node.claim(receipt(id), false).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_repetition_at_another_node_waits_for_the_first_result() {
    let [one, other] = two_nodes();
    let first = claim(&one, "a").await.unwrap();
    let finishing = async {
        sleep(Duration::from_secs(5)).await;
        first.keep(&result()).await;
    };

    let (second, ()) = tokio::join!(claim(&other, "a"), finishing);
    assert_eq!(second.unwrap_err(), EarlierSending::Finished(result()));
    assert!(claim(&other, "b").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_form_without_a_result_is_carried_out_again_only_if_it_was_released() {
    let [one, other] = two_nodes();
    let first = claim(&one, "a").await.unwrap();
    let second = claim(&other, "a").await;
    assert_eq!(second.unwrap_err(), EarlierSending::Unfinished);

    first.release().await;
    assert!(claim(&other, "a").await.is_ok());
}

#[tokio::test]
async fn a_node_that_cannot_write_remembers_its_results() {
    let [node, _] = two_nodes();
    let first = node.claim(receipt("a"), true).await.unwrap().unwrap();
    first.keep(&result()).await;

    assert_eq!(node.storage.list_paths(&own::FORMS).await.unwrap(), []);
    let second = claim(&node, "a").await;
    assert_eq!(second.unwrap_err(), EarlierSending::Finished(result()));
}

#[derive(Debug)]
struct Room(Arc<AtomicBool>);

impl Interceptor for Room {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        sleep(Duration::from_millis(1)).await;
        let is_write = matches!(call.operation, Operation::Put | Operation::PutNew);
        if is_write && !self.0.load(Ordering::Relaxed) {
            return Err(StoreError::Full(std::io::Error::other("no room")));
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn other_nodes_learn_the_results_of_a_full_storage_when_it_has_room_again() {
    let has_room = Arc::new(AtomicBool::new(false));
    let room = Room(Arc::clone(&has_room));
    let storage: Arc<dyn Driver> = Arc::new(Intercepted::with(Arc::new(MemoryDriver::new()), room));
    let [one, other] = [Receipts::new(Arc::clone(&storage)), Receipts::new(storage)];
    for id in ["a", "b"] {
        claim(&one, id).await.unwrap().keep(&result()).await;
    }
    sleep(Duration::from_hours(1)).await;

    has_room.store(true, Ordering::Relaxed);
    sleep(Duration::from_secs(3)).await;
    for id in ["a", "b"] {
        let repeated = claim(&other, id).await;
        assert_eq!(repeated.unwrap_err(), EarlierSending::Finished(result()));
    }
}

#[tokio::test]
async fn receipts_go_when_their_forms_have_expired() {
    let [node, _] = two_nodes();
    claim(&node, "a").await.unwrap().keep(&result()).await;

    node.remove_old(DAY + KEPT_DAYS).await;
    assert!(claim(&node, "a").await.is_err());
    node.remove_old(DAY + KEPT_DAYS + 1).await;
    assert!(claim(&node, "a").await.is_ok());
}

#[test]
fn a_stored_receipt_opens_only_with_its_form() {
    let sealed = include_bytes!("../../tests/golden/receipt-1.bin");
    assert_eq!(receipt("a").open(sealed), Some(result()));
    assert_eq!(receipt("b").open(sealed), None);

    let path = include_str!("../../tests/golden/receipt-1.path");
    assert_eq!(receipt("a").path.as_str(), path.trim());
}
