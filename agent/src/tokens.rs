//! The agent's own tokens (`acl.tokens`), including the default for requests without one.
//!
//! Tokens set through the API last until the next reload. With `acl.enable_token_persistence`, they are saved in the data directory
//! and override the configuration.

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
/// Each token kind and its key in the persisted file.
const KINDS: [(Kind, &str); 6] = [
    (Kind::Default, "default"),
    (Kind::Agent, "agent"),
    (Kind::AgentRecovery, "agent_recovery"),
    (Kind::Replication, "replication"),
    (Kind::ConfigFileServiceRegistration, "config_file_service_registration"),
    (Kind::Dns, "dns"),
];

type Slots = BTreeMap<Kind, SecretToken>;

pub(crate) struct Tokens {
    slots: ArcSwap<Slots>,
    /// The file that persists tokens set through the API.
    file: Option<PathBuf>,
    disk: disk::Queue,
}

impl Tokens {
    pub(crate) fn new(config: &RuntimeConfig, data: Option<&DataDir>) -> Self {
        let file = data.filter(|_| config.acl.enable_token_persistence).map(|data| data.path(FILE));
        let this = Self { slots: ArcSwap::default(), file, disk: disk::Queue::default() };
        this.reload(config);
        this
    }

    /// Loads the tokens of a new configuration. Persisted tokens take precedence.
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
        for (kind, name, token) in self.persisted() {
            if slots.insert(kind, token).is_some_and(|configured| !configured.is_empty()) {
                tracing::warn!(
                    "{name:?} token present in both the configuration and persisted token store, using the persisted token"
                );
            }
        }
        self.slots.store(Arc::new(slots));
    }

    fn persisted(&self) -> Vec<(Kind, &'static str, SecretToken)> {
        let Some(path) = &self.file else { return Vec::new() };
        read(path).unwrap_or_else(|error| {
            tracing::error!(path = %path.display(), %error, "failed to read persisted tokens");
            Vec::new()
        })
    }

    /// Replaces a token.
    ///
    /// # Errors
    /// The token cannot be persisted. Nothing was changed.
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

    /// Replaces the agent token `old`, which `auto_config` issued, with `new`. Does nothing if a different agent token has been set since.
    pub(crate) fn replace_agent(&self, old: &SecretToken, new: &SecretToken) {
        self.slots.rcu(|slots| {
            let mut slots = Slots::clone(slots);
            if slots.get(&Kind::Agent) == Some(old) {
                slots.insert(Kind::Agent, new.clone());
            }
            slots
        });
    }

    /// Returns the first of `kinds` that is set, or the empty (anonymous) token.
    fn first(&self, kinds: &[Kind]) -> SecretToken {
        let slots = self.slots.load();
        kinds.iter().filter_map(|kind| slots.get(kind)).find(|t| !t.is_empty()).cloned().unwrap_or_default()
    }

    /// The token for requests that carry none.
    pub(crate) fn default(&self) -> SecretToken {
        self.first(&[Kind::Default])
    }
    /// The token for updating this agent's node and deregistering removed entries.
    pub(crate) fn agent(&self) -> SecretToken {
        self.first(&[Kind::Agent, Kind::Default])
    }
    pub(crate) fn dns(&self) -> SecretToken {
        self.first(&[Kind::Dns, Kind::Default])
    }
    /// The token for configured services and checks that specify none. If empty, the default token applies.
    pub(crate) fn files(&self) -> SecretToken {
        self.first(&[Kind::ConfigFileServiceRegistration])
    }
    pub(crate) fn replication(&self) -> SecretToken {
        self.first(&[Kind::Replication])
    }
    /// The token that gives an operator access to this agent while the servers are unreachable.
    pub(crate) fn recovery(&self) -> SecretToken {
        self.first(&[Kind::AgentRecovery])
    }
}

/// Reads the persisted tokens. A missing or corrupt file yields none.
fn read(path: &Path) -> io::Result<Vec<(Kind, &'static str, SecretToken)>> {
    let text = match read_text(path) {
        Ok(text) => text,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(e) if e.kind() == io::ErrorKind::InvalidData => String::new(),
        Err(e) => return Err(e),
    };
    // The parse error is not logged, because it could quote secrets.
    let Ok(mut found) = serde_json::from_str::<BTreeMap<String, String>>(&text) else {
        tracing::error!(path = %path.display(), "persisted tokens cannot be read: the file is not a JSON object of strings");
        return Ok(Vec::new());
    };
    if let Some(old) = found.remove("agent_master") {
        found.entry("agent_recovery".to_owned()).or_insert(old);
    }
    let lookup =
        |(kind, name): (Kind, &'static str)| found.get(name).map(|t| (kind, name, SecretToken::new(t)));
    Ok(KINDS.into_iter().filter_map(lookup).collect())
}

/// Replaces the token of the given kind in the file of persisted agent tokens.
fn save(path: &Path, kind: Kind, token: &SecretToken, waiter: &disk::Waiter) -> io::Result<()> {
    let mut persisted: BTreeMap<&str, String> =
        read(path)?.into_iter().map(|(_, name, token)| (name, token.expose().to_owned())).collect();
    if let Some((_, name)) = KINDS.iter().find(|(k, _)| *k == kind) {
        persisted.insert(name, token.expose().to_owned());
    }
    disk::Transaction::new(0o600).set(path, Some(serde_json::to_vec(&persisted)?)).commit(waiter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_persisted_tokens_survive_a_reload() {
        let dir = tempfile::tempdir().unwrap();
        let tokens =
            |file: Option<PathBuf>| Tokens { slots: ArcSwap::default(), file, disk: disk::Queue::default() };
        let (persisted, gone) = (tokens(Some(dir.path().join(FILE))), tokens(None));
        let secret = |s: &str| SecretToken::new(s);
        for t in [&persisted, &gone] {
            t.set(Kind::Default, secret("d")).await.unwrap();
            t.set(Kind::Agent, secret("a")).await.unwrap();
            assert_eq!((t.default(), t.agent(), t.dns()), (secret("d"), secret("a"), secret("d")));
        }
        std::fs::create_dir(dir.path().join(format!("{FILE}.tmp"))).unwrap();
        persisted.set(Kind::Dns, secret("unsaved")).await.unwrap_err();
        assert_eq!(persisted.dns(), secret("d"));
        let again = tokens(persisted.file.clone());
        assert_eq!(again.persisted().len(), 2);
        std::fs::write(dir.path().join(FILE), "\u{feff}{\"agent_master\": \"r\"}").unwrap();
        assert_eq!(again.persisted(), [(Kind::AgentRecovery, "agent_recovery", secret("r"))]);
        std::fs::write(dir.path().join(FILE), "[").unwrap();
        assert_eq!(again.persisted(), []);
    }
}
