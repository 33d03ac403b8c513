//! How a client agent obtains its settings before it starts.

use super::saved::{Received, Saved, parse};
use crate::{
    convert,
    data_dir::{DataDir, read_text},
    enroll::{RETRY, signing_request, unix_s},
    world::World,
};
use arc_swap::ArcSwapOption;
use config::{Built, RuntimeConfig, flags::AgentFlags, settings::AutoConfigSettings};
use gossip_driver::Keyring;
use rand::RngExt as _;
use rpc::{Pool, message::AutoConfigRequest};
use runtime::{Shutdown, Tasks};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tls::Tls;
use tokio::time::{sleep, timeout};
use types::{RequestError, SecretToken, Str};

/// The file in the data directory that stores the received settings and certificate.
const FILE: &str = "auto-config.json";
/// Marker file which records that the agent has used `auto_config`. It remains even if [`FILE`] is deleted.
const USED_FILE: &str = "auto-config.used";
/// Timeout of an `auto_config` request. It is long because the server may have to fetch keys from the identity provider.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Loads the local configuration, layered over the settings received through `auto_config`.
#[derive(Clone)]
pub(crate) struct Loader {
    flags: AgentFlags,
    received: Arc<ArcSwapOption<Received>>,
}

impl Loader {
    pub(crate) fn new(flags: AgentFlags) -> Self {
        Self { flags, received: Arc::default() }
    }

    pub(crate) fn load(&self) -> Result<Built, String> {
        self.load_over(self.received.load().as_deref())
    }

    fn load_over(&self, received: Option<&Received>) -> Result<Built, String> {
        let settings = received.map(Received::settings).unwrap_or_default();
        config::load::load_over(&settings, &self.flags).map_err(|e| e.to_string())
    }

    /// Sets the received settings that later loads build on.
    pub(super) fn set(&self, received: &Received) {
        self.received.store(Some(Arc::new(received.clone())));
    }
}

/// The `auto_config` state of a client agent that has received its settings.
pub(crate) struct Client {
    pub(super) saved: Saved,
    pub(super) file: PathBuf,
    pub(super) loader: Loader,
    disk: disk::Queue,
    /// Whether `saved` has changes that are not yet on disk. An unchanged file is never rewritten, which preserves one that Consul wrote.
    pub(super) is_new: bool,
    /// Whether the last [`Self::save`] failed.
    pub(super) is_unsaved: bool,
}

impl Client {
    pub(crate) fn install(&self, tls: &Tls) -> Result<(), tls::LoadError> {
        tls.learn(self.saved.learned())
    }

    /// Persists changed settings and certificates, and creates [`USED_FILE`]. Logs when saving starts to fail and when it recovers.
    pub(super) async fn save(&mut self) -> io::Result<()> {
        let mut files =
            disk::Transaction::new(0o600).set(self.file.with_file_name(USED_FILE), Some(Vec::new()));
        if self.is_new {
            files = files.set(&self.file, Some(serde_json::to_vec_pretty(&self.saved)?));
        }
        let saved = self.disk.run(|_| files.commit(&disk::Waiter::default())).await;
        self.is_new &= saved.is_err();
        let path = self.file.display();
        match (&saved, std::mem::replace(&mut self.is_unsaved, saved.is_err())) {
            (Err(error), false) => {
                tracing::error!(%path, %error, "auto_config: cannot save the settings and certificate");
            }
            (Ok(()), true) => {
                tracing::info!(%path, "auto_config: saved the settings and certificate after earlier failures");
            }
            _ => {}
        }
        saved
    }
}

