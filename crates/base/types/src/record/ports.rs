//! Named ports.

use crate::names::Str;
use serde::{Deserialize, Serialize};
use std::{ops::Deref, sync::Arc};

/// One named port.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServicePort {
    /// The port's name, which is unique within the service instance, ignoring case.
    pub name: Str,
    /// Port number.
    pub port: i64,
    /// Whether this is also the instance's `Port`.
    pub default: bool,
}

/// Named ports in registration order. Most instances have none, so the list is kept behind a single pointer.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "Vec<ServicePort>", into = "Vec<ServicePort>")]
pub struct Ports(Option<Arc<Vec<ServicePort>>>);

impl Ports {
    /// Returns a copy with the default port set to `number`.
    #[must_use]
    pub fn with_default(&self, number: i64) -> Self {
        let moved = |port: &ServicePort| ServicePort {
            port: if port.default { number } else { port.port },
            ..port.clone()
        };
        self.iter().map(moved).collect::<Vec<_>>().into()
    }
}

impl Deref for Ports {
    type Target = [ServicePort];
    #[inline]
    fn deref(&self) -> &[ServicePort] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }
}

impl From<Vec<ServicePort>> for Ports {
    fn from(ports: Vec<ServicePort>) -> Self {
        Self((!ports.is_empty()).then(|| Arc::new(ports)))
    }
}

impl From<Ports> for Vec<ServicePort> {
    fn from(ports: Ports) -> Self {
        ports.to_vec()
    }
}
