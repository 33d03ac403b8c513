//! Tracks the versions of the proxy's active resources, and computes the changes in each response. Does no I/O.

use proxy_plan::{Resource, Str, Update};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum length, in characters, of the message that says why a resource was rejected.
const REASON_MAX: usize = 300;

/// A resource as received from the agent, before decoding.
#[derive(Clone, Copy)]
pub(crate) struct Encoded<'a> {
    pub(crate) key: &'a str,
    pub(crate) version: &'a str,
    pub(crate) json: &'a [u8],
}

/// An active plan.
pub(crate) struct Accepted {
    pub(crate) version: Str,
    pub(crate) unix_ms: u64,
}

/// A resource that could not be decoded.
pub(crate) struct Rejected {
    version: Str,
    pub(crate) reason: String,
}

/// The result of decoding one response from the agent: the update to apply, and the keys of rejected resources.
#[derive(Default)]
pub(crate) struct Change {
    pub(crate) update: Update,
    pub(crate) rejected: Vec<Str>,
}

/// The resources received from the agent, by key.
#[derive(Default)]
pub(crate) struct Store {
    /// The keys of static resources, which the agent cannot replace.
    reserved: BTreeSet<String>,
    pub(crate) accepted: BTreeMap<Str, Accepted>,
    pub(crate) rejected: BTreeMap<Str, Rejected>,
}

impl Store {
    pub(crate) fn new(reserved: BTreeSet<String>) -> Self {
        Self { reserved, ..Self::default() }
    }

    /// Records changed and removed resources.
    /// A resource that cannot be decoded is removed, because its previous version may be more permissive.
    pub(crate) fn change(&mut self, changed: &[Encoded<'_>], removed: &[String], unix_ms: u64) -> Change {
        let mut out = Change::default();
        for key in removed {
            self.remove(key, &mut out.update);
        }
        for plan in changed {
            let known = self.accepted.get(plan.key).map(|known| &known.version);
            let known = known.or_else(|| self.rejected.get(plan.key).map(|known| &known.version));
            if known.is_some_and(|known| known == plan.version && !known.is_empty()) {
                continue;
            }
            let (key, version) = (Str::from(plan.key), Str::from(plan.version));
            match self.decode(plan) {
                Ok(resource) => {
                    out.update.changed.push(resource);
                    out.update.removed.retain(|removed| removed != plan.key);
                    self.rejected.remove(&key);
                    self.accepted.insert(key, Accepted { version, unix_ms });
                }
                Err(reason) => {
                    self.remove(&key, &mut out.update);
                    out.rejected.push(key.clone());
                    self.rejected.insert(key, Rejected { version, reason });
                }
            }
        }
        out
    }

    /// Returns the stored keys that are absent from the complete set `all`.
    pub(crate) fn missing_from(&self, all: &[Encoded<'_>]) -> Vec<String> {
        let present: BTreeSet<&str> = all.iter().map(|plan| plan.key).collect();
        let known = self.accepted.keys().chain(self.rejected.keys());
        known.filter(|key| !present.contains(key.as_str())).map(Str::to_string).collect()
    }

    pub(crate) fn listeners(&self) -> impl Iterator<Item = &str> {
        self.accepted.keys().filter_map(|key| key.strip_prefix("listener/"))
    }

    fn remove(&mut self, key: &str, update: &mut Update) {
        self.rejected.remove(key);
        if self.accepted.remove(key).is_some() {
            update.removed.push(key.to_owned());
        }
    }

    fn decode(&self, plan: &Encoded<'_>) -> Result<Resource, String> {
        if self.reserved.contains(plan.key) {
            return Err("the bootstrap has a resource of that name".to_owned());
        }
        match serde_json::from_slice::<Resource>(plan.json) {
            Ok(resource) if resource.key() == plan.key => Ok(resource),
            Ok(resource) => Err(format!("it holds {}", resource.key())),
            Err(error) => {
                // For secrets, report only the position, because the parser's message may quote a private key.
                let message = error.to_string();
                let reason = match plan.key.starts_with("secret/") || message.contains("PRIVATE KEY") {
                    true => format!("invalid at column {}", error.column()),
                    false => format!("{message:.REASON_MAX$}"),
                };
                Err(format!("it needs a newer proxy: {reason}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Encoded<'_> = Encoded { key: "listener/a", version: "1", json: br#"{"Listener":{"name":"a"}}"# };
    const B: Encoded<'_> = Encoded { key: "cluster/b", version: "1", json: br#"{"Cluster":{"name":"b"}}"# };

    fn summary(change: &Change) -> String {
        let changed: Vec<_> = change.update.changed.iter().map(Resource::key).collect();
        format!("+{} -{} !{}", changed.join(","), change.update.removed.join(","), change.rejected.join(","))
    }

    #[test]
    fn only_differences_are_applied() {
        let mut store = Store::default();
        assert_eq!(summary(&store.change(&[A, B], &[], 0)), "+listener/a,cluster/b - !");
        let all = [A];
        assert_eq!(summary(&store.change(&all, &store.missing_from(&all), 0)), "+ -cluster/b !");
        assert_eq!(summary(&store.change(&[Encoded { version: "2", ..A }], &[], 0)), "+listener/a - !");
    }

    #[test]
    fn a_plan_that_cannot_be_decoded_removes_its_predecessor() {
        let mut store = Store::default();
        store.change(&[A], &[], 0);
        let newer = Encoded { version: "2", json: br#"{"Listener":{"name":"a","later":1}}"#, ..A };
        assert_eq!(summary(&store.change(&[newer, B], &[], 0)), "+cluster/b -listener/a !listener/a");
        assert!(store.rejected["listener/a"].reason.contains("later"));
        assert_eq!(summary(&store.change(&[newer], &[], 0)), "+ - !");
        assert_eq!(summary(&store.change(&[A], &[], 0)), "+listener/a - !");
        assert!(store.rejected.is_empty());
    }

    #[test]
    fn a_static_resource_is_neither_replaced_nor_removed() {
        let mut store = Store::new([B.key.to_owned()].into());
        let disguised = Encoded { key: "cluster/c", ..B };
        assert_eq!(
            summary(&store.change(&[B, disguised], &[B.key.to_owned()], 0)),
            "+ - !cluster/b,cluster/c"
        );
    }

    #[test]
    fn a_rejection_does_not_quote_a_secret() {
        let mut store = Store::default();
        let json = br#"{"Secret":{"name":"s","value":{"Certificate":"s3cr3t"}}}"#;
        store.change(&[Encoded { key: "secret/s", version: "1", json }], &[], 0);
        assert!(!store.rejected["secret/s"].reason.contains("s3cr3t"));
    }
}
