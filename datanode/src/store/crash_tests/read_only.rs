//! A disk that has become read-only.

use super::*;

#[test]
fn its_replicas_count_for_nothing_and_can_be_read_also_after_a_start() {
    let mut machine = Machine::new(1);
    let store = machine.open().unwrap();
    let mut appender = machine.appender(&store, 1, 0).unwrap();
    append(&mut appender, &[], b"open").unwrap();
    copy_in(&store, 2, b"sealed").unwrap();
    machine.disk.fail(DIR, Operation::Write, libc::EROFS, None);
    append(&mut appender, b"open", b"more").unwrap_err();
    drop(appender);
    let check = |store: Store| {
        assert_eq!(read_all(&store.last_resort(1).unwrap()).unwrap(), b"open");
        assert_eq!(read_all(&store.last_resort(2).unwrap()).unwrap(), b"sealed");
        assert_eq!(store.inventory_page(0, 9).replicas, []);
        assert_eq!((store.space().failed_dirs, store.space().available, store.space().used), (1, 0, 0));
        store.adopt_incarnation(7).unwrap();
    };
    check(store);
    check(machine.open().unwrap());
}
