//! Parses `PeeringAcceptor` and `PeeringDialer` specs, and decides how to reconcile each resource.

use super::{
    Content, Kind, PEERING_ACCEPTOR, Resource, Target,
    manifest::Manifest,
    status::{Outcome, Reason, RecordedSecret, Status},
};
use crate::consul::nullable;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use types::names::DEFAULT;

/// The only supported backend for storing peering tokens.
const BACKEND: &str = "kubernetes";
/// Incrementing this annotation makes an acceptor generate a new peering token, or a dialer re-establish the peering.
const VERSION_ANNOTATION: &str = "consul.hashicorp.com/peering-version";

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

/// The desired state of a valid peering resource.
#[derive(Clone, Debug)]
pub struct Request {
    /// The name of the Secret that holds the token.
    pub secret_name: String,
    /// The token's key in the Secret.
    pub key: String,
    version: u32,
}

/// A peering, as the HTTP API returns it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Peering {
    /// The peering state, such as `ACTIVE`.
    pub state: String,
    #[serde(deserialize_with = "nullable")]
    meta: Meta,
    #[serde(deserialize_with = "nullable")]
    stream_status: StreamStatus,
}

/// The metadata that the controller sets on a peering.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Meta {
    external_source: String,
    /// Identifies the owning resource.
    k8s_owner: String,
    /// The digest of the last token that a dialer submitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    k8s_token_digest: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StreamStatus {
    last_error: Option<StreamError>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct StreamError {
    message: String,
    #[serde(deserialize_with = "nullable")]
    remedy: String,
}

pub(super) fn translate(manifest: &Manifest<'_>) -> (Target, Result<Content, String>) {
    let annotations = manifest.metadata.annotations.as_ref();
    let content = || {
        let SecretRef { name, key, backend } =
            Spec::deserialize(manifest.spec).map_err(|e| format!("spec: {e}"))?.peer.secret;
        if backend != BACKEND {
            return Err("spec.peer.secret.backend: must be kubernetes".to_owned());
        }
        if name.is_empty() || key.is_empty() {
            return Err("spec.peer.secret: name and key must not be empty".to_owned());
        }
        let version: u32 = match annotations.and_then(|all| all.get(VERSION_ANNOTATION)) {
            None => 0,
            Some(given) => given.trim().parse().map_err(|e| format!("{VERSION_ANNOTATION}: {e}"))?,
        };
        Ok(Content::Peering(Request { secret_name: name, key, version }))
    };
    (Target { namespace: DEFAULT.to_owned(), name: manifest.metadata.name.clone() }, content())
}

/// The observed state for a peering resource.
#[derive(Clone, Copy)]
pub struct Observed<'a> {
    /// The identifier of this Helm release.
    pub release: &'a str,
    /// The peering with the same name as the resource.
    pub peering: Option<&'a Peering>,
    /// The peering token Secret named in the resource's spec, if it exists.
    pub secret: Option<&'a TokenSecret>,
}

/// The relevant fields of a token Secret.
pub struct TokenSecret {
    /// The peering token stored under the key named in the spec; empty if the key is missing.
    pub token: String,
    /// Whether the peering resource owns the Secret.
    pub owned: bool,
}

/// The next reconciliation step for a `PeeringAcceptor` or `PeeringDialer`.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Report this outcome in the resource's status, without changing the peering.
    Report(Outcome),
    /// Remove the finalizer, after deleting the peering if `delete` is set.
    Finalize {
        /// Whether to delete the peering, which is the case if the resource owns it.
        delete: bool,
    },
    /// Generate a token and store it in the Secret.
    Generate,
    /// Establish the peering with the token in the Secret.
    Establish,
}

/// Returns the ownership marker for a peering. It excludes the resource's UID, so that a restored resource keeps its peering.
fn owner(release: &str, kind: &Kind, namespace: &str) -> String {
    format!("{release}/{}/{namespace}", kind.plural)
}

