//! Small synced appends, which are durable through the journal alone.

use super::*;

/// Appends so many lines to chunk 1, whose content is `model`, and syncs each.
fn log_lines(appender: &mut Appender, model: &mut Vec<u8>, lines: usize, line: &[u8]) -> Result<()> {
    for _ in 0..lines {
        append(appender, model, line)?;
        appender.sync()?;
        model.extend_from_slice(line);
    }
    Ok(())
}

fn version_of_checksum_file(machine: &Machine, store: &Store) -> u8 {
    machine.disk.content(store.dirs()[0].sums_path(1)).unwrap()[8]
}

#[test]
fn a_small_append_is_durable_without_a_sync_of_the_data_file() {
    let mut completed = 0;
    for seed in 0..20 {
        let mut machine = Machine::new(seed);
        let store = machine.open().unwrap();
        let (data, mut model) = (store.dirs()[0].data_path(1), Vec::new());
        let mut appender = machine.appender(&store, 1, 0).unwrap();
        log_lines(&mut appender, &mut model, 5, b"first\n").unwrap();
        machine.disk.fail(&data, Operation::Sync, libc::EIO, None);
        log_lines(&mut appender, &mut model, 30, &Random::new(seed).bytes(4096)).unwrap();
        machine.disk.mend(&data);
        machine.disk.crash();
        completed += u32::from(!machine.disk.content(&data).unwrap().starts_with(&model));
        drop((appender, store));
        let store = machine.open().unwrap();
        assert!(read_all(&store.get(1).unwrap()).unwrap() == model, "seed {seed}");
        assert_eq!((version_of_checksum_file(&machine, &store), store.space().used), (1, model.len() as u64));
    }
    assert!(completed > 0, "no data file lacked anything: the test shows nothing");
}

#[test]
fn neither_a_journal_that_cannot_start_nor_a_failed_write_back_beside_one_loses_a_line() {
    for (path, operation, errno) in [
        ("/data/tmp", Operation::Write, libc::ENOSPC),
        ("/data/chunks/01/0000000000000001.data", Operation::Sync, libc::EIO),
    ] {
        let mut machine = Machine::new(1);
        let store = machine.open().unwrap();
        let (mut appender, mut model) = (machine.appender(&store, 1, 0).unwrap(), Vec::new());
        log_lines(&mut appender, &mut model, if operation == Operation::Sync { 9 } else { 1 }, b"a\n")
            .unwrap();
        machine.disk.fail(path, operation, errno, Some(1));
        log_lines(&mut appender, &mut model, 200, b"another line\n").unwrap();
        drop((appender, store));
        machine.disk.kill();
        assert!(read_all(&machine.open().unwrap().get(1).unwrap()).unwrap() == model, "{path}");
    }
}

#[test]
fn a_journal_stays_bounded_and_loses_nothing_when_it_is_replaced() {
    let mut machine = Machine::new(3);
    let store = machine.open().unwrap();
    let mut appender = machine.appender(&store, 1, 0).unwrap();
    let (line, mut tail) = (Random::new(3).bytes(journal::MAX_BYTES), BlockCrc::default());
    for _ in 0..300 {
        let crcs = tail.append(&line);
        appender.write(tail, &crcs, Vec::new(), &line.to_vec().into()).unwrap();
        appender.sync().unwrap();
    }
    assert!(machine.disk.content(store.dirs()[0].sums_path(1)).unwrap().len() < 4 << 20);
    assert_eq!(version_of_checksum_file(&machine, &store), 2);
    machine.disk.crash();
    drop((appender, store));
    assert!(read_all(&machine.open().unwrap().get(1).unwrap()).unwrap() == line.repeat(300));
}

#[test]
fn a_clean_stop_leaves_no_journal() {
    let mut machine = Machine::new(1);
    let store = machine.open().unwrap();
    let mut appender = machine.appender(&store, 1, 0).unwrap();
    let mut model = Vec::new();
    log_lines(&mut appender, &mut model, 20, b"line\n").unwrap();
    assert_eq!(version_of_checksum_file(&machine, &store), 2);

    store.close();
    machine.disk.crash();
    assert_eq!(version_of_checksum_file(&machine, &store), 1);
    assert!(machine.disk.content(store.dirs()[0].data_path(1)).unwrap().starts_with(&model));
}