/// Returns the complete configuration. It uses the `auto_config` settings saved in the data directory, or else retries the servers until
/// one sends them. `None` means that the agent starts with its `local` configuration alone.
pub(crate) async fn prepare(
    local: &RuntimeConfig,
    loader: &Loader,
    world: &World,
) -> Result<Option<(Client, Built)>, String> {
    let dir = local.data_dir.as_deref().ok_or("auto_config requires data_dir")?;
    let data = DataDir::open(dir).map_err(|e| e.to_string())?;
    let file = data.path(FILE);
    let load_tls = || Tls::load(convert::tls(local), world.clock.clone()).map_err(|e| e.to_string());
    let source = Some(local.net.bind).filter(|ip| !ip.is_unspecified());
    let tasks = Tasks::new(Shutdown::new());
    let apply = |saved: Saved| -> Result<(Client, Built), String> {
        saved.check(&local.node, unix_s(&*world.clock))?;
        load_tls()?.learn(saved.learned()).map_err(|e| e.to_string())?;
        let built = loader.load_over(Some(&saved.config))?;
        config::startup::check(&built.config).map_err(|problem| problem.message)?;
        loader.set(&saved.config);
        let (file, loader) = (file.clone(), loader.clone());
        Ok((
            Client { saved, file, loader, disk: disk::Queue::default(), is_new: false, is_unsaved: false },
            built,
        ))
    };
    // Fail early if the local TLS files are invalid.
    load_tls()?;
    let optional = ran_without(local, &data);
    let (mut client, built) = match Saved::read(&file).and_then(|saved| saved.map(apply).transpose()) {
        Ok(Some(restored)) => {
            tracing::info!(path = %file.display(), "auto_config: using the persisted settings");
            restored
        }
        unusable => {
            if let Err(error) = unusable {
                tracing::warn!(path = %file.display(), %error, "auto_config: cannot use the persisted settings, requesting new ones");
            }
            let (mut rng, mut backoff) = (world.seed.fork("auto_config"), RETRY);
            let (client, built) = loop {
                // Reload the TLS files on each attempt, so that a corrected CA file takes effect.
                let pool = Pool::new(world.net.clone(), Arc::new(load_tls()?), source, tasks.clone());
                match request(local, &pool, world).await.and_then(apply) {
                    Ok(received) => break received,
                    Err(error) if optional => {
                        tracing::error!(%error, "auto_config failed: starting with the local configuration alone, as this agent did before");
                        return Ok(None);
                    }
                    Err(error) => tracing::error!(%error, "auto_config failed, retrying"),
                }
                sleep(backoff.advance().mul_f64(rng.random_range(0.5..1.0))).await;
            };
            discard_stale_keyring(&data.path("serf/local.keyring"), &built.config, &client.saved.config)?;
            tracing::info!("auto_config: received the settings and a certificate");
            (Client { is_new: true, ..client }, built)
        }
    };
    match client.save().await {
        Err(e) if !disk::is_unwritable(&e) => Err(format!("cannot write {}: {e}", file.display())),
        _ => Ok(Some((client, built))),
    }
}

/// Whether this agent has run before without settings from `auto_config`. Earlier releases ignored the `auto_config` block, so such an
/// agent must still start if it gets no settings.
fn ran_without(local: &RuntimeConfig, data: &DataDir) -> bool {
    let exists = |name| data.path(name).exists();
    let self_sufficient = !local.join.lan.is_empty() || local.tls.internal_rpc.cert_file.is_some();
    self_sufficient && exists("serf/local.snapshot") && !exists(FILE) && !exists(USED_FILE)
}

/// Deletes the gossip keyring file if its primary key differs from the key that the servers sent, because the file would take precedence.
fn discard_stale_keyring(path: &Path, config: &RuntimeConfig, received: &Received) -> Result<(), String> {
    let Some(key) = received.gossip_key().filter(|key| **key == config.gossip.encrypt) else { return Ok(()) };
    let ring = read_text(path).ok().and_then(|text| Keyring::from_json(&text).ok());
    if ring.is_some_and(|ring| ring.primary().to_base64() != key.expose()) {
        tracing::info!(path = %path.display(), "auto_config: replacing an outdated gossip keyring");
        std::fs::remove_file(path).map_err(|e| format!("cannot remove {}: {e}", path.display()))?;
    }
    Ok(())
}

fn intro_token(settings: &AutoConfigSettings) -> Result<SecretToken, String> {
    let path = &settings.intro_token_file;
    let text = match settings.intro_token.expose() {
        "" => read_text(Path::new(path.as_str()))
            .map_err(|e| format!("cannot read auto_config.intro_token_file {path}: {e}"))?,
        given => given.to_owned(),
    };
    match text.trim() {
        "" => Err("the intro token is empty".to_owned()),
        token => Ok(SecretToken::new(token)),
    }
}

/// Presents the intro token to each server in turn, until one accepts it.
pub(super) async fn request(config: &RuntimeConfig, pool: &Pool, world: &World) -> Result<Saved, String> {
    let (node, settings) = (&config.node, &config.auto_config);
    let (key, csr) = signing_request(node, &settings.dns_sans, &settings.ip_sans)?;
    let request = AutoConfigRequest {
        datacenter: node.datacenter.0.clone(),
        partition: Str::new(node.tenancy.partition()),
        node: node.name.0.clone(),
        intro_token: intro_token(settings)?,
        csr,
    };
    let host = auto_join::Host::new(world.clock.clone());
    let mut failures = Vec::new();
    for target in auto_join::Targets::new(&settings.server_addresses).resolve(&host).await {
        let resolved = gossip_driver::resolve_target(&target, config.net.ports.server).await;
        for server in resolved.map_err(|error| failures.push(error.to_string())).unwrap_or_default() {
            let failure = match timeout(REQUEST_TIMEOUT, pool.auto_config(server, request.clone())).await {
                Ok(Ok(answer)) => match parse(answer.settings.expose()) {
                    Ok(received) => return Ok(Saved::new(received, answer.enrolled, key)),
                    Err(error) => error,
                },
                Ok(Err(RequestError::Transport { text, .. })) => {
                    format!(
                        "{text} (a server of an earlier release, or without auto_config.authorization, closes the connection)"
                    )
                }
                Ok(Err(error)) => error.to_string(),
                Err(_elapsed) => "timed out".to_owned(),
            };
            failures.push(format!("{server}: {failure}"));
        }
    }
    Err(if failures.is_empty() { "no server addresses were found".to_owned() } else { failures.join("; ") })
}
