//! Runs a target for each program in turn and prints what came out.

use crate::{
    etcd,
    options::Options,
    targets::{Figure, Target},
};
use anyhow::Result;
use std::path::Path;

/// Head of the table.
pub const HEAD: &str = "| target | what | figure | ours | Consul | ratio | etcd | ratio | first |\n|---|---|---|---|---|---|---|---|---|";

fn median(mut v: Vec<f64>) -> f64 {
    v.sort_by(f64::total_cmp);
    match v.len() {
        0 => f64::NAN,
        n if n % 2 == 1 => v[n / 2],
        n => (v[n / 2 - 1] + v[n / 2]) / 2.0,
    }
}

fn show(x: f64) -> String {
    match x.abs() {
        _ if x.is_nan() => "–".into(),
        a if a >= 1000.0 => format!("{x:.0}"),
        a if a >= 10.0 => format!("{x:.1}"),
        _ => format!("{x:.3}"),
    }
}

/// Measures one target and prints its lines.
pub fn run(target: &Target, options: &Options) -> Result<()> {
    let [mut ours, mut consul, mut etcd]: [Vec<Vec<Figure>>; 3] = Default::default();
    let record = |program: &Path, result: Result<Vec<Figure>>, into: &mut Vec<Vec<Figure>>| match result {
        Ok(figures) => into.push(figures),
        Err(e) => eprintln!("{} with {}: {e:#}", target.id, program.display()),
    };
    for _ in 0..options.rounds {
        record(&options.ours, (target.run)(&options.ours, options), &mut ours);
        if let Some(program) = &options.consul {
            record(program, (target.run)(program, options), &mut consul);
        }
        if let Some((program, scenario)) = options.etcd.as_ref().zip(etcd::scenario(target.id)) {
            record(program, etcd::run(program, scenario, options), &mut etcd);
        }
    }
    let Some(first) = ours.first() else {
        println!("| {} | {} | failed | – | – | – | – | – | {} |", target.id, target.what, target.first);
        return Ok(());
    };
    for (i, figure) in first.iter().enumerate() {
        let of =
            |runs: &[Vec<Figure>]| median(runs.iter().filter_map(|r| r.get(i).map(|f| f.value)).collect());
        let own = of(&ours);
        let beside = |other: f64| {
            // A ratio above one is always better for us.
            let ratio = if figure.more_is_better { own / other } else { other / own };
            let ratio = if ratio.is_normal() { format!("{ratio:.1}x") } else { "–".into() };
            format!("{} | {ratio}", show(other))
        };
        println!(
            "| {} | {} | {} | {} | {} | {} | {} |",
            target.id,
            target.what,
            figure.name,
            show(own),
            beside(of(&consul)),
            beside(of(&etcd)),
            target.first
        );
    }
    Ok(())
}
