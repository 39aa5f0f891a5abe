//! Reports to the leader: changed replicas and the inventory.

use tempfile::TempDir;

use super::{open, stream};

#[test]
fn a_created_replica_is_reported() {
    let dir = TempDir::new().unwrap();
    let store = open(&[dir.path()], None).unwrap();
    let (ours, _theirs) = stream();
    drop(store.open_appender(5, 0, &ours).unwrap());
    assert!(store.reports().take().changed.contains(&5));
    drop(store.open_appender(5, 0, &ours).unwrap());
    assert!(store.reports().take().changed.is_empty(), "it is known");
}

#[test]
fn pages_of_inventory_tile_the_ids() {
    let dir = TempDir::new().unwrap();
    let store = open(&[dir.path()], None).unwrap();
    let (ours, _theirs) = stream();
    for chunk in [3, 9, 300, 4000] {
        store.open_appender(chunk, 0, &ours).unwrap();
    }
    let pages: Vec<_> = [0, 300].iter().map(|&first| store.inventory_page(first, 2)).collect();
    assert_eq!((pages[0].first, pages[0].next, pages[0].replicas.len()), (0, 300, 2));
    assert_eq!((pages[1].first, pages[1].next, pages[1].replicas.len()), (300, 0, 2));
    assert_eq!(store.inventory_page(5, 1).replicas[0].chunk, 9);
}
