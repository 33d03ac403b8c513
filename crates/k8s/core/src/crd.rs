//! Distinguishes the deletion of an object from the deletion of its CustomResourceDefinition.
//!
//! Kubernetes deletes all objects of a kind with its CRD, and a watch reports that like any other deletion.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The state of a CRD. To tell whether an object was deleted together with its CRD, read this state after observing the deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Crd {
    /// The CRD was not read, or the read failed.
    #[default]
    Unknown,
    /// The CRD is terminating or does not exist.
    Removed,
    /// The CRD exists.
    Installed {
        /// The CRD's `creationTimestamp`, which sorts chronologically.
        created: String,
    },
}

impl Crd {
    /// Derives a CRD's state from its metadata. Pass `None` if the CRD does not exist.
    pub fn of(metadata: Option<&ObjectMeta>) -> Self {
        let Some(metadata) = metadata.filter(|metadata| metadata.deletion_timestamp.is_none()) else {
            return Self::Removed;
        };
        match &metadata.creation_timestamp {
            Some(created) => Self::Installed { created: created.0.to_string() },
            None => Self::Unknown,
        }
    }

    /// Whether the CRD is known to exist and is not terminating.
    pub fn is_installed(&self) -> bool {
        matches!(self, Self::Installed { .. })
    }

    /// Whether this CRD still existed after one of its objects was deleted. `object_created` is the object's creation time. `None` if the
    /// CRD's state is unknown.
    ///
    /// False means that the object was deleted together with its CRD: the CRD is either gone, or newer than the object.
    pub fn outlived(&self, object_created: &str) -> Option<bool> {
        match self {
            Self::Unknown => None,
            Self::Removed => Some(false),
            Self::Installed { created } => Some(created.as_str() <= object_created),
        }
    }
}
