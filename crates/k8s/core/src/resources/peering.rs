//! `PeeringAcceptor` and `PeeringDialer`: their specs, and the next step for each.

use super::{
    Kind, PEERING_ACCEPTOR, Resource, Target,
    status::{Outcome, Reason},
    text,
};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use types::names::DEFAULT;

/// Raising this annotation renews an acceptor's token, or makes a dialer submit its token again.
const VERSION_ANNOTATION: &str = "consul.hashicorp.com/peering-version";
/// The key in a peering's metadata that names its resource.
const OWNER: &str = "k8s-owner";
/// The key in a dialer's metadata with the digest of the last token that was submitted.
const TOKEN_DIGEST: &str = "k8s-token-digest";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Spec {
    peer: Peer,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Peer {
    secret: SecretRef,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SecretRef {
    name: String,
    key: String,
    backend: String,
}

/// Translates an object to `{"secret": {"name", "key", "backend"}, "version"}`.
pub(super) fn translate(object: &Value) -> (Target, Result<Value, String>) {
    let content = || {
        let SecretRef { name, key, backend } =
            Spec::deserialize(&object["spec"]).map_err(|e| format!("spec: {e}"))?.peer.secret;
        if backend != "kubernetes" {
            return Err("spec.peer.secret.backend: must be kubernetes".to_owned());
        }
        if name.is_empty() || key.is_empty() {
            return Err("spec.peer.secret: name and key must not be empty".to_owned());
        }
        let version: u32 = match object["metadata"]["annotations"][VERSION_ANNOTATION].as_str() {
            None => 0,
            Some(given) => given.trim().parse().map_err(|e| format!("{VERSION_ANNOTATION}: {e}"))?,
        };
        Ok(json!({ "secret": { "name": name, "key": key, "backend": backend }, "version": version }))
    };
    (Target { namespace: DEFAULT.to_owned(), name: text(&object["metadata"]["name"]).to_owned() }, content())
}

/// What a resource is compared with.
#[derive(Clone, Copy)]
pub struct Observed<'a> {
    /// Identifies this release.
    pub release: &'a str,
    /// The peering of the resource's name, as the HTTP API returns it.
    pub peering: Option<&'a Value>,
    /// The Secret that the spec names.
    pub secret: Option<&'a TokenSecret>,
}

/// The parts of a Secret that matter.
pub struct TokenSecret {
    /// The value at the spec's key; empty if there is none.
    pub token: String,
    /// Whether this resource is its owner.
    pub owned: bool,
}

/// The next step for a resource.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Only report this.
    Report(Outcome),
    /// Remove the finalizer, after deleting the peering if `delete` is set.
    Finalize {
        /// Whether the peering belongs to the resource.
        delete: bool,
    },
    /// Generate a token and store it in the Secret.
    Generate,
    /// Submit the Secret's token.
    Establish,
}

/// The value that marks a peering as this resource's. It outlives the resource's UID, so a restored resource keeps its peering.
fn owner(release: &str, kind: &Kind, namespace: &str) -> String {
    format!("{release}/{}/{namespace}", kind.plural)
}

/// Identifies a token without revealing it.
fn digest(token: &str) -> String {
    format!("{:.16x}", Sha256::digest(token.trim()))
}

impl Resource {
    /// The `Meta` of the peering. `token` is a dialer's.
    pub fn peering_meta(&self, release: &str, token: Option<&str>) -> Value {
        let mut meta =
            json!({ "external-source": "kubernetes", OWNER: owner(release, self.kind, &self.namespace) });
        if let Some(token) = token {
            meta[TOKEN_DIGEST] = json!(digest(token));
        }
        meta
    }

    /// The status fields that record a generated or submitted token.
    pub fn peering_status(&self, token: &str) -> Value {
        let content = self.content.as_ref().unwrap_or(&Value::Null);
        json!({ "secret": content["secret"], "latestPeeringVersion": content["version"], "tokenDigest": digest(token) })
    }