/// Identifies a token without revealing it.
fn digest(token: &str) -> String {
    types::text::hex(&Sha256::digest(token.trim())[..8])
}

impl Resource {
    /// Builds the peering's `Meta`. `token` is set only for a dialer.
    pub fn peering_meta(&self, release: &str, token: Option<&str>) -> Meta {
        Meta {
            external_source: "kubernetes".to_owned(),
            k8s_owner: owner(release, self.kind, &self.namespace),
            k8s_token_digest: token.map(digest),
        }
    }

    /// The status fields that record a generated or submitted token.
    pub fn peering_status(&self, token: &str) -> Status {
        let Some(Request { secret_name, key, version }) = self.peering().cloned() else {
            return Status::default();
        };
        Status {
            secret: Some(RecordedSecret { name: secret_name, key, backend: BACKEND.to_owned() }),
            latest_peering_version: Some(version.into()),
            token_digest: Some(digest(token)),
            ..Status::default()
        }
    }

    /// Decides the next step of a `PeeringAcceptor` or `PeeringDialer`.
    pub fn peering_step(&self, observed: Observed<'_>) -> Step {
        let failed = |reason, message: String| Step::Report(Outcome::Failed(reason, message));
        let absent = Peering::default();
        let Peering { state, meta, stream_status } = observed.peering.unwrap_or(&absent);
        let holder = meta.k8s_owner.as_str();
        let is_own = holder == owner(observed.release, self.kind, &self.namespace);
        if self.deleting {
            return Step::Finalize { delete: is_own };
        }
        let Request { secret_name, key, version } = match &self.content {
            Ok(Content::Peering(request)) => request,
            Ok(_) => return failed(Reason::Invalid, format!("{self} is not a peering")),
            Err(why) => return failed(Reason::Invalid, why.clone()),
        };
        let name = &self.name;
        if state == "DELETING" {
            return failed(Reason::Consul, format!("peering {name} is still being deleted"));
        }
        if observed.peering.is_some() && !is_own {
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
        let token = observed.secret.map_or("", |secret| secret.token.trim());
        let raised = i64::from(*version) > self.status.latest_peering_version.unwrap_or_default();
        let recorded = self.status.token_digest == Some(digest(token));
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
            // Peering tokens are single-use, so do not resubmit the one that established the active peering. Look it up in the peering's
            // metadata, not in the resource's status, because the controller may have stopped before updating the status.
            let in_use = state == "ACTIVE" && meta.k8s_token_digest == Some(digest(token));
            if !in_use && (!is_own || !recorded || raised) {
                return Step::Establish;
            }
        }
        Step::Report(Outcome::Unchanged(match &stream_status.last_error {
            None => String::new(),
            Some(error) => format!("{}. {}", error.message.trim_end_matches('.'), error.remedy),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{install::Install, resources::PEERING_DIALER};
    use serde_json::{Value, json};

    fn resource(kind: &'static Kind, version: &str) -> Resource {
        let secret = json!({ "name": "token", "key": "data", "backend": "kubernetes" });
        let metadata =
            json!({ "name": "west", "namespace": "a", "annotations": { VERSION_ANNOTATION: version } });
        let object = json!({ "metadata": metadata, "spec": { "peer": { "secret": secret } } });
        Resource::read(kind, &object, &Install::default())
    }

    fn step(resource: &Resource, peering: Option<&Value>, secret: Option<(&str, bool)>) -> Step {
        let secret = secret.map(|(token, owned)| TokenSecret { token: token.to_owned(), owned });
        let peering = peering.map(|peering| Peering::deserialize(peering).unwrap());
        resource.peering_step(Observed { release: "r", peering: peering.as_ref(), secret: secret.as_ref() })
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
        let stored = json!({ "external-source": "kubernetes", "k8s-owner": "r/peeringdialers/a", "k8s-token-digest": digest("t1") });
        assert_eq!(json!(meta), stored);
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
