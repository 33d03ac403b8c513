//! `snapshot agent`: its flags, its process and its leader election. The `backup` crate makes the backups.

use crate::{
    child::Signals,
    commands::{
        Command, Common, Context, Failure, Outcome,
        lock::claim::{Claim, Kv},
    },
    flags::{Flag, Kind},
};
use api_client::Client;
use backup::{Backups, Config, Lookup, Registration, config::KEYS};
use runtime::{Shutdown, SystemClock, Tasks};
use std::{future::pending, sync::Arc, time::Duration};
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};

/// The delay before contending for the lock again, so that another instance can take over.
const PAUSE: Duration = Duration::from_secs(5);
/// The timeout for releasing the lock. After a timeout, the lock is freed when the session expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of consecutive failed lock reads that the leader tolerates.
const WATCH_RETRIES: u32 = 10;

pub(crate) static COMMAND: Command = Command {
    path: "snapshot agent",
    synopsis: "Back up the cluster state on a schedule",
    usage: "[options]",
    about: "Saves snapshots to a directory, S3, Azure Blob Storage or Google Cloud Storage.\n\
            Each backup is read back and verified before old ones are deleted. Instances\n\
            elect a leader, which makes the backups. With -interval=0, makes one backup\n\
            and exits. Accepts the configuration of Consul Enterprise's snapshot agent.\n\n    \
            praetor snapshot agent -interval=30m -retain=48 -local-path=/var/backups/praetor",
    flags: &flags(),
    common: Common::Server,
    run,
};

const OTHER_FLAGS: [Flag; 3] = [
    Flag::new("config-file", Kind::List, "HCL or JSON file with a snapshot_agent block. May be repeated."),
    Flag::new(
        "config-dir",
        Kind::List,
        "Directory of .hcl and .json files, read before -config-file. May be repeated.",
    ),
    Flag::new("login-meta", Kind::Map, "Metadata for the token of the login. May be repeated."),
];

const fn flags() -> [Flag; KEYS.len() + OTHER_FLAGS.len()] {
    let mut flags = [OTHER_FLAGS[0]; KEYS.len() + OTHER_FLAGS.len()];
    let mut i = 0;
    while i < flags.len() {
        flags[i] = match i.checked_sub(OTHER_FLAGS.len()) {
            Some(k) => {
                Flag::new(KEYS[k].flag, if KEYS[k].boolean { Kind::Bool } else { Kind::Text }, KEYS[k].help)
            }
            None => OTHER_FLAGS[i],
        };
        i += 1;
    }
    flags
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let flags = &session.flags;
    // Require at least one flag: the defaults would write snapshots, which contain secrets, to the working directory.
    if COMMAND.all_flags().iter().all(|flag| flags.list(flag.name).is_empty()) {
        return Err(Failure::new(
            "Give -config-file, -config-dir or a destination such as -local-path. See -help for all options.",
        ));
    }
    let env = |name: &str| session.env.get(name);
    let config = backup::config::read_files(flags.list("config-dir"), flags.list("config-file"))
        .and_then(|files| Config::new(&files, &|name| flags.given(name), &flags.map("login-meta"), &env))
        .map_err(|e| Failure::new(format!("Error in the configuration: {e}")))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|e| Failure::new(format!("cannot start: {e}")))?;
    let backups = Backups::new(&config, &SystemClock).map_err(|e| Failure::new(e.to_string()))?;
    let logs = telemetry::logs::init(&config.log, Arc::new(SystemClock));
    let logs = logs.map_err(|e| Failure::new(format!("cannot write logs: {e}")))?;
    config.warnings.iter().for_each(|warning| tracing::warn!(target: "backup", "{warning}"));
    let outcome = runtime.block_on(async {
        let (tasks, signals) = (Tasks::new(Shutdown::new()), Signals::new()?);
        platform::service::report_started();
        let mut agent = Agent { config: &config, backups: &backups, env: &env, tasks, signals };
        if config.interval.is_zero() { agent.once().await } else { agent.serve().await }
    });
    runtime.shutdown_timeout(Duration::from_secs(1));
    logs.flush();
    outcome.map_err(Failure::new)
}

struct Agent<'a> {
    config: &'a Config,
    backups: &'a Backups<'a>,
    env: Lookup<'a>,
    tasks: Tasks,
    signals: Signals,
}