    /// Decides the next step of a `PeeringAcceptor` or `PeeringDialer`.
    pub fn peering_step(&self, observed: Observed<'_>) -> Step {
        let failed = |reason, message: String| Step::Report(Outcome::Failed(reason, message));
        let peering = observed.peering.unwrap_or(&Value::Null);
        let (state, holder) = (text(&peering["State"]), text(&peering["Meta"][OWNER]));
        let is_own = holder == owner(observed.release, self.kind, &self.namespace);
        if self.deleting {
            return Step::Finalize { delete: is_own };
        }
        let content = match &self.content {
            Ok(content) => content,
            Err(why) => return failed(Reason::Invalid, why.clone()),
        };
        let name = &self.name;
        if state == "DELETING" {
            return failed(Reason::Consul, format!("peering {name} is still being deleted"));
        }
        if !(peering.is_null() || is_own) {
            if !holder.is_empty() {
                return failed(Reason::Duplicate, format!("peering {name} belongs to {holder}"));
            }
            if !self.migrate {
                let remedy = "set the annotation consul.hashicorp.com/migrate-entry and use a new token";
                return failed(
                    Reason::ExternallyManaged,
                    format!("peering {name} already exists; to adopt it, {remedy}"),
                );
            }
        }
        let (secret_name, key) = (text(&content["secret"]["name"]), text(&content["secret"]["key"]));
        let token = observed.secret.map_or("", |secret| secret.token.trim());
        let raised = content["version"].as_u64() > self.status["latestPeeringVersion"].as_u64().or(Some(0));
        let recorded = self.status["tokenDigest"] == digest(token);
        if self.kind == PEERING_ACCEPTOR {
            if observed.secret.is_some_and(|secret| !secret.owned) {
                return failed(
                    Reason::Invalid,
                    format!("Secret {secret_name} exists and belongs to something else"),
                );
            }
            if !is_own || !recorded || raised {
                return Step::Generate;
            }
        } else {
            if token.is_empty() {
                return failed(
                    Reason::Invalid,
                    format!("Secret {secret_name} does not exist or has no key {key}"),
                );
            }
            // A token works once. This also covers a controller that stopped before it wrote the status.
            let in_use = state == "ACTIVE" && peering["Meta"][TOKEN_DIGEST] == digest(token);
            if !in_use && (!is_own || !recorded || raised) {
                return Step::Establish;
            }
        }
        let error = &peering["StreamStatus"]["LastError"];
        Step::Report(Outcome::Unchanged(match error.is_null() {
            true => String::new(),
            false => format!("{}. {}", text(&error["Message"]).trim_end_matches('.'), text(&error["Remedy"])),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{install::Install, resources::PEERING_DIALER};

    fn resource(kind: &'static Kind, version: &str) -> Resource {
        let secret = json!({ "name": "token", "key": "data", "backend": "kubernetes" });
        let metadata =
            json!({ "name": "west", "namespace": "a", "annotations": { VERSION_ANNOTATION: version } });
        let object = json!({ "metadata": metadata, "spec": { "peer": { "secret": secret } } });
        Resource::read(kind, &object, &Install::default())
    }

    fn step(resource: &Resource, peering: Option<&Value>, secret: Option<(&str, bool)>) -> Step {
        let secret = secret.map(|(token, owned)| TokenSecret { token: token.to_owned(), owned });
        resource.peering_step(Observed { release: "r", peering, secret: secret.as_ref() })
    }

    fn reason(step: Step) -> Option<Reason> {
        if let Step::Report(Outcome::Failed(reason, _)) = step { Some(reason) } else { None }
    }

    const SYNCED: Step = Step::Report(Outcome::Unchanged(String::new()));

    #[test]
    fn an_acceptor_generates_a_token_only_when_it_has_to() {
        let mut acceptor = resource(PEERING_ACCEPTOR, "1");
        assert_eq!(step(&acceptor, None, None), Step::Generate);
        let peering = json!({ "State": "PENDING", "Meta": acceptor.peering_meta("r", None) });
        acceptor.status = acceptor.peering_status("t1");
        assert_eq!(step(&acceptor, Some(&peering), Some(("t1", true))), SYNCED);
        assert_eq!(step(&acceptor, Some(&peering), None), Step::Generate, "the Secret was deleted");
        assert_eq!(step(&acceptor, None, Some(("t1", true))), Step::Generate, "the peering was deleted");
        assert_eq!(reason(step(&acceptor, None, Some(("password", false)))), Some(Reason::Invalid));
        let raised = Resource { status: acceptor.status, ..resource(PEERING_ACCEPTOR, "2") };
        assert_eq!(step(&raised, Some(&peering), Some(("t1", true))), Step::Generate);
        assert_eq!(reason(step(&resource(PEERING_ACCEPTOR, "two"), None, None)), Some(Reason::Invalid));
    }

    #[test]
    fn a_dialer_submits_each_token_until_it_is_accepted() {
        let mut dialer = resource(PEERING_DIALER, "0");
        assert_eq!(reason(step(&dialer, None, None)), Some(Reason::Invalid));
        let meta = dialer.peering_meta("r", Some("t1"));
        let peering = |state: &str| json!({ "State": state, "Meta": meta });
        assert_eq!(step(&dialer, Some(&peering("ESTABLISHING")), Some(("t1", false))), Step::Establish);
        assert_eq!(step(&dialer, Some(&peering("ACTIVE")), Some(("t1\r\n", false))), SYNCED);
        dialer.status = dialer.peering_status("t1");
        assert_eq!(step(&dialer, Some(&peering("FAILING")), Some(("t1", false))), SYNCED);
        assert_eq!(step(&dialer, Some(&peering("ACTIVE")), Some(("t2", false))), Step::Establish);
    }

    #[test]
    fn a_peering_of_somebody_else_is_neither_changed_nor_deleted() {
        let mut acceptor = resource(PEERING_ACCEPTOR, "0");
        let other = Resource { namespace: "b".to_owned(), ..acceptor.clone() };
        let (manual, others) =
            (json!({ "State": "ACTIVE" }), json!({ "Meta": other.peering_meta("r", None) }));
        assert_eq!(reason(step(&acceptor, Some(&manual), None)), Some(Reason::ExternallyManaged));
        acceptor.migrate = true;
        assert_eq!(step(&acceptor, Some(&manual), None), Step::Generate);
        assert_eq!(reason(step(&acceptor, Some(&others), None)), Some(Reason::Duplicate));
        acceptor.deleting = true;
        assert_eq!(step(&acceptor, Some(&others), None), Step::Finalize { delete: false });
        let own = json!({ "Meta": acceptor.peering_meta("r", None) });
        assert_eq!(step(&acceptor, Some(&own), None), Step::Finalize { delete: true });
    }
}
