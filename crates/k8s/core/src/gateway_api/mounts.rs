//! Which certificates all serving pods of a Gateway have.
//!
//! Only new pods get a new volume, but all pods get the entry. A missing file would close the port for its other hostnames, so the
//! entry names a certificate only once the rollout is over.

use super::{certificates::Certificate, object::Object, pod::CERTIFICATE_VOLUME, spec::built_in::Deployment};
use std::collections::{BTreeMap, BTreeSet};

/// On a Deployment, the IDs of those certificates. During a rollout, nothing else says what the old pods mount.
pub(super) const ANNOTATION: &str = "gateway.consul.hashicorp.com/mounted-certificates";

/// The value of [`ANNOTATION`].
pub(super) fn record<'a>(certificates: impl Iterator<Item = &'a Certificate<'a>>) -> String {
    Vec::from_iter(certificates.filter(|one| one.is_mounted).map(|one| one.id.as_str())).join(",")
}

/// Sets `is_mounted`. Each certificate comes with the name of its Secret in the pods' namespace. One without a volume takes over an
/// unused volume of the same Secret, so renaming a listener replaces no pod.
pub(super) fn assign(object: &Object, certificates: Vec<(String, &mut Certificate<'_>)>) {
    let Ok(deployment) = object.content::<Deployment>() else { return };
    let volumes: BTreeMap<&str, &str> = (deployment.spec.template.spec.volumes.iter())
        .filter_map(|volume| {
            Some((volume.name.strip_prefix(CERTIFICATE_VOLUME)?, &*volume.secret.secret_name))
        })
        .collect();
    let status = &deployment.status;
    let has_old_pods =
        status.observed_generation < object.metadata.generation || status.updated_replicas < status.replicas;
    let recorded = object.metadata.annotation(ANNOTATION).filter(|_| has_old_pods);
    let of_old_pods: Option<BTreeSet<&str>> = recorded.map(|ids| ids.split(',').collect());

    let mut unused = volumes.clone();
    for (_, certificate) in &certificates {
        unused.remove(certificate.id.as_str());
    }
    for (secret, certificate) in certificates {
        if !volumes.contains_key(certificate.id.as_str())
            && let Some((&id, _)) = unused.iter().find(|(_, name)| **name == secret)
        {
            unused.remove(id);
            id.clone_into(&mut certificate.id);
        }
        let id = certificate.id.as_str();
        let is_everywhere =
            volumes.contains_key(id) && of_old_pods.as_ref().is_none_or(|ids| ids.contains(id));
        certificate.is_mounted = is_everywhere || status.available_replicas == 0;
    }
}
