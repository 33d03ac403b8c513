//! Tells the deletion of an object from the deletion of its CustomResourceDefinition.
//!
//! Kubernetes deletes all objects of a kind with its CRD, and a watch reports that like any other deletion.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The state of a CRD. It must be read after the deletion that it is to explain was observed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Crd {
    /// It was not read, or the read failed.
    #[default]
    Unknown,
    /// It is terminating or does not exist.
    Removed,
    /// It exists.
    Installed {
        /// Its `creationTimestamp`, which sorts chronologically.
        created: String,
    },
}

impl Crd {
    /// Reads the metadata of a CRD, if there is one.
    pub fn of(metadata: Option<&ObjectMeta>) -> Self {
        let Some(metadata) = metadata.filter(|metadata| metadata.deletion_timestamp.is_none()) else {
            return Self::Removed;
        };
        match &metadata.creation_timestamp {
            Some(created) => Self::Installed { created: created.0.to_string() },
            None => Self::Unknown,
        }
    }

    /// Whether it is known to exist and is not terminating.
    pub fn is_installed(&self) -> bool {
        matches!(self, Self::Installed { .. })
    }

    /// Whether a deleted object with this `creationTimestamp` was deleted by itself, not with its CRD. `None` if that is unknown.
    ///
    /// A CRD that is younger than the object was deleted and created again.
    pub fn outlived(&self, object_created: &str) -> Option<bool> {
        match self {
            Self::Unknown => None,
            Self::Removed => Some(false),
            Self::Installed { created } => Some(created.as_str() <= object_created),
        }
    }
}
