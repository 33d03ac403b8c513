//! Runs a benchmark against each binary in turn, and prints the median and range of each measurement.

use crate::{
    counts::{INSTRUCTIONS, Wrapper},
    etcd,
    figure::{Figure, spread},
    options::Options,
    targets::Target,
    turns,
};
use anyhow::Result;
use rand::{SeedableRng, rngs::SmallRng, seq::SliceRandom};
use std::path::Path;

/// The table header.
pub const HEAD: &str = "| target | what | figure | ours | Consul | ratio | etcd | ratio | baseline | ratio | first |\n\
                        |---|---|---|---|---|---|---|---|---|---|---|";

#[derive(Clone, Copy)]
enum Program {
    /// Praetor, together with the baseline build if there is one.
    Praetor,
    Consul,
    Etcd,
}

/// One binary's measurements, grouped by benchmark run. A failed run has no measurements.
#[derive(Default)]
struct Rounds(Vec<Vec<Figure>>);

impl Rounds {
    fn record(&mut self, target: &Target, program: &Path, result: Result<Vec<Figure>>) {
        let result = result.inspect_err(|e| eprintln!("{} with {}: {e:#}", target.id, program.display()));
        self.0.push(result.unwrap_or_default());
    }

    /// Runs a benchmark against a Praetor binary. It sets `Options::ours` to `program`, because that is how benchmarks tell Praetor from
    /// Consul.
    fn praetor(&mut self, target: &Target, program: &Path, options: &Options) {
        let options = Options { ours: program.to_owned(), ..options.clone() };
        self.record(target, program, (target.run)(program, &options));
    }

    /// If the instruction count is missing, obtains it from one more run under callgrind.
    fn count_instructions(&mut self, target: &Target, program: &Path, options: &Options) -> Result<()> {
        let is_count = |figure: &Figure| figure.name == INSTRUCTIONS;
        if self.0.iter().flatten().any(|figure| is_count(figure) && figure.value.is_nan()) {
            let mut slow = Self::default();
            slow.praetor(target, &Wrapper::new(program)?.path(), options);
            self.0.push(slow.0.into_iter().flatten().filter(is_count).collect());
        }
        Ok(())
    }

    /// Formats a measurement's median and range. Returns `–` if it does not apply to this binary, and `n/a` if it could not be taken.
    fn summary(&self, name: &str) -> String {
        match spread(self.values(name).flatten()) {
            None => if self.values(name).flatten().next().is_some() { "n/a" } else { "–" }.into(),
            Some([least, median, most]) if least < most => {
                format!("{} ({} to {})", show(median), show(least), show(most))
            }
            Some([only, ..]) => show(only),
        }
    }

    /// The value of the measurement `name` in each round.
    fn values(&self, name: &str) -> impl Iterator<Item = Option<f64>> {
        self.0.iter().map(move |round| Some(round.iter().find(|figure| figure.name == name)?.value))
    }

    /// Formats the median and range of the ratio between two binaries' measurements, paired by benchmark run.
    fn paired_ratio(&self, other: &Self, figure: &Figure) -> String {
        let pairs = self.values(figure.name).zip(other.values(figure.name));
        spread(pairs.filter_map(|(own, other)| ratio(figure, own?, other?)))
            .map_or("–".into(), |[least, median, most]| format!("{median:.2}x ({least:.2} to {most:.2})"))
    }
}

/// Orients the ratio so that a value above 1 favours Praetor.
fn ratio(figure: &Figure, own: f64, other: f64) -> Option<f64> {
    let ratio = if figure.more_is_better { own / other } else { other / own };
    (ratio.is_normal() && ratio > 0.0).then_some(ratio)
}

fn show(x: f64) -> String {
    match x.abs() {
        a if a >= 1000.0 => format!("{x:.0}"),
        a if a >= 10.0 => format!("{x:.1}"),
        _ => format!("{x:.3}"),
    }
}

/// Runs one benchmark target and prints its rows of the results table.
pub fn run(target: &Target, options: &Options) -> Result<()> {
    let [mut ours, mut consul, mut etcd, mut baseline]: [Rounds; 4] = Default::default();
    let mut order = [Program::Praetor, Program::Consul, Program::Etcd];
    let mut rng = SmallRng::seed_from_u64(1);
    for round in 0..options.rounds {
        // Shuffle the order of the binaries. Each starts while the disk is still busy with the previous one's data, so a fixed order would
        // bias the results.
        order.shuffle(&mut rng);
        for next in order {
            match (
                next,
                &options.baseline,
                &options.consul,
                options.etcd.as_ref().zip(etcd::scenario(target.id)),
            ) {
                (Program::Praetor, None, ..) => ours.praetor(target, &options.ours, options),
                (Program::Praetor, Some(program), ..) => {
                    let mut builds = [(&mut ours, &options.ours), (&mut baseline, program)];
                    builds.rotate_left(round % 2);
                    if options.is_interleaved() {
                        turns::alternate(builds, |(rounds, program)| {
                            rounds.praetor(target, program, options);
                        });
                    } else {
                        for (rounds, program) in builds {
                            rounds.praetor(target, program, options);
                        }
                    }
                }
                (Program::Consul, _, Some(program), _) => {
                    consul.record(target, program, (target.run)(program, options));
                }
                (Program::Etcd, .., Some((program, scenario))) => {
                    etcd.record(target, program, etcd::run(program, scenario, options));
                }
                _ => {}
            }
        }
    }
    if options.callgrind {
        ours.count_instructions(target, &options.ours, options)?;
        if let Some(program) = &options.baseline {
            baseline.count_instructions(target, program, options)?;
        }
    }
    let Some(first) = ours.0.iter().find(|round| !round.is_empty()) else {
        println!("| {} | {} | failed |{} {} |", target.id, target.what, " – |".repeat(7), target.first);
        return Ok(());
    };
    for figure in first {
        let cell = ours.summary(figure.name);
        let others = [&consul, &etcd, &baseline]
            .map(|other| format!("{} | {}", other.summary(figure.name), ours.paired_ratio(other, figure)))
            .join(" | ");
        println!(
            "| {} | {} | {} | {cell} | {others} | {} |",
            target.id, target.what, figure.name, target.first
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Rounds;
    use crate::figure::less;

    #[test]
    fn a_cell_has_the_median_and_range_of_the_rounds_that_have_a_value() {
        let rounds = [40.0, f64::NAN, 10.0, 90.0, 20.0].map(|a| vec![less("a", a), less("b", f64::NAN)]);
        let rounds = Rounds(rounds.into());
        assert_eq!(["a", "b", "c"].map(|name| rounds.summary(name)), ["30.0 (10.0 to 90.0)", "n/a", "–"]);
    }

    #[test]
    fn the_baseline_is_compared_within_the_rounds_that_both_completed() {
        let rounds = |values: [Option<f64>; 4]| {
            Rounds(values.map(|value| Vec::from_iter(value.map(|value| less("a", value)))).into())
        };
        let ours = rounds([Some(10.0), None, Some(40.0), Some(20.0)]);
        let baseline = rounds([Some(11.0), Some(90.0), Some(42.0), Some(18.0)]);
        assert_eq!(ours.paired_ratio(&baseline, &less("a", 0.0)), "1.05x (0.90 to 1.10)");
        assert_eq!(ours.paired_ratio(&Rounds::default(), &less("a", 0.0)), "–");
    }
}
