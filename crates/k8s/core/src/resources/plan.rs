//! Plans config entry writes and deletions, resolving conflicts between custom resources and checking entry ownership.

use super::{
    Content, Kind, Resource, Target,
    status::{Outcome, Reason},
    translate::{equivalent, settings},
};
use crate::{consul::nullable, crd::Crd};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use types::{
    entry::MESH_NAME,
    names::{DEFAULT, fold},
};

/// A config entry as stored on the servers.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub struct Stored {
    header: Header,
    /// The entry as raw JSON, because a newer server may return unknown kinds and fields.
    document: Value,
}

impl TryFrom<Value> for Stored {
    type Error = serde_json::Error;

    fn try_from(document: Value) -> Result<Self, Self::Error> {
        Ok(Self { header: Header::deserialize(&document)?, document })
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Header {
    kind: String,
    name: Option<String>,
    namespace: Option<String>,
    #[serde(default, deserialize_with = "nullable")]
    meta: Signature,
    #[serde(default)]
    modify_index: u64,
}

/// The metadata that names the writer of an entry.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Signature {
    #[serde(rename = "external-source")]
    source: Option<String>,
    #[serde(rename = "consul.hashicorp.com/source-datacenter")]
    datacenter: Option<String>,
    #[serde(rename = "consul.hashicorp.com/source-release")]
    release: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Signed<'a> {
    #[serde(flatten)]
    content: &'a Value,
    meta: Signature,
}

/// The identity that a controller records in the metadata of its entries.
#[derive(Clone, Debug)]
pub struct Owner {
    /// The datacenter of the release.
    pub datacenter: String,
    /// `<cluster UID>/<namespace>/<release>`, which distinguishes clusters in one datacenter.
    pub release: String,
}

impl Owner {
    /// Whether this release wrote the entry.
    fn wrote(&self, entry: &Stored) -> bool {
        self.owns(entry) && entry.header.meta.release.is_some()
    }

    /// Like `wrote`, but also true for entries that consul-k8s wrote in this datacenter. Those entries record no release.
    fn owns(&self, entry: &Stored) -> bool {
        let Signature { datacenter, release, .. } = &entry.header.meta;
        datacenter.as_ref() == Some(&self.datacenter)
            && release.as_ref().is_none_or(|name| *name == self.release)
    }

    fn sign(&self, content: &Value) -> Value {
        let meta = Signature {
            source: Some("kubernetes".to_owned()),
            datacenter: Some(self.datacenter.clone()),
            release: Some(self.release.clone()),
        };
        json!(Signed { content, meta })
    }
}

/// The resources that claim one target.
#[derive(Debug, Default)]
pub struct Claims<'a> {
    /// The resource that controls the config entry: the oldest claimant that is not being deleted.
    pub winner: Option<&'a Resource>,
    /// Newer resources that conflict with the winner.
    pub losers: Vec<&'a Resource>,
    /// Deleted resources that are waiting for the target's removal, oldest first.
    pub leaving: Vec<&'a Resource>,
    /// The resources that were deleted together with their CRD. Their finalizers are removed, but the Consul object is kept.
    pub released: Vec<&'a Resource>,
}

/// Sorts resources oldest first. Timestamps have one-second resolution, so a tie goes to the resource that was already accepted.
fn seniority(resource: &Resource) -> (&str, bool, &str, &str) {
    (&resource.created, !resource.held(), &resource.namespace, &resource.name)
}

impl<'a> Claims<'a> {
    /// Groups resources of one kind by target. Deleted resources are omitted while the state of `crd` is unknown.
    pub fn of(resources: impl IntoIterator<Item = &'a Resource>, crd: &Crd) -> BTreeMap<&'a Target, Self> {
        let mut resources: Vec<_> = resources.into_iter().filter(|r| !r.deleting || r.is_leaving()).collect();
        resources.sort_by_key(|resource| seniority(resource));
        let mut all = BTreeMap::<_, Self>::new();
        for resource in resources {
            let claims = all.entry(&resource.target).or_default();
            match claims.winner {
                _ if resource.deleting => match crd.outlived(&resource.created) {
                    Some(true) => claims.leaving.push(resource),
                    Some(false) => claims.released.push(resource),
                    None => {}
                },
                None => claims.winner = Some(resource),
                Some(_) => claims.losers.push(resource),
            }
        }
        all
    }

    /// Whether the Consul object must be deleted. True if its resource was deleted and no other resource for it has been accepted.
    pub fn abandoned(&self) -> bool {
        self.leaving.first().is_some_and(|first| {
            self.winner.is_none_or(|winner| {
                winner.content.is_err() && !winner.held() && seniority(first) < seniority(winner)
            })
        })
    }

    /// Returns the invalid and duplicate resources, which fail regardless of the state in Consul.
    pub fn refused(&self) -> Vec<(&'a Resource, Outcome)> {
        let Some(winner) = self.winner else { return Vec::new() };
        let invalid =
            winner.content.as_ref().err().map(|why| (winner, Outcome::Failed(Reason::Invalid, why.clone())));
        let duplicate =
            || Outcome::Failed(Reason::Duplicate, format!("{winner} is older and defines the same"));
        self.losers.iter().map(|loser| (*loser, duplicate())).chain(invalid).collect()
    }
}

/// The action for one entry. Writes and deletions carry the expected `ModifyIndex`, or 0 if no entry exists.
#[derive(Debug, PartialEq)]
pub enum Action {
    /// Leave the entry alone.
    Nothing,
    /// Leave the entry unchanged, and report this outcome on the winning resource.
    Report(Outcome),
    /// Write the winning resource's entry.
    Write(Value, u64),
    /// Delete the entry.
    Delete(u64),
    /// Keep the entry: this release wrote it, but no resource claims it and no deletion was observed.
    Unclaimed,
}

/// The planned action for one config entry, with the custom resources that claim the entry.
#[derive(Debug)]
pub struct Step<'a> {
    /// The name of the entry.
    pub name: String,
    /// The custom resources that claim the config entry. A deleted resource keeps its finalizer until the entry has been deleted, if that
    /// is needed.
    pub claims: Claims<'a>,
    /// The action to take.
    pub action: Action,
    /// Whether this release owns the stored entry.
    pub owned: bool,
}

