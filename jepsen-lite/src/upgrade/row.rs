//! The result of one upgrade or rollback.

use super::election;
use crate::{exit::Conclusion, report, workload::Violation};
use std::time::Duration;

/// The longest accepted write outage, as a multiple of one election's duration. It allows for a split vote and a busy machine.
const ELECTIONS_MAX: f64 = 3.0;

/// The table header.
pub const HEAD: &str = "leg      order (* led when it was replaced)           writes  mesh calls  longest pause  elections  verdict";

/// The report row for one rolling upgrade or rollback of all agents.
#[derive(Debug, Default)]
pub struct Row {
    /// The stage of the upgrade test: `upgrade`, `back` or `format-4`.
    pub leg: &'static str,
    /// The agents in the order of replacement. A star marks an agent that was the leader at the time.
    pub order: String,
    /// Writes that were acknowledged.
    pub writes: usize,
    /// The number of calls through the mesh, by both the allowed and the denied service.
    pub calls: usize,
    /// The longest time without an acknowledged write.
    pub pause: Duration,
    /// Violations found in the clients' histories.
    pub broken: Vec<Violation>,
    /// Stored data that has changed, and servers whose states differ.
    pub lost: Vec<String>,
    /// Mesh calls whose outcome contradicts their intention.
    pub mesh: Vec<String>,
    /// Other failures: agents that exited or did not become healthy, and errors in logs.
    pub failures: Vec<String>,
    /// Whether the leg was interrupted.
    pub interrupted: bool,
}

impl Row {
    /// The longest write outage, as a multiple of one election's duration.
    pub fn elections(&self) -> f64 {
        self.pause.as_secs_f64() / election().as_secs_f64()
    }

    /// Classifies the leg for the exit code.
    pub fn conclusion(&self) -> Conclusion {
        match self {
            r if !r.broken.is_empty() || !r.lost.is_empty() || !r.mesh.is_empty() => Conclusion::Violation,
            r if !r.failures.is_empty() => Conclusion::Inconclusive,
            r if r.interrupted => Conclusion::Interrupted,
            r if r.elections() > ELECTIONS_MAX => Conclusion::Violation,
            _ => Conclusion::Passed,
        }
    }

    /// Whether the leg passed.
    pub fn passed(&self) -> bool {
        self.conclusion() == Conclusion::Passed
    }
}

/// Formats a leg as one table row, followed by the details of any failure.
pub fn text(row: &Row) -> String {
    let verdict = match row.conclusion() {
        Conclusion::Passed => "ok",
        Conclusion::Interrupted => "interrupted",
        Conclusion::Violation | Conclusion::Inconclusive | Conclusion::Skipped => "FAILED",
    };
    let mut out = format!(
        "{:<8} {:<43} {:>7}  {:>10}  {:>11.2} s  {:>9.1}  {verdict}",
        row.leg,
        row.order,
        row.writes,
        row.calls,
        row.pause.as_secs_f64(),
        row.elections()
    );
    let broken = report::broken(&row.broken);
    let long = (row.elections() > ELECTIONS_MAX && !row.interrupted).then(|| {
        format!(
            "no write was acknowledged for {:.2} s, and an election takes {:.2} s at most",
            row.pause.as_secs_f64(),
            election().as_secs_f64()
        )
    });
    for more in row.lost.iter().chain(&row.mesh).chain(&row.failures).chain(&broken).chain(&long) {
        out.push_str(&format!("\n  {}", more.trim_end().replace('\n', "\n  ")));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_may_be_as_long_as_elections_are() {
        let row = |elections: f64| Row { pause: election().mul_f64(elections), ..Row::default() };
        assert_eq!(row(0.9).conclusion(), Conclusion::Passed);
        assert_eq!(row(ELECTIONS_MAX + 0.1).conclusion(), Conclusion::Violation);
        assert!(text(&row(ELECTIONS_MAX + 0.1)).contains("no write was acknowledged"));
        let lost = Row { lost: vec!["a key".into()], ..Row::default() };
        assert!(lost.conclusion() == Conclusion::Violation && text(&lost).contains("a key"));
        let mesh = Row { mesh: vec!["a call".into()], ..Row::default() };
        assert!(mesh.conclusion() == Conclusion::Violation && text(&mesh).contains("a call"));
        let ended = Row { failures: vec!["it ended".into()], ..Row::default() };
        assert!(ended.conclusion() == Conclusion::Inconclusive && !ended.passed());
    }
}
