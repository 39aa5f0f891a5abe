//! The arguments that set the timeouts of namenodes.

use std::time::Duration;

use cairn_cli::timeouts::{millis, seconds};
use clap::Args;

/// Timeouts of a cluster's namenodes.
#[derive(Args)]
pub struct TimeoutArgs {
    /// Time without a heartbeat after which a datanode is dead [default: 10]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub dead_after: Option<Duration>,
    /// Time without a renewal after which a client's session expires, with its locks (at least 1) [default: 30]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub session_lease: Option<Duration>,
    /// Time for which a chunk without references is kept (at least a session's lease) [default: 180]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub garbage_grace: Option<Duration>,
    /// Time without a change after which a chunk is compacted [default: 60]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub compact_after: Option<Duration>,
    /// Maximum election timeout, the same on all namenodes; the minimum is half of it [default: 0.3]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub election_timeout: Option<Duration>,
}

impl TimeoutArgs {
    /// Sets the timeouts that were given.
    pub fn apply(&self, config: &mut cairn_namenode::Config) {
        if let Some(silence) = self.dead_after {
            config.dead_after_ms = millis(silence);
            config.suspect_after_ms = config.suspect_after_ms.min(config.dead_after_ms);
        }
        config.session_lease_ms = self.session_lease.map_or(config.session_lease_ms, millis);
        config.garbage_grace_ms = self.garbage_grace.map_or(config.garbage_grace_ms, millis);
        config.compaction_after_ms = self.compact_after.map_or(config.compaction_after_ms, millis);
        if let Some(longest) = self.election_timeout.map(millis) {
            // The proportions of the defaults.
            config.election_timeout_ms = (longest / 2, longest);
            config.heartbeat_ms = longest / 6;
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_namenode::Config;
    use clap::Command;

    use super::*;

    #[test]
    fn the_help_states_the_defaults_of_the_namenode() {
        let config = Config::default();
        let defaults_ms = [
            config.dead_after_ms,
            config.session_lease_ms,
            config.garbage_grace_ms,
            config.compaction_after_ms,
            config.election_timeout_ms.1,
        ];
        let command = TimeoutArgs::augment_args(Command::new("cairn"));
        assert_eq!(command.get_arguments().count(), defaults_ms.len());
        for (option, default_ms) in command.get_arguments().zip(defaults_ms) {
            let help = option.get_help().unwrap().to_string();
            let default = format!("[default: {}]", Duration::from_millis(default_ms).as_secs_f32());
            assert!(help.ends_with(&default), "{help}: not {default}");
        }
    }
}
