//! Tokens that this agent uses for its own work (`acl.tokens`), and for requests that have none.
//!
//! Those that come over the API last until the configuration is read again, or with `acl.enable_token_persistence` for good; then
//! they are in the data directory and win over the configuration.

use crate::data_dir::{DataDir, read_text};
use arc_swap::ArcSwap;
use config::RuntimeConfig;
use http_api::port::AgentTokenKind as Kind;
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use types::SecretToken;

const FILE: &str = "acl-tokens.json";
/// Each with its name in the file.
const KINDS: [(Kind, &str); 6] = [
    (Kind::Default, "default"),
    (Kind::Agent, "agent"),
    (Kind::AgentRecovery, "agent_recovery"),
    (Kind::Replication, "replication"),
    (Kind::ConfigFileServiceRegistration, "config_file_service_registration"),
    (Kind::Dns, "dns"),
];

type Slots = BTreeMap<Kind, SecretToken>;

/// The tokens in force.
pub(crate) struct Tokens {
    slots: ArcSwap<Slots>,
    /// Where those are kept that came over the API.
    file: Option<PathBuf>,
    disk: disk::Queue,
}

impl Tokens {
    /// Those of the configuration, and of the file.
    pub(crate) fn new(config: &RuntimeConfig, data: Option<&DataDir>) -> Self {
        let file = data.filter(|_| config.acl.enable_token_persistence).map(|data| data.path(FILE));
        let this = Self { slots: ArcSwap::default(), file, disk: disk::Queue::default() };
        this.reload(config);
        this
    }

    /// Takes those of a new configuration.
    pub(crate) fn reload(&self, config: &RuntimeConfig) {
        let t = &config.acl.tokens;
        let mut slots = Slots::from([
            (Kind::Default, t.default.clone()),
            (Kind::Agent, t.agent.clone()),
            (Kind::AgentRecovery, t.agent_recovery.clone()),
            (Kind::Replication, t.replication.clone()),
            (Kind::ConfigFileServiceRegistration, t.config_file_service_registration.clone()),
            (Kind::Dns, t.dns.clone()),
        ]);
        for (kind, name, token) in self.kept() {
            if slots.insert(kind, token).is_some_and(|configured| !configured.is_empty()) {
                tracing::warn!(
                    "{name:?} token present in both the configuration and persisted token store, using the persisted token"
                );
            }
        }
        self.slots.store(Arc::new(slots));
    }

    fn kept(&self) -> Vec<(Kind, &'static str, SecretToken)> {
        let Some(path) = &self.file else { return Vec::new() };
        read(path).unwrap_or_else(|error| {
            tracing::error!(path = %path.display(), %error, "failed to read persisted tokens");
            Vec::new()
        })
    }

    /// Replaces one.
    ///
    /// # Errors
    /// It cannot be saved; nothing was changed.
    pub(crate) async fn set(&self, kind: Kind, token: SecretToken) -> io::Result<()> {
        let turn = self.disk.turn().await?;
        if let Some(path) = self.file.clone() {
            let token = token.clone();
            turn.run(move |waiter| save(&path, kind, &token, waiter)).await?;
        }
        self.slots.rcu(|slots| {
            let mut slots = Slots::clone(slots);
            slots.insert(kind, token.clone());
            slots
        });
        Ok(())
    }

    /// Replaces the agent token that `auto_config` issued, unless another one is in force.
    pub(crate) fn replace_agent(&self, old: &SecretToken, new: &SecretToken) {
        self.slots.rcu(|slots| {
            let mut slots = Slots::clone(slots);
            if slots.get(&Kind::Agent) == Some(old) {
                slots.insert(Kind::Agent, new.clone());
            }
            slots
        });
    }

    /// The first of these that is set, else an empty one: the anonymous token.
    fn first(&self, kinds: &[Kind]) -> SecretToken {
        let slots = self.slots.load();
        kinds.iter().filter_map(|kind| slots.get(kind)).find(|t| !t.is_empty()).cloned().unwrap_or_default()
    }

