//! Parses Envoy's command-line options. Does no I/O.

use crate::Options;
use std::{num::NonZeroUsize, path::PathBuf, time::Duration};
use telemetry::Level;
use thiserror::Error;

/// The options of Envoy that the built-in proxy supports.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct Arguments {
    /// The path of the bootstrap file.
    pub config_path: Option<String>,
    /// Whether to validate the bootstrap file and exit.
    pub validate: bool,
    level: Option<Level>,
    json: bool,
    concurrency: Option<NonZeroUsize>,
    drain_time: Option<Duration>,
    hot_restart_socket: Option<PathBuf>,
    ignored: Vec<String>,
}

/// An invalid command line.
#[derive(PartialEq, Eq, Debug, Error)]
pub enum ArgumentError {
    /// An option lacks its value.
    #[error("{0} needs a value")]
    Missing(String),
    /// An option and its invalid value.
    #[error("invalid value {1:?} for {0}")]
    Invalid(String, String),
    /// An unexpected positional argument.
    #[error("unexpected argument {0:?}")]
    Unexpected(String),
}

impl Arguments {
    /// Whether a command line is Envoy's: it names a bootstrap file, and starts with an option.
    pub fn is_envoy_command(words: &[String]) -> bool {
        words.first().is_some_and(|first| first.starts_with('-'))
            && words.iter().any(|word| matches!(split(word).0, "-c" | "--config-path"))
    }

    /// Parses the arguments after the program name.
    ///
    /// # Errors
    /// A known option has no valid value.
    pub fn parse(words: &[String]) -> Result<Self, ArgumentError> {
        let (mut out, mut words) = (Self::default(), words.iter().peekable());
        while let Some(word) = words.next() {
            let (option, joined) = split(word);
            if !option.starts_with('-') {
                return Err(ArgumentError::Unexpected(word.clone()));
            }
            let value = joined.or_else(|| words.next_if(|next| !next.starts_with('-')).map(String::as_str));
            let needed = || value.ok_or_else(|| ArgumentError::Missing(option.to_owned()));
            let invalid = || ArgumentError::Invalid(option.to_owned(), value.unwrap_or_default().to_owned());
            match option {
                "-c" | "--config-path" => out.config_path = Some(needed()?.to_owned()),
                "-l" | "--log-level" => out.level = Some(level(needed()?).ok_or_else(invalid)?),
                "--concurrency" => {
                    let count =
                        needed()?.parse::<usize>().ok().filter(|count| *count <= Options::CONCURRENCY_MAX);
                    // Like Envoy, treat 0 as one worker.
                    out.concurrency = NonZeroUsize::new(count.ok_or_else(invalid)?.max(1));
                }
                "--drain-time-s" => {
                    let seconds: u32 = needed()?.parse().ok().ok_or_else(invalid)?;
                    out.drain_time = Some(Duration::from_secs(seconds.into()));
                }
                "--hot-restart-socket" => out.hot_restart_socket = Some(needed()?.into()),
                "--mode" => match needed()? {
                    "serve" => {}
                    "validate" => out.validate = true,
                    _ => return Err(invalid()),
                },
                "--log-format" if needed()?.starts_with('{') => out.json = true,
                // These flags request the proxy's default behavior, so they are no-ops.
                "--disable-hot-restart" => {}
                "--drain-strategy" if needed()? == "immediate" => {}
                _ => out.ignored.push(option.to_owned()),
            }
        }
        Ok(out)
    }

    /// Applies the given arguments to `options`.
    pub fn apply(&self, options: &mut Options) {
        options.log.level = self.level.unwrap_or(options.log.level);
        options.log.json |= self.json;
        options.concurrency = self.concurrency.unwrap_or(options.concurrency);
        options.drain_time = self.drain_time.unwrap_or(options.drain_time);
        options.hot_restart_socket.clone_from(&self.hot_restart_socket);
        let ignored = self.ignored.iter();
        options
            .warnings
            .extend(ignored.map(|option| format!("the built-in proxy ignores Envoy's option {option}")));
    }
}

/// Splits an argument into the option and any value attached with `=` or a space.
fn split(word: &str) -> (&str, Option<&str>) {
    word.split_once(['=', ' ']).map_or((word, None), |(option, value)| (option, Some(value)))
}

/// Maps an Envoy log level to the nearest equivalent.
pub(crate) fn level(name: &str) -> Option<Level> {
    match name {
        "warning" => Some(Level::Warn),
        "critical" | "off" => Some(Level::Error),
        other => other.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn nomads_command_line_is_read_in_both_forms() {
        let short = Arguments::parse(&words("-c b.json -l warning --concurrency 2 --disable-hot-restart"));
        let long = Arguments::parse(&words("--config-path=b.json --log-level=warn --concurrency=2"));
        assert_eq!(short, long);
        let read = short.unwrap();
        assert_eq!((read.level, read.concurrency), (Some(Level::Warn), NonZeroUsize::new(2)));
        assert_eq!((read.config_path.as_deref(), read.ignored.len()), (Some("b.json"), 0));
    }

    #[test]
    fn other_options_are_reported_with_their_values() {
        let line = "--base-id 7 --cpuset-threads --drain-strategy gradual --drain-time-s 1";
        let read = Arguments::parse(&words(line)).unwrap();
        assert_eq!(read.ignored, ["--base-id", "--cpuset-threads", "--drain-strategy"]);
        assert_eq!(read.drain_time, Some(Duration::from_secs(1)));
        for bad in ["-c", "-l loud", "--concurrency many", "--concurrency 99999", "--mode init_only", "word"]
        {
            assert!(Arguments::parse(&words(bad)).is_err(), "{bad}");
        }
    }

    #[test]
    fn subcommands_are_not_envoys_command_line() {
        assert!(Arguments::is_envoy_command(&words("-l info -c b.json")));
        for other in ["lock x sh -c true", "-version", "--help"] {
            assert!(!Arguments::is_envoy_command(&words(other)), "{other}");
        }
    }
}
