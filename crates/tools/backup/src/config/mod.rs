//! The configuration files and flags of Consul Enterprise's snapshot agent.

mod error;
mod keys;
mod targets;
#[cfg(test)]
mod tests;
mod values;

pub use error::ConfigError;
pub use keys::{KEYS, Key};
pub(crate) use targets::{Bucket, Location, Provider, Target};

use crate::Lookup;
use api_client::text::{TextError, text_file};
use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};
use telemetry::{Level, LogConfig, logs::Facility};
use values::{Collected, Values};

const S3_PREFIX: &str = "consul-snapshot";

/// A validated configuration. It has no `Debug`, because it holds secrets.
pub struct Config {
    /// The time between backups. Zero means one backup only.
    pub interval: Duration,
    /// The KV key of the leader election.
    pub lock_key: String,
    /// The service name under which the snapshot agent registers itself.
    pub service: String,
    /// Where to serve metrics.
    pub metrics_addr: Option<SocketAddr>,
    /// Log output.
    pub log: LogConfig,
    /// Warnings about settings that have no effect.
    pub warnings: Vec<String>,
    pub(crate) retain: usize,
    pub(crate) max_failures: u32,
    pub(crate) deregister_after: Duration,
    pub(crate) scratch: PathBuf,
    pub(crate) targets: Vec<Target>,
    pub(crate) login_meta: BTreeMap<String, String>,
    values: Values,
}

/// Reads the `.hcl` and `.json` files of each directory in alphabetical order, then `files`. Returns names and contents.
///
/// # Errors
/// A file or directory cannot be read.
pub fn read_files(directories: &[String], files: &[String]) -> Result<Vec<(String, String)>, ConfigError> {
    let mut paths = Vec::new();
    for directory in directories {
        let entries =
            std::fs::read_dir(directory).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
        let mut entries: Vec<PathBuf> =
            entries.map_err(|error| TextError::Open { path: directory.clone(), error })?;
        entries.retain(|path| {
            let known = |e: &std::ffi::OsStr| e.eq_ignore_ascii_case("hcl") || e.eq_ignore_ascii_case("json");
            path.extension().is_some_and(known) && !path.is_dir()
        });
        entries.sort();
        paths.extend(entries.iter().map(|path| path.display().to_string()));
    }
    if paths.is_empty() && files.is_empty() && !directories.is_empty() {
        return Err(ConfigError::NoFiles(directories.to_vec()));
    }
    paths.iter().chain(files).map(|path| Ok((path.clone(), text_file(path)?))).collect()
}

impl Config {
    /// Merges files, given by name and content, with flags, which override them.
    ///
    /// # Errors
    /// The first invalid setting, with its flag or its file and line.
    pub fn new(
        files: &[(String, String)],
        flag: Lookup<'_>,
        login_meta: &BTreeMap<&str, &str>,
        env: Lookup<'_>,
    ) -> Result<Self, ConfigError> {
        let mut all = Collected::default();
        files.iter().try_for_each(|(name, text)| all.add_file(name, text))?;
        if !files.is_empty() && !all.found {
            return Err(ConfigError::NoAgentBlock);
        }
        all.add_flags(flag)?;
        all.login_meta.extend(login_meta.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        let mut warnings = Vec::new();
        let targets = targets::resolve(&all, env, &mut warnings)?;
        let Collected { values, login_meta, .. } = all;

        let interval = values.parse("interval", duration)?.unwrap_or(Duration::from_secs(3600));
        if !interval.is_zero() && interval < Duration::from_secs(1) {
            return Err(values.invalid("interval", "must be 0 or at least 1s"));
        }
        let logs_in = values.get("login-auth-method").is_some();
        if logs_in && values.get("login-bearer-token").or(values.get("login-bearer-token-file")).is_none() {
            return Err(values.invalid("login-auth-method", "needs a bearer token or a bearer token file"));
        }
        for (flag, ignored, why) in [
            ("license_path", true, "no license is needed"),
            ("metrics-addr", interval.is_zero(), "the interval is 0"),
            ("login-bearer-token", !logs_in, "no auth method is set"),
            ("login-bearer-token-file", !logs_in, "no auth method is set"),
            ("token", logs_in, "an auth method is set"),
            ("token-file", logs_in, "an auth method is set"),
        ] {
            if ignored && values.get(flag).is_some() {
                warnings.push(values.about(flag, format!("ignored, because {why}")));
            }
        }
        if !logs_in && !login_meta.is_empty() {
            warnings.push("login.meta: ignored, because no auth method is set".to_owned());
        }
        let facility = values.get("syslog-facility").unwrap_or("LOCAL0").parse::<Facility>();
        let facility = facility.map_err(|e| values.invalid("syslog-facility", e))?;
        let log = LogConfig {
            level: values.parse("log-level", str::parse)?.unwrap_or(Level::Info),
            json: values.is_true("log-json"),
            syslog: values.is_true("syslog").then_some(facility),
            ..LogConfig::default()
        };
        let lock_key = values.get("lock-key").unwrap_or("consul-snapshot/lock").trim_start_matches('/');
        if lock_key.is_empty() {
            return Err(values.invalid("lock-key", "must name a key"));
        }
        Ok(Self {
            interval,
            lock_key: lock_key.to_owned(),
            service: values.get("service").unwrap_or("consul-snapshot").to_owned(),
            metrics_addr: values.parse("metrics-addr", listen_address)?,
            log,
            warnings,
            retain: values.parse("retain", count)?.unwrap_or(30) as usize,
            max_failures: values.parse("max-failures", count)?.unwrap_or(3),
            deregister_after: values
                .parse("deregister-after", duration)?
                .unwrap_or(Duration::from_secs(72 * 3600)),
            scratch: values.get("local-scratch-path").or_else(|| env("TMPDIR")).unwrap_or("/tmp").into(),
            targets,
            login_meta,
            values,
        })
    }

    /// A setting as text, by the name of its flag.
    pub(crate) fn get(&self, flag: &str) -> Option<&str> {
        self.values.get(flag)
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    match api::duration::parse_ns(text) {
        Ok(nanos) if nanos >= 0 => Ok(api::duration::from_ns(nanos)),
        _ => Err(format!("{text:?} is not a duration such as 30m or 1h")),
    }
}

fn count(text: &str) -> Result<u32, String> {
    text.parse().ok().ok_or_else(|| format!("{text:?} is not a whole number of 0 or more"))
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let host = if text.starts_with(':') { "0.0.0.0" } else { "" };
    format!("{host}{text}").parse().ok().ok_or_else(|| format!("{text:?} is not an ip:port"))
}
