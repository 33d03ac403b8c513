//! `debug`: records an agent's state and activity in an archive.

mod capture;
mod pack;

use super::{Command, Common, Context, Failure, Outcome};
use crate::flags::{Flag, Kind};
use std::{path::PathBuf, time::Duration};

pub(super) static COMMAND: Command = Command {
    path: "debug",
    synopsis: "Record a debugging archive",
    usage: "[options]",
    about: "Captures an agent's configuration, host information, members, metrics, logs\n\
            and profiles over a period, for troubleshooting. The archive contains names\n\
            and addresses, but no tokens or keys.",
    flags: &[
        Flag::new(
            "capture",
            Kind::List,
            "Data to capture: agent, host, members, metrics, logs or pprof. May be repeated. Default: all.",
        ),
        Flag::new("interval", Kind::Text, "Time between captures, at least 5s. Default: 30s."),
        Flag::new("duration", Kind::Text, "Total capture time, at least 10s. Default: 5m."),
        Flag::new("archive", Kind::Bool, "Create a .tar.gz archive and remove the directory. Default: true."),
        Flag::new("output", Kind::Text, "Name of the archive or directory. Default: consul-debug-<time>."),
        Flag::new("since", Kind::Text, "Ignored: logs from before the capture are not included."),
    ],
    common: Common::Client,
    run,
};

const TARGETS: [&str; 6] = ["metrics", "logs", "pprof", "host", "agent", "members"];

struct Options {
    targets: Vec<String>,
    interval: Duration,
    duration: Duration,
    archive: bool,
    /// The output path, without `.tar.gz`.
    output: PathBuf,
}

impl Options {
    fn has(&self, target: &str) -> bool {
        self.targets.iter().any(|t| t == target)
    }

    /// Whether any target is captured over time.
    fn has_dynamic_targets(&self) -> bool {
        ["metrics", "logs", "pprof"].iter().any(|t| self.has(t))
    }

    fn output_name(&self) -> String {
        format!("{}{}", self.output.display(), if self.archive { ".tar.gz" } else { "" })
    }
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let options =
        parse_options(session).map_err(|e| Failure::new(format!("==> Capture validation failed: {e}")))?;
    session.with_link(async |session, client| capture::capture(session, client, options).await)
}

fn parse_options(session: &Context<'_, '_>) -> Result<Options, String> {
    let flags = &session.flags;
    let time = |name: &str, default_seconds: u64| match flags.given(name) {
        None => Ok(Duration::from_secs(default_seconds)),
        Some(text) => ::api::duration::parse(text).map_err(|e| format!("-{name} {text:?}: {}", e.explain())),
    };
    let (interval, duration) = (time("interval", 30)?, time("duration", 300)?);
    if duration < Duration::from_secs(10) {
        return Err("duration must be longer than 10s".to_owned());
    }
    if interval < Duration::from_secs(5) {
        return Err("interval must be longer than 10s".to_owned());
    }
    if duration < interval {
        return Err(format!(
            "duration ({}) must be longer than interval ({})",
            ::api::duration::format(duration),
            ::api::duration::format(interval)
        ));
    }
    let mut targets: Vec<String> = Vec::new();
    for target in flags.list("capture").iter().flat_map(|t| t.split(',')) {
        let target = if target == "cluster" { "members" } else { target };
        if !TARGETS.contains(&target) {
            return Err(format!("target not found: {target}. {}", crate::text::choices(target, &TARGETS)));
        }
        if !targets.iter().any(|t| t == target) {
            targets.push(target.to_owned());
        }
    }
    if targets.is_empty() {
        targets = TARGETS.map(str::to_owned).to_vec();
    }
    let archive = flags.given("archive").is_none() || flags.bool("archive");
    let output = match flags.text("output") {
        "" => PathBuf::from(format!("consul-debug-{}", pack::stamp(pack::now_seconds()))),
        given => PathBuf::from(given.strip_suffix(".tar.gz").unwrap_or(given)),
    };
    let options = Options { targets, interval, duration, archive, output };
    if options.output.exists() {
        return Err(format!("output directory already exists: {}", options.output.display()));
    }
    if archive && PathBuf::from(options.output_name()).exists() {
        return Err(format!("output archive already exists: {}", options.output_name()));
    }
    Ok(options)
}
