//! Namenodes of the release that `CAIRN_RELEASED` names, beside those of this build; `tests/scripts/upgrade.sh` runs it.

use serde_json::Value;

use crate::faults::slow_links::Group;
use crate::support::{all_reachable, voters};
use crate::upgrades::upgrade::program_in;

/// The log is so short that an empty namenode gets a snapshot.
const SHORT_LOG: &str = "[namenode]\nsnapshot_every = 4\nlog_keep = 2\n";

struct Mixed {
    group: Group,
    /// Number of directories that were acknowledged.
    made: usize,
}

impl Mixed {
    fn whole(&self) -> Value {
        self.group.until("three voters that answer", || {
            self.group.status().filter(|status| {
                all_reachable(status)
                    && voters(status) == 3
                    && status["namenodes"].as_array().unwrap().len() == 3
            })
        })
    }

    /// Makes a change, and checks that all earlier ones are there.
    fn write(&mut self) {
        self.group.ok(&["mkdir", &format!("/{}", self.made)]);
        self.made += 1;
        let listing = self.group.client(&["ls", "/"]).stdout;
        assert_eq!(String::from_utf8_lossy(&listing).lines().count(), self.made, "{}", self.group.logs());
    }

    fn id(&self, at: usize) -> String {
        let status = self.whole();
        let mut namenodes = status["namenodes"].as_array().unwrap().iter();
        namenodes.find(|node| node["address"] == self.group.address(at)).unwrap()["id"].to_string()
    }

    fn hand_over(&mut self, to: usize) {
        self.group.ok(&["admin", "transfer-leader", &self.id(to)]);
        self.group.leader(|at| at == to);
        self.write();
    }

    /// Replaces a follower by an empty one, which needs a snapshot and two changes of the members.
    fn replace(&mut self, at: usize) {
        let (old_id, snapshots) = (self.id(at), self.snapshots(at));
        self.group.kill(at);
        self.group.wipe(at);
        self.group.run(at);

        self.group.until("a new id", || (self.id(at) != old_id).then_some(()));
        assert!(self.snapshots(at) > snapshots, "{}", self.group.logs());
    }

    fn snapshots(&self, at: usize) -> usize {
        self.group.log_text(at).matches("receiving a snapshot").count()
    }
}

#[test]
fn each_mix_works_through_transfers_snapshots_changes_of_members_and_elections() {
    let Some(old) = program_in("CAIRN_RELEASED") else { return };
    let mut mixed = Mixed { group: Group::start_by(&old, SHORT_LOG), made: 0 };
    (0..12).for_each(|_| mixed.write());

    for upgraded in 0..3 {
        mixed.group.kill(upgraded);
        mixed.group.programs[upgraded] = env!("CARGO_BIN_EXE_cairn").into();
        mixed.group.run(upgraded);

        for leader in 0..3 {
            mixed.hand_over(leader);
            mixed.replace((leader + 1) % 3);
            mixed.hand_over((leader + 1) % 3);
            mixed.hand_over(leader);

            mixed.group.kill(leader);
            mixed.write();
            mixed.group.run(leader);
        }
    }
    mixed.whole();
}
