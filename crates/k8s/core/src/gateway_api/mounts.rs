//! Assigns a volume to each certificate of a Gateway, and tracks whether all serving pods mount it.
//!
//! The `api-gateway` config entry refers to a new certificate only after the rollout completes. Until then the old pods, which lack the
//! volume, use the same entry, and a missing certificate file would close the port for all its hostnames.

use super::{
    certificates::Certificate, manifest::digest, object::Object, pod::CERTIFICATE_VOLUME,
    spec::built_in::Deployment,
};
use std::collections::{BTreeMap, BTreeSet};

/// Deployment annotation with the IDs of the mounted certificates. During a rollout it is the only record of what the old pods mount.
const MOUNTED: &str = "gateway.consul.hashicorp.com/mounted-certificates";
/// The Deployment annotation that lists certificates whose ID differs from the digest of their reference, as `REFERENCE=ID` pairs.
const RENAMED: &str = "gateway.consul.hashicorp.com/renamed-certificates";

/// A certificate, and the name of its Secret in the pods' namespace.
type Claim<'a, 'c> = (String, &'a mut Certificate<'c>);

/// Returns the Deployment annotations that [`assign`] reads in the next reconciliation.
pub(super) fn annotations(certificates: &[&Certificate<'_>]) -> [(String, String); 2] {
    let mounted = certificates.iter().filter(|one| one.is_mounted).map(|one| one.id.as_str());
    let renamed = certificates.iter().filter(|one| one.id != one.reference);
    let renamed = renamed.map(|one| format!("{}={}", one.reference, one.id));
    [
        (MOUNTED.to_owned(), Vec::from_iter(mounted).join(",")),
        (RENAMED.to_owned(), Vec::from_iter(renamed).join(",")),
    ]
}

/// Sets each certificate's `id` and `is_mounted` from the volumes and rollout state of the gateway's Deployment, `object`.
pub(super) fn assign(object: &Object, mut claims: Vec<Claim<'_, '_>>) {
    let Ok(deployment) = object.content::<Deployment>() else { return };
    let volumes: BTreeMap<&str, &str> = (deployment.spec.template.spec.volumes.iter())
        .filter_map(|volume| {
            Some((volume.name.strip_prefix(CERTIFICATE_VOLUME)?, &*volume.secret.secret_name))
        })
        .collect();
    choose_ids(&volumes, object.metadata.annotation(RENAMED).unwrap_or_default(), &mut claims);

    let status = &deployment.status;
    let has_old_pods =
        status.observed_generation < object.metadata.generation || status.updated_replicas < status.replicas;
    let recorded = object.metadata.annotation(MOUNTED).filter(|_| has_old_pods);
    let of_old_pods: Option<BTreeSet<&str>> = recorded.map(|ids| ids.split(',').collect());
    for (_, certificate) in claims {
        let id = certificate.id.as_str();
        let is_everywhere =
            volumes.contains_key(id) && of_old_pods.as_ref().is_none_or(|ids| ids.contains(id));
        certificate.is_mounted = is_everywhere || status.available_replicas == 0;
    }
}

/// Chooses each certificate's volume ID. A certificate reference that already has a volume keeps it. A new reference reuses an unused
/// volume of the same Secret, so that renaming a listener causes no rollout.
fn choose_ids(volumes: &BTreeMap<&str, &str>, renamed: &str, claims: &mut [Claim<'_, '_>]) {
    let references: BTreeMap<&str, &str> = renamed
        .split(',')
        .filter_map(|pair| pair.split_once('='))
        .map(|(reference, id)| (id, reference))
        .collect();
    let mut unused: BTreeMap<&str, &str> =
        volumes.keys().map(|id| (*references.get(id).unwrap_or(id), *id)).collect();
    let mut added = Vec::new();
    for (secret, certificate) in claims {
        match unused.remove(certificate.reference.as_str()) {
            Some(id) => id.clone_into(&mut certificate.id),
            None => added.push((secret.as_str(), certificate)),
        }
    }
    for (secret, certificate) in added {
        if let Some((&reference, &id)) = unused.iter().find(|(_, id)| volumes.get(*id) == Some(&secret)) {
            unused.remove(reference);
            id.clone_into(&mut certificate.id);
            continue;
        }
        // Rehash the ID until no existing volume has it. A renamed listener may still be using a volume with the original ID.
        while volumes.contains_key(certificate.id.as_str()) {
            certificate.id = digest(&certificate.id.as_str().into());
        }
    }
}
