//! The host part of a listener's address.

use std::fmt;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum BindHost {
    /// Only this address. For Envoy, `::` covers no IPv4 address.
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
