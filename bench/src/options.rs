//! The command line of the agent benchmarks.

use anyhow::{Context, Result, bail, ensure};
use std::{error::Error, path::PathBuf, str::FromStr};

/// The parsed command line.
#[derive(Clone)]
pub struct Options {
    /// The Praetor binary under test.
    pub ours: PathBuf,
    /// An earlier Praetor to compare with.
    pub baseline: Option<PathBuf>,
    /// Whether to count Praetor's instructions in an extra round under callgrind if hardware counters are unavailable.
    pub callgrind: bool,
    /// A real Consul to compare with.
    pub consul: Option<PathBuf>,
    /// An etcd to compare KV with.
    pub etcd: Option<PathBuf>,
    /// The benchmarks to run, each selected by its full ID or the ID's first word. Empty selects all.
    pub only: Vec<String>,
    /// Length of each measurement, seconds.
    pub seconds: u64,
    /// How many times each program is measured.
    pub rounds: usize,
}

impl Options {
    /// Whether two Praetor builds are measured in alternating time slices. Alternating lowers throughput, so it is disabled when Consul or
    /// etcd is measured too.
    pub fn is_interleaved(&self) -> bool {
        self.baseline.is_some() && self.consul.is_none() && self.etcd.is_none()
    }
}

/// Parses the value of a numeric flag.
pub fn positive<T>(flag: &str, value: &str) -> Result<T>
where
    T: FromStr<Err: Error + Send + Sync + 'static> + Default + PartialOrd,
{
    let number: T = value.parse().with_context(|| format!("invalid value {value:?} for {flag}"))?;
    ensure!(number > T::default(), "{flag} must be positive");
    Ok(number)
}

/// Parses the flags.
pub fn options(mut args: impl Iterator<Item = String>) -> Result<Options> {
    let own = std::env::current_exe()?;
    let ours = own.parent().context("directory of the benchmark")?.join("praetor");
    let mut out = Options {
        ours,
        baseline: None,
        callgrind: false,
        consul: None,
        etcd: None,
        only: vec![],
        seconds: 6,
        rounds: 3,
    };
    while let Some(flag) = args.next() {
        let mut value = || args.next().with_context(|| format!("{flag} needs a value"));
        match flag.as_str() {
            "--ours" => out.ours = value()?.into(),
            "--baseline" => out.baseline = Some(value()?.into()),
            "--callgrind" => out.callgrind = true,
            "--consul" => out.consul = Some(value()?.into()),
            "--etcd" => out.etcd = Some(value()?.into()),
            "--only" => out.only = value()?.split(',').map(str::to_uppercase).collect(),
            "--seconds" => out.seconds = positive(&flag, &value()?)?,
            "--rounds" => out.rounds = positive(&flag, &value()?)?,
            _ => bail!(
                "unknown flag {flag}; subcommands: gateway, proxy, growth, fleet, nodes; flags: --ours, --baseline, --callgrind, --consul, --etcd, --only, --seconds, --rounds"
            ),
        }
    }
    if !out.ours.exists() {
        bail!("{} does not exist: build it first with cargo build --release -p praetor", out.ours.display());
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::positive;

    #[test]
    fn an_invalid_number_names_its_flag() {
        assert_eq!(positive::<usize>("--rounds", "3").unwrap(), 3);
        for value in ["", "2s", "0", "-1", "NaN"] {
            let error = positive::<f64>("--seconds", value).unwrap_err().to_string();
            assert!(error.contains("--seconds"), "{error}");
        }
    }
}
