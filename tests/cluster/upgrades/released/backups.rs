//! The metadata backup of each release restores its stored cluster, of which only the datanodes are left.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{can_open, check_level, check_manifest, fixture};
use crate::support::{Cluster, text};

#[track_caller]
fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Returns an archive in `scratch` with the stored cluster, whose namenodes are replaced by one from the backup.
fn restored_archive(release: &str, scratch: &Path) -> PathBuf {
    let stored = fixture(release, "cluster.tar.gz");
    run(Command::new("tar").current_dir(scratch).arg("xzf").arg(stored).arg("--exclude=cluster/nn*"));

    let config = fs::read_to_string(scratch.join("cluster/cairn.toml")).unwrap();
    let address = config.split('"').nth(1).expect("the address of nn1");
    run(Command::new(env!("CARGO_BIN_EXE_cairn"))
        .current_dir(scratch)
        .env("CAIRN_CONFIG", "cluster/cairn.toml")
        .env_remove("CAIRN_TLS")
        .args(["metadata", "restore", "--dir", "cluster/nn1", "--advertise", address])
        .arg(fixture(release, "metadata.backup")));

    run(Command::new("tar").current_dir(scratch).args(["czf", "restored.tar.gz", "cluster"]));
    scratch.join("restored.tar.gz")
}

/// Restores the backup of a release. `check_stored` checks what it has stored beyond its manifest.
fn check_restore(release: &str, check_stored: fn(&Cluster, &Path)) {
    if !can_open() {
        return;
    }
    let scratch = tempfile::tempdir().unwrap();
    let point = tempfile::tempdir().unwrap().keep();
    let cluster = Cluster::unpacked(&restored_archive(release, scratch.path()), &["--mount", text(&point)]);
    cluster.wait_for("all inventories", |status| status["restore"]["unreported"] == 0);

    check_manifest(&cluster, &point, release);
    check_stored(&cluster, &point);
    check_level(&cluster);

    assert_eq!(cluster.status().unwrap()["restore"]["unknown_bytes"], 0);
    cluster.ok(&["metadata", "accept"]);
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

#[test]
fn the_backup_of_6729d0d_restores_whole() {
    check_restore("6729d0d", super::check_6729d0d);
}

#[test]
fn the_backup_of_d235845_restores_whole() {
    check_restore("d235845", super::check_d235845);
}

#[test]
fn the_backup_of_c4d9b22_restores_whole() {
    check_restore("c4d9b22", super::check_c4d9b22);
}

#[test]
fn the_backup_of_3ac985c_restores_whole() {
    check_restore("3ac985c", super::check_3ac985c);
}

#[test]
fn the_backup_of_3906967_restores_whole() {
    check_restore("3906967", super::check_3906967);
}

#[test]
fn the_backup_of_77ca5ea_restores_whole() {
    check_restore("77ca5ea", super::check_77ca5ea);
}

#[test]
fn the_backup_of_1ccd2ee_restores_whole() {
    check_restore("1ccd2ee", super::check_1ccd2ee);
}
