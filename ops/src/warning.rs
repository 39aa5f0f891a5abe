//! Groups the reasons of a cluster's health by their cause, so that one failure gives one warning.
//!
//! The grouping goes by codes: the status does not say which failure has cost a chunk its replica.

use serde_json::{Value, json};

use crate::health_code::HealthCode;
use crate::summary::Problem;

/// Maximum number of characters of a title.
const MAX_TITLE: usize = 40;

/// The codes that can explain others. If several of them explain a reason, the first one counts.
const CAUSES: [HealthCode; 5] = [
    HealthCode::DatanodesDead,
    HealthCode::DatanodesUnreachable,
    HealthCode::DirectoriesFailed,
    HealthCode::DatanodesSuspect,
    HealthCode::DatanodesTooFew,
];

/// A failure with its effects.
#[derive(Debug, Clone)]
pub struct Warning<'a> {
    /// What has failed.
    pub cause: &'a Problem,
    /// What follows from it, the most severe effect first.
    pub effects: Vec<&'a Problem>,
}

impl<'a> Warning<'a> {
    /// Groups reasons, of which the most severe comes first. So does its warning.
    pub(crate) fn group(reasons: &'a [Problem]) -> Vec<Warning<'a>> {
        let mut warnings: Vec<Warning<'a>> = Vec::new();
        for reason in reasons {
            let cause = cause_of(reason, reasons).unwrap_or(reason);

            // By identity, because several reasons may have one code.
            let known = warnings.iter().position(|warning| std::ptr::eq(warning.cause, cause));
            let index = known.unwrap_or(warnings.len());
            if known.is_none() {
                warnings.push(Warning { cause, effects: Vec::new() });
            }

            if !std::ptr::eq(cause, reason) {
                warnings[index].effects.push(reason);
            }
        }
        warnings
    }

    /// Returns the cause, followed by its effects.
    pub fn reasons(&self) -> Vec<&'a Problem> {
        let mut reasons = vec![self.cause];
        reasons.extend_from_slice(&self.effects);
        reasons
    }

    /// Returns the cause in a few words.
    pub fn title(&self) -> &'a str {
        let cause: &'a Problem = self.cause;
        let own = cause.lines.first().map(String::as_str).filter(|line| line.chars().count() <= MAX_TITLE);
        own.unwrap_or(general_title(cause.code))
    }

    /// Returns the commands that help, in the order in which to try them.
    pub fn commands(&self) -> Vec<&'a str> {
        let mut commands: Vec<&'a str> = Vec::new();
        for reason in self.reasons() {
            // These effects stop users' work, and may outlast the cause.
            let is_urgent = matches!(reason.code, HealthCode::ChunksMissing | HealthCode::WritesBlocked);
            let command = reason.command.as_str();
            if (commands.is_empty() || is_urgent) && !commands.contains(&command) {
                commands.push(command);
            }
        }
        commands
    }

    pub(crate) fn as_json(&self) -> Value {
        let describe = |reason: &Problem| json!({"code": reason.code.name(), "lines": reason.lines});
        let reasons: Vec<Value> = self.reasons().into_iter().map(describe).collect();
        json!({
            "code": self.cause.code.name(), "title": self.title(), "reasons": reasons,
            "remedy": self.cause.code.remedy(), "commands": self.commands(), "datanodes": self.cause.datanodes,
        })
    }
}

fn cause_of<'a>(effect: &Problem, reasons: &'a [Problem]) -> Option<&'a Problem> {
    let mut causes = CAUSES.into_iter().filter(|cause| explains(*cause, effect.code));
    causes.find_map(|cause| reasons.iter().find(|reason| reason.code == cause))
}

fn explains(cause: HealthCode, effect: HealthCode) -> bool {
    use HealthCode::{
        ChunksCounting, ChunksMisplaced, ChunksMissing, ChunksUnderReplicated, DatanodesDead,
        DatanodesSuspect, DatanodesTooFew, DatanodesUnreachable, DirectoriesFailed, PolicyUnmet,
        WritesBlocked,
    };

    match cause {
        DatanodesDead | DatanodesUnreachable => matches!(
            effect,
            ChunksMissing
                | WritesBlocked
                | ChunksUnderReplicated
                | ChunksMisplaced
                | ChunksCounting
                | DatanodesTooFew
                | PolicyUnmet
        ),
        DirectoriesFailed => matches!(effect, ChunksMissing | ChunksUnderReplicated | ChunksCounting),
        DatanodesSuspect => matches!(effect, WritesBlocked | ChunksUnderReplicated | ChunksCounting),
        DatanodesTooFew => matches!(effect, WritesBlocked | ChunksUnderReplicated),
        _ => false,
    }
}

