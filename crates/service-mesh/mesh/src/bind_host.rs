//! The host part of a listener's address.

use std::fmt;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum BindHost {
    /// A single address. In Envoy, binding `::` accepts no IPv4 connections.
    Address(String),
    /// Every address of both IP versions.
    DualStack,
}

impl From<&str> for BindHost {
    fn from(address: &str) -> Self {
        Self::Address(address.to_owned())
    }
}

impl fmt::Display for BindHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Address(address) => address,
            Self::DualStack => "::",
        })
    }
}
