//! A map from disjoint KV prefixes to the settings that apply to all keys under them.

use imbl::OrdMap;
use types::{Str, Tenancy, record::KeyRange};

/// Maximum prefixes per map, across all namespaces.
const PREFIXES_MAX: usize = 256;
const PREFIX_BYTES_MAX: usize = 1024;

/// A prefix with its namespace.
pub(crate) type Prefix = (Tenancy, Str);

/// Values by prefix. Prefixes within a namespace never overlap.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PrefixMap<V: Clone>(pub OrdMap<Prefix, V>);

impl<V: Clone> Default for PrefixMap<V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<V: Clone> PrefixMap<V> {
    /// Returns the configured prefix that `key` starts with, if any, and its value.
    pub fn covering(&self, tenancy: &Tenancy, key: &Str) -> Option<(&Prefix, &V)> {
        let previous = self.0.get_prev(&(tenancy.clone(), key.clone()));
        previous.filter(|((owner, prefix), _)| owner == tenancy && key.starts_with(prefix.as_str()))
    }

    /// The prefixes that overlap a key range, in order.
    pub fn overlapping<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = (&'a Prefix, &'a V)> {
        let wider = self.covering(&keys.tenancy, &keys.key).filter(|((_, prefix), _)| *prefix != keys.key);
        let following = self.0.range((keys.tenancy.clone(), keys.key.clone())..);
        wider.into_iter().chain(
            following.take_while(|((owner, prefix), _)| *owner == keys.tenancy && keys.contains(prefix)),
        )
    }

    /// The prefixes of one namespace, or of all if `tenancy` is `None`.
    pub fn of<'a>(&'a self, tenancy: Option<&'a Tenancy>) -> impl Iterator<Item = (&'a Prefix, &'a V)> {
        self.0.iter().filter(move |((owner, _), _)| tenancy.is_none_or(|tenancy| owner == tenancy))
    }

    /// Refuses a prefix that overlaps another one.
    pub fn check_disjoint(&self, tenancy: &Tenancy, prefix: &Str) -> Result<(), Str> {
        let keys = KeyRange { tenancy: tenancy.clone(), key: prefix.clone(), recurse: true };
        match self.overlapping(&keys).find(|((_, other), _)| other != prefix) {
            Some(((_, other), _)) => {
                Err(format!("prefix {prefix:?} overlaps {other:?}: disable that one first").into())
            }
            None => Ok(()),
        }
    }

    /// Checks that a new KV prefix is within the length and count limits, and overlaps no existing prefix.
    pub fn admit(&self, tenancy: &Tenancy, prefix: &Str) -> Result<(), Str> {
        if prefix.len() > PREFIX_BYTES_MAX {
            return Err(format!("the prefix is longer than {PREFIX_BYTES_MAX} bytes").into());
        }
        if self.0.len() >= PREFIXES_MAX && !self.0.contains_key(&(tenancy.clone(), prefix.clone())) {
            return Err(format!("the datacenter already has the maximum of {PREFIXES_MAX} prefixes").into());
        }
        // Check for overlap before proposing the command. Once in the Raft log, even a rejected command raises the storage format, which
        // prevents a downgrade.
        self.check_disjoint(tenancy, prefix)
    }
}