impl Agent<'_> {
    async fn once(&mut self) -> Result<(), String> {
        let client = backup::connect(self.config, self.env, &self.tasks).await.map_err(|e| e.to_string())?;
        let outcome = tokio::select! {
            outcome = self.backups.once(&client) => outcome.map_err(|e| e.to_string()),
            _ = self.signals.next() => Err("interrupted".to_owned()),
        };
        self.backups.step_down().await;
        backup::disconnect(self.config, client).await;
        outcome.map_err(|e| format!("Error saving snapshot: {e}"))
    }

    async fn serve(&mut self) -> Result<(), String> {
        let listen = |addr| {
            let listener = runtime::wildcard::tcp(addr).and_then(TcpListener::from_std);
            listener.map_err(|e| format!("cannot serve metrics on {addr}: {e}"))
        };
        let (listener, backups) = (self.config.metrics_addr.map(listen).transpose()?, self.backups);
        let metrics = async {
            match listener {
                Some(listener) => backup::serve_metrics(backups, listener).await,
                None => pending().await,
            }
        };
        backup::check_settings(self.config, self.env, &self.tasks).map_err(|e| e.to_string())?;
        tracing::info!(target: "backup", "Snapshot agent running");
        let mut registration = Registration::new(backups);
        tokio::select! {
            never = metrics => match never {},
            () = async { while self.term(&mut registration).await {} } => Ok(()),
        }
    }

    /// Runs one election term with its own login and session. Returns false after a signal.
    async fn term(&mut self, registration: &mut Registration<'_>) -> bool {
        let Self { config, backups, env, tasks, signals } = self;
        let connected = async {
            loop {
                match backup::connect(config, *env, tasks).await {
                    Ok(client) => return client,
                    Err(error) => {
                        tracing::error!(target: "backup", error = error.to_string(), "cannot connect to the agent");
                    }
                }
                sleep(PAUSE).await;
            }
        };
        let Some(client) = unless_stopped(signals, connected).await else { return false };
        let running = registration.keep_during(&client, contend(config, backups, &client, signals)).await;
        if !running {
            registration.remove(&client).await;
            tracing::info!(target: "backup", "Snapshot agent stopped");
        }
        backup::disconnect(config, client).await;
        running
    }
}

async fn unless_stopped<T>(signals: &mut Signals, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        done = work => Some(done),
        _ = signals.next() => None,
    }
}

/// Runs one election round: acquires the lock, acts as leader, releases the lock and pauses. Returns false after a stop signal.
async fn contend(config: &Config, backups: &Backups<'_>, client: &Client, signals: &mut Signals) -> bool {
    match unless_stopped(signals, Kv::create(client, &config.service, false)).await {
        None => return false,
        Some(Err(error)) if client.scope().iter().any(|(name, _)| *name == "dc") => {
            tracing::error!(target: "backup", error, "cannot create a session; a remote datacenter needs -interval=0");
        }
        Some(Err(error)) => tracing::error!(target: "backup", error, "cannot create a session"),
        Some(Ok(kv)) => {
            let lock = Claim::Mutex { key: config.lock_key.clone() };
            let reason = tokio::select! {
                reason = lead(config, backups, client, &kv, &lock) => Some(reason),
                error = kv.keep_alive() => Some(error.to_string()),
                _ = signals.next() => None,
            };
            if let Some(reason) = &reason {
                tracing::warn!(target: "backup", reason, "Not the leader");
            }
            // Release the lock explicitly, because ending the session would impose a lock delay on the successor.
            let release = async {
                lock.abandon(&kv).await;
                kv.destroy().await;
            };
            if tokio::join!(backups.step_down(), timeout(RELEASE_TIMEOUT, release)).1.is_err() {
                tracing::warn!(target: "backup", "cannot release the lock; its session will expire");
            }
            if reason.is_none() {
                return false;
            }
        }
    }
    unless_stopped(signals, sleep(PAUSE)).await.is_some()
}

/// Waits for the lock and takes backups while holding it. Returns why leadership was not obtained or was lost.
async fn lead(config: &Config, backups: &Backups<'_>, client: &Client, kv: &Kv<'_>, lock: &Claim) -> String {
    tracing::info!(target: "backup", "Waiting to obtain leadership...");
    // Switch to standby if the lock is not acquired within `PAUSE`. A wait that long means that another instance holds the lock.
    let standby = async {
        sleep(PAUSE).await;
        backups.stand_by();
        pending().await
    };
    let acquired = tokio::select! {
        acquired = lock.acquire(kv, None) => acquired,
        never = standby => never,
    };
    if let Err(error) = acquired {
        return format!("cannot acquire {}: {error}", config.lock_key);
    }
    tracing::info!(target: "backup", "Obtained leadership");
    tokio::select! {
        () = backups.lead(client, async || kv.holds(&config.lock_key).await) => "too many backups failed".to_owned(),
        () = lock.watch(kv, WATCH_RETRIES) => "the lock was lost".to_owned(),
    }
}
