//! What a running command has at hand, and how it fails.

use crate::{Env, Local, flags::Parsed, io::Io};
use api_client::{Client, ClientError, Settings, SetupError, blocking};
use std::fmt::Display;

/// One invocation.
pub(crate) struct Context<'a, 'io> {
    pub(crate) flags: Parsed,
    pub(crate) env: &'a Env,
    pub(crate) io: &'a mut Io<'io>,
    pub(crate) help: &'a str,
    /// Under which name the program runs.
    pub(crate) program: &'a str,
    pub(crate) local: &'a dyn Local,
}

/// How a command ends: nothing to add, or a [`Failure`].
pub(crate) type Outcome = Result<(), Failure>;

/// An end with an exit code other than 0.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Failure {
    /// For the error stream.
    pub(crate) message: Option<String>,
    /// What to do about it.
    pub(crate) hint: Option<String>,
    /// Whether the help follows.
    pub(crate) help: bool,
    pub(crate) code: i32,
}

impl Failure {
    /// A message and exit code 1.
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), hint: None, help: false, code: 1 }
    }
    /// A message followed by the command's help.
    pub(crate) fn with_help(message: impl Into<String>) -> Self {
        Self { help: true, ..Self::new(message) }
    }
    /// Adds a hint, unless there is one already.
    pub(crate) fn advise(self, hint: impl Into<String>) -> Self {
        Self { hint: self.hint.or_else(|| Some(hint.into())), ..self }
    }
    /// A `-format` other than `pretty` and `json`.
    pub(crate) fn unknown_format(format: &str) -> Self {
        Self::new(format!("Unknown format: {format}"))
            .advise(crate::text::choices(format, &["pretty", "json"]))
    }
    /// A flag whose value is not a duration.
    pub(crate) fn duration(flag: &str, value: &str, error: &api::duration::DurationError) -> Self {
        Self::new(format!("invalid value {value:?} for flag -{flag}: {}", error.explain()))
    }
    /// Only an exit code.
    pub(crate) fn silent(code: i32) -> Self {
        Self { message: None, hint: None, help: false, code }
    }
    /// `what: error`, with the error's advice.
    pub(crate) fn request(what: impl Display) -> impl FnOnce(ClientError) -> Self {
        move |error| Self { hint: error.hint(), ..Self::new(format!("{what}: {error}")) }
    }
}

impl Context<'_, '_> {
    /// How to reach the agent, as flags and environment say.
    pub(crate) fn settings(&mut self) -> Result<Settings, Failure> {
        let Self { flags, env, io, .. } = self;
        Settings::read(&|name| flags.given(name), &|name| env.get(name), |warning| io.warn(warning))
            .map_err(|e| Failure::new(format!("Error connecting to Consul agent: {e}")))
    }

    /// Connects as flags and environment say. Only bad settings fail here; an agent that does not answer fails the first request.
    pub(crate) fn client(&mut self) -> Result<blocking::Client, Failure> {
        let wrap = |e: SetupError| Failure::new(format!("Error connecting to Consul agent: {e}"));
        let settings = self.settings()?;
        blocking::Client::new(settings).map_err(wrap)
    }

    /// Connects as [`Self::client`] does, but with the token `secret`.
    pub(crate) fn client_as(&self, secret: &str) -> Result<blocking::Client, SetupError> {
        let flag = |name: &str| match name {
            "token" => Some(secret),
            "token-file" => None,
            name => self.flags.given(name),
        };
        // The command's own client has printed the warnings.
        blocking::Client::new(Settings::read(&flag, &|name| self.env.get(name), drop)?)
    }

    /// Runs `work` with a connection for many requests, inside a runtime of its own.
    pub(crate) fn with_link<T>(
        &mut self,
        work: impl AsyncFnOnce(&mut Self, &Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let wrap = |e: SetupError| Failure::new(format!("Error connecting to Consul agent: {e}"));
        let settings = self.settings()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|e| Failure::new(format!("cannot start: {e}")))?;
        let outcome = runtime.block_on(async {
            let tasks = runtime::Tasks::new(runtime::Shutdown::new());
            let link = Client::new(settings, tasks.clone()).map_err(wrap)?;
            let outcome = work(self, &link).await;
            tasks.shutdown().trigger();
            outcome
        });
        runtime.shutdown_timeout(std::time::Duration::from_secs(1));
        outcome
    }

    /// Says so if ACLs may be the reason for missing results.
    pub(crate) fn warn_if_filtered(&mut self, client: &blocking::Client) {
        if let Some(hint) = client.acl_hint() {
            self.io.warn(hint);
        }
    }

    /// Warns of each of `flags` that was given, because the command ignores it.
    pub(crate) fn warn_of_ignored(&mut self, flags: &[&str], reason: &str) {
        for flag in flags {
            if self.flags.given(flag).is_some() {
                self.io.warn(format!("Warning: -{flag} is ignored {reason}."));
            }
        }
    }

    /// Refuses surplus arguments.
    pub(crate) fn at_most(&self, expected: usize) -> Outcome {
        match self.flags.args.len() {
            n if n > expected => {
                let usage = self.help.lines().next().unwrap_or_default();
                Err(Failure::new(format!("Too many arguments (expected {expected}, got {n})")).advise(usage))
            }
            _ => Ok(()),
        }
    }

    /// Whether `-format` is `json` rather than `pretty`.
    pub(crate) fn wants_json(&self) -> Result<bool, Failure> {
        match self.flags.text("format") {
            "" | "pretty" => Ok(false),
            "json" => Ok(true),
            other => Err(Failure::unknown_format(other)),
        }
    }

    /// The value of `-filter`, which may be `@file` or `-`.
    pub(crate) fn filter(&mut self) -> Result<String, Failure> {
        let text = self.flags.text("filter").to_owned();
        crate::text::text_argument(&text, self.io)
            .map_err(|e| Failure::new(format!("Could not process filter argument: {e}")))
    }
}
