//! Derives the process's exit code from the results of all test runs.

/// The result of one task.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Conclusion {
    /// All guarantees held.
    Passed,
    /// A guarantee was violated.
    Violation,
    /// The test failed for a reason other than a violation, or the checker could not reach a verdict.
    Inconclusive,
    /// This machine or binary does not support the test.
    Skipped,
    /// The task was interrupted.
    Interrupted,
}

/// The purpose of a sweep.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    /// Check that the guarantees hold.
    Guarantees,
    /// Check that one deliberate bug is detected.
    Fault,
    /// Check that every deliberate bug is detected.
    AllFaults,
}

const SUCCESS: u8 = 0;
const FAILURE: u8 = 1;
const NOT_TRIED: u8 = 2;

/// Returns the exit code. A deliberate bug counts as detected only if the run found a violation, not if it failed in another way.
pub fn code(goal: Goal, conclusions: &[Conclusion]) -> u8 {
    let any = |kinds: &[Conclusion]| conclusions.iter().any(|c| kinds.contains(c));
    let skipped = |kinds: &[Conclusion]| conclusions.iter().all(|c| *c == Conclusion::Skipped) || any(kinds);
    match goal {
        Goal::Guarantees if any(&[Conclusion::Violation, Conclusion::Inconclusive]) => FAILURE,
        Goal::Guarantees if skipped(&[Conclusion::Interrupted]) => NOT_TRIED,
        Goal::Fault if any(&[Conclusion::Violation]) => FAILURE,
        Goal::Fault if skipped(&[Conclusion::Inconclusive, Conclusion::Skipped, Conclusion::Interrupted]) => {
            NOT_TRIED
        }
        Goal::AllFaults if any(&[Conclusion::Passed, Conclusion::Inconclusive]) => FAILURE,
        Goal::AllFaults if skipped(&[Conclusion::Skipped, Conclusion::Interrupted]) => NOT_TRIED,
        _ => SUCCESS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Conclusion::*;
    use Goal::*;

    #[test]
    fn success_requires_a_completed_run() {
        assert_eq!(code(Guarantees, &[Passed, Passed]), 0);
        assert_eq!(code(Guarantees, &[Passed, Skipped]), 0);
        assert_eq!(code(Guarantees, &[Skipped, Skipped]), 2);
        assert_eq!(code(Guarantees, &[]), 2);
        assert_eq!(code(Guarantees, &[Passed, Interrupted]), 2);
        assert_eq!(code(Guarantees, &[Violation, Interrupted]), 1);
        assert_eq!(code(Guarantees, &[Passed, Inconclusive]), 1);
    }

    #[test]
    fn only_a_violation_detects_a_fault() {
        assert_eq!(code(Fault, &[Violation]), 1);
        assert_eq!(code(Fault, &[Passed]), 0);
        assert_eq!(code(Fault, &[Inconclusive]), 2);
        assert_eq!(code(Fault, &[Skipped, Passed]), 2);
        assert_eq!(code(AllFaults, &[Violation, Violation]), 0);
        assert_eq!(code(AllFaults, &[Violation, Inconclusive]), 1);
        assert_eq!(code(AllFaults, &[Violation, Passed]), 1);
        assert_eq!(code(AllFaults, &[Violation, Skipped]), 2);
        assert_eq!(code(AllFaults, &[Violation, Interrupted]), 2);
        assert_eq!(code(AllFaults, &[]), 2);
    }
}
