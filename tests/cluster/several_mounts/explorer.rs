//! Programs on several mounts behave as on a local disk. `tests/explorer/README.md` explains their text form.

use std::time::Duration;

use cairn_explorer::doors::{self, Doors};
use cairn_explorer::{Explorer, Program, Settings, generate, idiom_names};

use crate::support::one_mount::can_mount;

/// Number of generated programs; `just explore` runs many more.
const SEEDS: u64 = 16;
/// Number of generated programs through all doors.
const DOOR_SEEDS: u64 = 2;
/// Time to shrink a generated program that fails.
const SHRINK_BUDGET: Duration = Duration::from_secs(60);

fn settings() -> Settings {
    // Other tests compete for the cores, and a mount that misses its renewals loses changes.
    Settings { lease_s: 6, timeout_s: 60, ..Settings::new(env!("CARGO_BIN_EXE_cairn")) }
}

fn explorer() -> Option<Explorer> {
    can_mount().then(|| Explorer::on_cluster(settings()).expect("a cluster"))
}

#[track_caller]
fn replay(explorer: &mut Explorer, text: &str) {
    let program: Program = text.parse().unwrap();
    if let Some(failure) = explorer.run(&program).unwrap().first() {
        panic!("{failure}");
    }
}

#[test]
fn generated_programs_behave_as_on_a_local_disk() {
    let Some(mut explorer) = explorer() else { return };
    for seed in 0..SEEDS {
        if let Some(failure) = explorer.run(&generate(seed, &idiom_names())).unwrap().into_iter().next() {
            panic!("seed {seed}: {}", explorer.shrink(failure, SHRINK_BUDGET));
        }
    }
}

#[test]
fn programs_behave_the_same_with_the_certificate_of_one_user() {
    if !can_mount() {
        return;
    }
    let mut explorer = Explorer::on_cluster(Settings { as_user: true, ..settings() }).expect("a cluster");
    replay(
        &mut explorer,
        "mounts defaults delegate_existing; a mkdir d; a share d 3; quota 0; a mkdir d/e; a put d/e/f 9x1; a chmod d/e/f 4
         b put d/e/g 9x2; b put d/e/h 9x3; b put d/e/f 8x4; crash b 3; b rename d/e/g d/e/h; settle",
    );
    for seed in SEEDS..SEEDS + 2 {
        replay(&mut explorer, &generate(seed, &idiom_names()).to_string());
    }
}

#[test]
fn programs_that_have_shown_faults_behave_as_on_a_local_disk() {
    let Some(mut explorer) = explorer() else { return };
    // A change of a removed file must not end the delegation of its directory unnoticed.
    replay(
        &mut explorer,
        "mounts defaults delegate_existing; a mkdir d; b open 1 creat d/f; b put d/g 9x1; b put d/h 9x2
         b unlink d/f; b fchmod 1 6; b put d/i 9x3",
    );
    // A rewritten file is old or new.
    replay(
        &mut explorer,
        "mounts defaults delegate_existing; a mkdir d; a put d/f 9x1; a put d/g 9x2; a put d/h 9x3; settle
         b put d/f 8x4; b put d/g 8x5; b put d/h 8x6; b mkdir d/done; b sleep 70; snapshot; kill b",
    );
    // An open brings the size, also for calls that do not ask for it.
    replay(
        &mut explorer,
        "mounts defaults defaults; a put f 18x1; a stat f; b put f 7597x2; a copy range f g",
    );
    // Open files, and what is written and delegated, outlive a restart.
    replay(
        &mut explorer,
        "mounts defaults defaults; a mkdir d; a open 1 creat d/f; a put d/g 9x1; restart a; a put d/h 9x2; restart a
         a unlink d/f; restart a; a fchmod 1 6; b stat d/g; settle",
    );
    // They outlive a crash, too.
    replay(
        &mut explorer,
        "mounts defaults defaults; a mkdir d; a open 1 creat d/f; a write pwrite 1 0 5x2; a put d/g 9x1; crash a 0
         a rename d/g d/h; crash a 1; a put d/g 9x2; a close 1; settle",
    );
    // So do stores into a mapping.
    let crash = "; crash a 3".to_owned() + &"; a write map 1 0 50000x2".repeat(12);
    replay(
        &mut explorer,
        &format!("mounts defaults defaults; a open 1 creat f; a write pwrite 1 0 60000x1{}", crash.repeat(6)),
    );
    // A lost name fails until that is accepted, and nothing fails afterwards.
    replay(
        &mut explorer,
        "mounts defaults defaults; a put f 9x1; settle; a mkdir d; a put d/g 9x2; a put d/h 9x3; expire a",
    );
    // A name from before a delegation is not trusted.
    replay(
        &mut explorer,
        "mounts defaults delegate_existing; a mkdir d; a put d/job 9x1; b stat d/job; a rename d/job d/taken
         b put d/f 9x2; b put d/g 9x3; b rename d/job d/taken",
    );
    // An open does not reach a file through a name that it has lost.
    replay(&mut explorer, "mounts defaults defaults; a put f 9x1; b peek f; a rename f g; b put f 5x2");
    // The new name of a file works in calls that the kernel does not repeat.
    replay(&mut explorer, "mounts defaults defaults; a put f 9x1; b stat f; a rename f g; b peek g");
}

#[test]
fn each_door_shows_what_another_has_acknowledged() {
    if !can_mount() || !Doors::can_start() {
        return eprintln!("skipped: acting as several users on a mount needs root");
    }
    let mut doors = Doors::start(settings()).expect("a cluster");
    let list_by_another_name = "library 0: anna put a 9x0; library 0: root link a b; mount 1: anna acl a; \
                                library 1: anna share a root 4; mount 1: root acl b";
    let quota_after_a_read = "s3 0: root put quota/a 60000x2; web 0: root get quota/a; \
                              s3 0: root unlink quota/a; web 0: root put quota/b 60000x9";
    for program in [list_by_another_name, quota_after_a_read] {
        if let Some(finding) = doors.run(&program.parse().unwrap(), &|_| true).unwrap() {
            panic!("{finding}");
        }
    }
    for seed in 0..DOOR_SEEDS {
        let program = doors::generate(seed);
        if let Some(finding) = doors.run(&program, &|_| true).unwrap() {
            panic!("seed {seed}: {finding}\n    {}", doors.shrink(&program, &finding, SHRINK_BUDGET));
        }
    }
}
