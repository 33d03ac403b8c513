//! Runs a target for each program in turn and prints the medians with their range.

use crate::{
    counts::{INSTRUCTIONS, Wrapper},
    etcd,
    figure::Figure,
    options::Options,
    targets::Target,
};
use anyhow::Result;
use rand::{SeedableRng, rngs::SmallRng, seq::SliceRandom};
use std::path::Path;

/// Head of the table.
pub const HEAD: &str = "| target | what | figure | ours | Consul | ratio | etcd | ratio | baseline | ratio | first |\n\
                        |---|---|---|---|---|---|---|---|---|---|---|";

#[derive(Clone, Copy)]
enum Program {
    Ours,
    Baseline,
    Consul,
    Etcd,
}

/// The figures of each round of one program.
#[derive(Default)]
struct Rounds(Vec<Vec<Figure>>);

impl Rounds {
    fn record(&mut self, target: &Target, program: &Path, result: Result<Vec<Figure>>) {
        match result {
            Ok(figures) => self.0.push(figures),
            Err(e) => eprintln!("{} with {}: {e:#}", target.id, program.display()),
        }
    }

    /// Measures a Praetor binary. Targets tell Praetor from Consul by `Options::ours`.
    fn praetor(&mut self, target: &Target, program: &Path, options: &Options) {
        let options = Options { ours: program.to_owned(), ..options.clone() };
        self.record(target, program, (target.run)(program, &options));
    }

    /// Supplies a missing instruction count from one more run, under callgrind.
    fn count_instructions(&mut self, target: &Target, program: &Path, options: &Options) -> Result<()> {
        let is_count = |figure: &Figure| figure.name == INSTRUCTIONS;
        if self.0.iter().flatten().any(|figure| is_count(figure) && figure.value.is_nan()) {
            let mut slow = Self::default();
            slow.praetor(target, &Wrapper::new(program)?.path(), options);
            self.0.push(slow.0.into_iter().flatten().filter(is_count).collect());
        }
        Ok(())
    }

    /// The median of a figure, and its cell: `–` if the program has no such figure, `n/a` if it could not be taken.
    fn summary(&self, name: &str) -> (f64, String) {
        let named = || self.0.iter().flatten().filter(|figure| figure.name == name);
        let mut values: Vec<f64> = named().map(|figure| figure.value).filter(|v| v.is_finite()).collect();
        values.sort_by(f64::total_cmp);
        match values[..] {
            [] => (f64::NAN, if named().next().is_some() { "n/a" } else { "–" }.into()),
            [only] => (only, show(only)),
            [least, .., most] => {
                let median = values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]);
                (median, format!("{} ({} to {})", show(median), show(least), show(most)))
            }
        }
    }
}

fn show(x: f64) -> String {
    match x.abs() {
        a if a >= 1000.0 => format!("{x:.0}"),
        a if a >= 10.0 => format!("{x:.1}"),
        _ => format!("{x:.3}"),
    }
}

/// Measures one target and prints its lines.
pub fn run(target: &Target, options: &Options) -> Result<()> {
    let [mut ours, mut consul, mut etcd, mut baseline]: [Rounds; 4] = Default::default();
    let mut order = [Program::Ours, Program::Baseline, Program::Consul, Program::Etcd];
    let mut rng = SmallRng::seed_from_u64(1);
    for _ in 0..options.rounds {
        // In a fixed order, one program would always start while the disk is busy with the data of the same other one.
        order.shuffle(&mut rng);
        for next in order {
            match (
                next,
                &options.baseline,
                &options.consul,
                options.etcd.as_ref().zip(etcd::scenario(target.id)),
            ) {
                (Program::Ours, ..) => ours.praetor(target, &options.ours, options),
                (Program::Baseline, Some(program), ..) => baseline.praetor(target, program, options),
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
    let Some(first) = ours.0.first() else {
        println!("| {} | {} | failed |{} {} |", target.id, target.what, " – |".repeat(7), target.first);
        return Ok(());
    };
    for figure in first {
        let (own, cell) = ours.summary(figure.name);
        let others = [&consul, &etcd, &baseline].map(|rounds| {
            let (other, cell) = rounds.summary(figure.name);
            // A ratio above one is always better for us.
            let ratio = if figure.more_is_better { own / other } else { other / own };
            if ratio.is_normal() && ratio > 0.0 {
                format!("{cell} | {ratio:.2}x")
            } else {
                format!("{cell} | –")
            }
        });
        let others = others.join(" | ");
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
        assert_eq!(["a", "b", "c"].map(|name| rounds.summary(name).1), ["30.0 (10.0 to 90.0)", "n/a", "–"]);
    }
}