/// Compares all resources of a kind in one Consul namespace with the stored entries. An entry is deleted only if its resource was deleted
/// individually, not together with its CRD.
///
/// `owned_before` returns whether a resource has ever owned its entry. If another cluster has since adopted that entry, the resource does
/// not take it back. Otherwise two clusters that both ask to adopt it would overwrite each other forever.
pub fn entries<'a>(
    kind: &Kind,
    namespace: &str,
    resources: BTreeMap<&'a Target, Claims<'a>>,
    stored: &[Stored],
    owner: &Owner,
    owned_before: &dyn Fn(&Resource) -> bool,
) -> Vec<Step<'a>> {
    let name = |entry: &Stored| fold(entry.header.name.as_deref().unwrap_or(MESH_NAME)).to_string();
    // Filter by namespace, because listing the namespace `*` returns the entries of all namespaces.
    let is_here = |entry: &&Stored| {
        entry.header.kind == kind.entry
            && *fold(entry.header.namespace.as_deref().unwrap_or(DEFAULT)) == *namespace
    };
    let mut stored: BTreeMap<_, _> =
        stored.iter().filter(is_here).map(|entry| (name(entry), entry)).collect();
    let mut steps = Vec::new();
    for (target, claims) in resources {
        let entry = stored.remove(&target.name);
        let action = match (claims.winner, entry) {
            (_, Some(entry)) if claims.abandoned() && owner.owns(entry) => {
                Action::Delete(entry.header.modify_index)
            }
            (Some(winner @ Resource { content: Ok(Content::Entry(content)), .. }), Some(entry)) => {
                let adopt = winner.migrate && (entry.header.meta.release.is_none() || !owned_before(winner));
                compare(content, entry, owner, adopt)
            }
            (Some(Resource { content: Ok(Content::Entry(content)), .. }), None) => {
                Action::Write(owner.sign(content), 0)
            }
            _ => Action::Nothing,
        };
        let owned = entry.is_some_and(|entry| owner.wrote(entry));
        steps.push(Step { name: target.name.clone(), claims, action, owned });
    }
    steps.extend(stored.into_iter().filter(|(_, entry)| owner.wrote(entry)).map(|(name, _)| Step {
        name,
        claims: Claims::default(),
        action: Action::Unclaimed,
        owned: true,
    }));
    steps
}

fn compare(content: &Value, entry: &Stored, owner: &Owner, adopt: bool) -> Action {
    let same = equivalent(content, &entry.document);
    if same && owner.wrote(entry) {
        return Action::Report(Outcome::Unchanged(String::new()));
    }
    if owner.owns(entry) || (same && adopt) {
        return Action::Write(owner.sign(content), entry.header.modify_index);
    }
    let Signature { datacenter, release, .. } = &entry.header.meta;
    let writer = match (datacenter.as_deref().unwrap_or_default(), release.as_deref().unwrap_or_default()) {
        ("", _) => "outside Kubernetes".to_owned(),
        (datacenter, "") => format!("by Kubernetes in datacenter {datacenter:?}"),
        (datacenter, release) => format!("by release {release:?} in datacenter {datacenter:?}"),
    };
    let shown = |entry| json!(settings(entry).collect::<BTreeMap<_, _>>());
    Action::Report(if same {
        Outcome::Unchanged(format!("an equal config entry is managed {writer}"))
    } else if adopt {
        let (entry, content) = (shown(&entry.document), shown(content));
        let message = format!(
            "the config entry must equal the resource: Consul has {entry}, the resource gives {content}"
        );
        Outcome::Failed(Reason::MigrationFailed, message)
    } else {
        let message = format!(
            "a different config entry is managed {writer}; delete it, or make the resource equal \
             and annotate it with consul.hashicorp.com/migrate-entry=true"
        );
        Outcome::Failed(Reason::ExternallyManaged, message)
    })
}