/// Returns the title for a reason whose own words are too long for one.
fn general_title(code: HealthCode) -> &'static str {
    match code {
        HealthCode::ChunksMisplaced => "chunks depend on one rack or host",
        HealthCode::ChunksCounting => "chunks are being counted",
        HealthCode::DatanodesDead => "datanodes are dead",
        HealthCode::DatanodesSuspect => "datanodes are silent",
        HealthCode::DatanodesUnreachable => "datanodes are unreachable",
        HealthCode::DirectoriesFailed => "data directories have failed",
        HealthCode::DatanodeIdentityTwice => "two datanodes have one identity",
        HealthCode::NamenodesUnreachable => "namenodes are unreachable",
        HealthCode::NamenodesTooFew => "too few namenodes",
        HealthCode::PolicyUnmet => "a policy cannot be met",
        HealthCode::ClassUnmet => "a storage class cannot be met",
        HealthCode::SpaceLow => "space is low",
        HealthCode::InodesLow => "a disk is short of inodes",
        HealthCode::DiskNotEncrypted => "a disk is not encrypted",
        HealthCode::NamenodeDiskLow => "a namenode's disk is nearly full",
        HealthCode::NamenodeDiskFull => "a namenode's disk is full",
        HealthCode::SessionsBlocking => "a session blocks other clients",
        HealthCode::RestoreUnaccepted => "a restore is not accepted",
        HealthCode::BackupOverdue => "a backup is overdue",
        HealthCode::BackupHoldBroken => "the newest backup lacks chunks",
        HealthCode::ClockStepped => "the leader's clock has jumped",
        HealthCode::CertificateEnds => "a certificate expires soon",
        HealthCode::CertificateExpired => "a certificate has expired",
        HealthCode::ClusterUnreachable => "no leader answers",
        _ => code.name(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::summary::Summary;

    fn problem(code: HealthCode) -> Problem {
        let name = || code.name().to_owned();
        Problem { code, text: name(), lines: vec![name()], command: name(), datanodes: Vec::new() }
    }

    fn grouped(codes: &[HealthCode]) -> Vec<Vec<HealthCode>> {
        let reasons: Vec<Problem> = codes.iter().copied().map(problem).collect();
        let warnings = Warning::group(&reasons);
        warnings.iter().map(|warning| warning.reasons().iter().map(|reason| reason.code).collect()).collect()
    }

    #[test]
    fn dead_datanodes_come_before_their_effects_and_other_failures_stay_apart() {
        use HealthCode::{ChunksMissing, ChunksUnderReplicated, DatanodesDead, DatanodesTooFew, SafeMode};

        assert_eq!(
            grouped(&[ChunksMissing, SafeMode, ChunksUnderReplicated, DatanodesDead, DatanodesTooFew]),
            [vec![DatanodesDead, ChunksMissing, ChunksUnderReplicated, DatanodesTooFew], vec![SafeMode]]
        );
    }

    #[test]
    fn dead_datanodes_explain_an_unmet_policy() {
        assert_eq!(grouped(&[HealthCode::DatanodesDead, HealthCode::PolicyUnmet]).len(), 1);
    }

    #[test]
    fn a_suspect_datanode_explains_under_replicated_chunks_but_no_missing_ones() {
        assert_eq!(grouped(&[HealthCode::ChunksUnderReplicated, HealthCode::DatanodesSuspect]).len(), 1);
        assert_eq!(grouped(&[HealthCode::ChunksMissing, HealthCode::DatanodesSuspect]).len(), 2);
    }

    #[test]
    fn each_reason_is_in_exactly_one_warning() {
        let twice = [HealthCode::ALL, &[HealthCode::PolicyUnmet][..]].concat();
        assert_eq!(grouped(&twice).concat().len(), twice.len());
    }

    #[test]
    fn a_long_cause_gets_a_short_title() {
        assert_eq!(Summary::unreachable("no leader").warnings()[0].title(), "no leader");
        assert_eq!(Summary::unreachable(&"why ".repeat(20)).warnings()[0].title(), "no leader answers");
    }
}
