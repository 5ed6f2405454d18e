//! Order and pages of the catalog for any names.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use proptest::prelude::*;
use roadstead_storage_driver::{FileStore as _, MemoryDriver, MeteredDriver, Put};

use super::*;

async fn catalog_of(names: &BTreeSet<Name>) -> Catalog {
    over(Arc::new(store_with(names).await))
}

async fn store_with(names: &BTreeSet<Name>) -> MemoryDriver {
    let store = MemoryDriver::new();
    let links = names.iter().map(|name| Put {
        path: layout::revisions(name).join("x").unwrap(),
        content: "".into(),
    });
    store.put(links.collect()).await.unwrap();
    store
}

fn over(store: Arc<dyn Driver>) -> Catalog {
    let slots = Arc::new(Slots::new());
    Catalog { store, slots }
}

struct All;

impl RepositoryFilter for All {
    fn has(&self, _name: &Name) -> bool {
        true
    }

    fn may_have(&self, _beginning: &str) -> bool {
        true
    }
}

/// Repositories below one directory.
struct Below(&'static str);

impl RepositoryFilter for Below {
    fn has(&self, name: &Name) -> bool {
        name.as_str().starts_with(self.0)
    }

    fn may_have(&self, beginning: &str) -> bool {
        self.0.starts_with(beginning) || beginning.starts_with(self.0)
    }
}

/// A registry that counts the directories that it reads.
async fn counting(names: impl Iterator<Item = String>) -> (Catalog, Arc<AtomicUsize>) {
    let names = names.map(|name| name.parse().unwrap());
    let memory = store_with(&names.collect()).await;
    let listings = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&listings);
    let meter = Arc::new(move |_driver, action, _took| {
        counted.fetch_add(usize::from(action == "List"), Ordering::Relaxed);
    });
    let catalog = over(Arc::new(MeteredDriver::new(Arc::new(memory), meter)));
    (catalog, listings)
}

#[tokio::test]
async fn a_later_page_costs_as_much_as_the_first() {
    let (catalog, listings) = counting((0..500).map(|n| format!("app-{n:03}"))).await;
    let read = async |last: &str| {
        let page = catalog.list(last, 10, &All).await.unwrap();
        assert_eq!(page.items.len(), 10);
        listings.swap(0, Ordering::Relaxed)
    };
    let (first, later) = (read("").await, read("app-450").await);
    assert!(later <= first + 2, "{later} instead of {first}");
}

#[tokio::test]
async fn directories_that_a_client_may_not_see_are_not_read() {
    let names = (0..5000).map(|n| format!("team-{}/app-{n}", n % 10));
    let (catalog, listings) = counting(names).await;
    let page = catalog.list("", 1000, &Below("team-3/")).await.unwrap();
    assert_eq!(page.items.len(), 500);
    let few = listings.swap(0, Ordering::Relaxed);
    let page = catalog.list("", 10_000, &All).await.unwrap();
    assert_eq!(page.items.len(), 5000);
    assert!(few * 5 < listings.load(Ordering::Relaxed), "{few}");
}

#[tokio::test]
async fn directories_of_several_listings_keep_the_order() {
    let names = (0..700).flat_map(|n| ["", "-b", "/c"].map(|end| format!("team/{n}{end}")));
    let names: BTreeSet<String> = names.chain(["team".to_owned()]).collect();
    let (catalog, _) = counting(names.iter().cloned()).await;
    for last in ["", "team", "team/1-b", "team/35/c", "team/~"] {
        let page = catalog.list(last, 5000, &All).await.unwrap();
        let expected = names.iter().map(String::as_str).filter(|it| *it > last);
        assert!(page.items.iter().map(Name::as_str).eq(expected), "{last}");
    }
}

fn any_name() -> impl Strategy<Value = Name> {
    "[ab0]([-._]?[ab]){0,2}(/[ab]([-.]?[b])?){0,2}".prop_map(|name| name.parse().unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn pages_of_any_size_hold_every_repository_once_and_in_order(
        names in prop::collection::btree_set(any_name(), 0..25),
        limit in 1..8_usize,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let catalog = catalog_of(&names).await;
            let (mut all, mut last) = (Vec::new(), String::new());
            loop {
                let page = catalog.list(&last, limit, &All).await.unwrap();
                all.extend(page.items.iter().cloned());
                let Some(end) = page.items.last() else { break };
                last = end.to_string();
                if !page.more {
                    break;
                }
                assert_eq!(page.items.len(), limit);
            }
            assert_eq!(all, names.into_iter().collect::<Vec<_>>());
        });
    }

    #[test]
    fn pages_of_a_level_hold_each_repository_and_namespace_once_and_in_order(
        names in prop::collection::btree_set(any_name(), 0..25),
        limit in 1..8_usize,
    ) {
        // A namespace sorts after all of its repositories.
        let position = |name: &Name| match name.as_str().split_once('/') {
            Some((namespace, _)) => format!("{namespace}/~"),
            None => name.to_string(),
        };
        let expected: BTreeSet<String> = names.iter().map(position).collect();

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let catalog = catalog_of(&names).await;
            let mut all = Vec::<String>::new();
            loop {
                let last = all.last().map_or("", String::as_str);
                let page = catalog.list_level(None, last, limit, &All).await.unwrap();
                all.extend(page.items.iter().map(|entry| match entry {
                    CatalogEntry::Repository(name) => name.to_string(),
                    CatalogEntry::Namespace(name) => format!("{name}/~"),
                }));
                if !page.more {
                    break;
                }
            }
            assert_eq!(all, Vec::from_iter(expected));
        });
    }
}