    /// For requests that have none.
    pub(crate) fn default(&self) -> SecretToken {
        self.first(&[Kind::Default])
    }
    /// For this agent's own node, and to remove what is no longer there.
    pub(crate) fn agent(&self) -> SecretToken {
        self.first(&[Kind::Agent, Kind::Default])
    }
    /// For questions over DNS.
    pub(crate) fn dns(&self) -> SecretToken {
        self.first(&[Kind::Dns, Kind::Default])
    }
    /// For services and checks of the configuration that have none of their own; empty for the default one.
    pub(crate) fn files(&self) -> SecretToken {
        self.first(&[Kind::ConfigFileServiceRegistration])
    }
    /// For what this datacenter copies from the primary one.
    pub(crate) fn replication(&self) -> SecretToken {
        self.first(&[Kind::Replication])
    }
    /// By which an operator reaches this agent while no server answers.
    pub(crate) fn recovery(&self) -> SecretToken {
        self.first(&[Kind::AgentRecovery])
    }
}

/// The tokens in the file. A missing or damaged one has none.
fn read(path: &Path) -> io::Result<Vec<(Kind, &'static str, SecretToken)>> {
    let text = match read_text(path) {
        Ok(text) => text,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(e) if e.kind() == io::ErrorKind::InvalidData => String::new(),
        Err(e) => return Err(e),
    };
    // What is wrong with it is not shown: the file holds secrets.
    let Ok(mut found) = serde_json::from_str::<BTreeMap<String, String>>(&text) else {
        tracing::error!(path = %path.display(), "persisted tokens cannot be read: the file is no JSON object of texts");
        return Ok(Vec::new());
    };
    if let Some(old) = found.remove("agent_master") {
        found.entry("agent_recovery".to_owned()).or_insert(old);
    }
    let of = |(kind, name): (Kind, &'static str)| found.get(name).map(|t| (kind, name, SecretToken::new(t)));
    Ok(KINDS.into_iter().filter_map(of).collect())
}

/// Replaces one token in the file.
fn save(path: &Path, kind: Kind, token: &SecretToken, waiter: &disk::Waiter) -> io::Result<()> {
    let mut kept: BTreeMap<&str, String> =
        read(path)?.into_iter().map(|(_, name, token)| (name, token.expose().to_owned())).collect();
    if let Some((_, name)) = KINDS.iter().find(|(k, _)| *k == kind) {
        kept.insert(name, token.expose().to_owned());
    }
    disk::Transaction::new(0o600).set(path, Some(serde_json::to_vec(&kept)?)).commit(waiter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn kept_tokens_win_and_others_go_with_a_reload() {
        let dir = tempfile::tempdir().unwrap();
        let tokens =
            |file: Option<PathBuf>| Tokens { slots: ArcSwap::default(), file, disk: disk::Queue::default() };
        let (kept, gone) = (tokens(Some(dir.path().join(FILE))), tokens(None));
        let secret = |s: &str| SecretToken::new(s);
        for t in [&kept, &gone] {
            t.set(Kind::Default, secret("d")).await.unwrap();
            t.set(Kind::Agent, secret("a")).await.unwrap();
            assert_eq!((t.default(), t.agent(), t.dns()), (secret("d"), secret("a"), secret("d")));
        }
        std::fs::create_dir(dir.path().join(format!("{FILE}.tmp"))).unwrap();
        kept.set(Kind::Dns, secret("unsaved")).await.unwrap_err();
        assert_eq!(kept.dns(), secret("d"));
        let again = tokens(kept.file.clone());
        assert_eq!(again.kept().len(), 2);
        std::fs::write(dir.path().join(FILE), "\u{feff}{\"agent_master\": \"r\"}").unwrap();
        assert_eq!(again.kept(), [(Kind::AgentRecovery, "agent_recovery", secret("r"))]);
        std::fs::write(dir.path().join(FILE), "[").unwrap();
        assert_eq!(again.kept(), []);
    }
}
