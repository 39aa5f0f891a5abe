//! Makes a failing program short.

use crate::program::{Program, Step};

/// Returns a program in which no single step can be left out or made sequential. `fails` runs a candidate, and
/// returns it, perhaps even shorter, if it still fails.
pub fn shrink(mut program: Program, mut fails: impl FnMut(&Program) -> Option<Program>) -> Program {
    let mut span = program.steps.len().div_ceil(2).max(1);
    loop {
        let before = program.steps.len();
        // From the end, because later steps depend on earlier ones.
        let mut end = before;
        while end > 0 {
            let start = end.saturating_sub(span);
            let mut candidate = program.clone();
            candidate.steps.drain(start..end);
            program = fails(&candidate).unwrap_or(program);
            end = start.min(program.steps.len());
        }
        if span == 1 && program.steps.len() == before {
            break;
        }
        span = span.min(program.steps.len()).div_ceil(2).max(1);
    }
    let sequential = |step: &Step| match step {
        Step::Concurrent(actor, call) => Step::Call(*actor, call.clone()),
        other => other.clone(),
    };
    let candidate = Program { steps: program.steps.iter().map(sequential).collect(), ..program.clone() };
    if candidate != program {
        program = fails(&candidate).unwrap_or(program);
    }
    let used = program.steps.iter().flat_map(Step::mounts).map(|mount| mount.0 + 1).fold(2, usize::max);
    if used < program.mounts.len() {
        let candidate = Program { mounts: program.mounts[..used].to_vec(), ..program.clone() };
        program = fails(&candidate).unwrap_or(program);
    }
    program
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_steps_that_cause_a_failure_are_left() {
        let culprits: Program = "mounts defaults defaults; a mkdir x; b rmdir x".parse().unwrap();
        let mut program = crate::generate(1, &crate::idiom_names());
        program.steps.insert(3, culprits.steps[0].clone());
        program.steps.insert(17, culprits.steps[1].clone());
        let fails = |program: &Program| culprits.steps.iter().all(|step| program.steps.contains(step));
        let shrunk = shrink(program, |candidate| fails(candidate).then(|| candidate.clone()));
        assert_eq!((shrunk.steps, shrunk.mounts.len()), (culprits.steps, 2));
    }
}
