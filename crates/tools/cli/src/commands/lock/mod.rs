//! `lock`: holds a lock or a semaphore slot while a child process runs.

pub(super) mod claim;
mod hold;
mod mutex;
mod semaphore;

use super::{Command, Common, Context, Failure, Outcome};
use crate::{
    child::{ChildProcess, Signals, Stdin},
    flags::{Flag, Kind},
};
use api_client::Client;
use claim::{Claim, Kv, LockError, check_agent};
use std::time::Duration;
use tokio::time::Instant;

pub(super) static COMMAND: Command = Command {
    path: "lock",
    synopsis: "Execute a command holding a lock",
    usage: "[options] prefix child...",
    about: "Acquires a lock (or one of -n semaphore slots) under the KV prefix, runs the\n\
            child command, and releases the lock. The child is terminated if the lock is\n\
            lost. Its environment contains CONSUL_LOCK_HELD=true.",
    flags: &[
        Flag::new("child-exit-code", Kind::Bool, "Exit with status 2 if the child fails."),
        Flag::new("n", Kind::Int, "Maximum concurrent holders; all must use the same value. Default: 1."),
        Flag::new("name", Kind::Text, "Name of the session."),
        Flag::new(
            "monitor-retry",
            Kind::Int,
            "Retries of a failed lock check before the lock counts as lost. Default: 3.",
        ),
        Flag::new(
            "timeout",
            Kind::Text,
            "Maximum time to wait for the lock, such as 10s. Default: no limit.",
        ),
        Flag::new("try", Kind::Text, "Deprecated: use -timeout."),
        Flag::new("pass-stdin", Kind::Bool, "Pass stdin to the child."),
        Flag::new(
            "shell",
            Kind::Bool,
            "Run the child in $SHELL, or /bin/sh if that is unset. Default: true.",
        ),
        Flag::new("verbose", Kind::Bool, "Print progress messages."),
    ],
    common: Common::Server,
    run,
};

/// The time that a child gets to exit before it is killed.
const GRACE: Duration = Duration::from_secs(5);

struct Options {
    prefix: String,
    name: String,
    limit: u32,
    retries: u32,
    timeout: Option<Duration>,
    shell: bool,
    stdin: bool,
    verbose: bool,
    exit_code: bool,
    child: Vec<String>,
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    let options = parse_options(session)?;
    session.with_link(async |session, client| serve(session, client, &options).await)
}

fn parse_options(session: &Context<'_, '_>) -> Result<Options, Failure> {
    let flags = &session.flags;
    let Some((prefix, child @ [_, ..])) = flags.args.split_first() else {
        return Err(Failure::new("Key prefix and child command must be specified")
            .advise("For example: lock jobs/backup ./backup.sh"));
    };
    let limit = match flags.number::<i64>("n").unwrap_or(1) {
        n if n <= 0 => return Err(Failure::new("Lock holder limit must be positive")),
        n => u32::try_from(n).unwrap_or(u32::MAX),
    };
    let mut timeout = None;
    for name in ["try", "timeout"] {
        if let Some(text) = flags.given(name) {
            let nanos = ::api::duration::parse_ns(text).map_err(|e| Failure::duration(name, text, &e))?;
            if nanos < 0 {
                return Err(Failure::new("Timeout must be positive"));
            }
            timeout = Some(::api::duration::from_ns(nanos)).filter(|t| !t.is_zero());
        }
    }
    let retries = match flags.number::<i64>("monitor-retry").unwrap_or(3) {
        n if n < 0 => return Err(Failure::new("Number for 'monitor-retry' must be >= 0")),
        n => u32::try_from(n).unwrap_or(u32::MAX),
    };
    let prefix = prefix.trim_start_matches('/').to_owned();
    let name = match flags.text("name") {
        "" => format!("Consul lock for '{}' at '{prefix}'", child.join(" ")),
        name => name.to_owned(),
    };
    Ok(Options {
        prefix,
        name,
        limit,
        retries,
        timeout,
        shell: flags.given("shell").is_none() || flags.bool("shell"),
        stdin: flags.bool("pass-stdin"),
        verbose: flags.bool("verbose"),
        exit_code: flags.bool("child-exit-code"),
        child: child.to_vec(),
    })
}

fn claim(options: &Options) -> Claim {
    if options.limit == 1 {
        Claim::mutex(&options.prefix)
    } else {
        Claim::semaphore(&options.prefix, options.limit)
    }
}

async fn serve(session: &mut Context<'_, '_>, client: &Client, options: &Options) -> Outcome {
    let mut signals = Signals::new().map_err(Failure::new)?;
    let claim = claim(options);
    let log_verbose = |session: &mut Context<'_, '_>, text: &str| {
        if options.verbose {
            session.io.say(text);
        }
    };
    log_verbose(
        session,
        &match options.limit {
            1 => format!("Setting up lock at path: {}", claim.key()),
            n => format!("Setting up semaphore (limit {n}) at prefix: {}", options.prefix),
        },
    );
    check_agent(client).await?;
    let kv = Kv::create(client, &options.name, options.limit > 1)
        .await
        .map_err(|e| Failure::new(format!("Lock setup failed: failed to create session: {e}")))?;
    log_verbose(session, "Attempting lock acquisition");
    let deadline = options.timeout.map(|t| Instant::now() + t);
    // Cancelling the acquisition is safe, because destroying the session undoes any partial work.
    let acquired = tokio::select! {
        acquired = claim.acquire(&kv, deadline) => acquired,
        error = kv.keep_alive() => Err(error),
        _ = signals.next() => Err(LockError::Stopped),
    };
    if let Err(e) = acquired {
        claim.abandon(&kv).await;
        kv.destroy().await;
        return Err(Failure::new(match e {
            LockError::Stopped => e.to_string(),
            other => format!("Lock acquisition failed: {other}"),
        }));
    }
    log_verbose(session, "Starting handler");
    let succeeded = hold::hold(session, &kv, &claim, options, &mut signals).await;
    if let Err(e) = claim.release(&kv).await {
        session.io.warn(format!("Lock release failed: {e}"));
    }
    kv.destroy().await;
    match claim.clean_up(&kv).await {
        Ok(true) => log_verbose(session, "Cleanup succeeded"),
        Ok(false) => log_verbose(session, "Cleanup aborted, lock in use"),
        Err(e) => session.io.warn(format!("Lock cleanup failed: {e}")),
    }
    if succeeded || !options.exit_code { Ok(()) } else { Err(Failure::silent(2)) }
}
