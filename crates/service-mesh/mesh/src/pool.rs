//! Shares equal resources among proxies, and among the successive configurations of one proxy.

use crate::resources::Resource;
use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};
use types::Str;

/// Weak references to the resources in use, by version.
#[derive(Default)]
pub struct ResourcePool {
    by_version: HashMap<Str, Weak<Resource>>,
    /// The size that triggers a sweep of unused entries: twice the size after the last sweep.
    sweep_at: usize,
}

impl ResourcePool {
    /// Returns the shared copy of a resource, adding it if necessary.
    pub(crate) fn intern(&mut self, resource: &Resource) -> Arc<Resource> {
        let known = self.by_version.get(&resource.version).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| **known == *resource) {
            return known;
        }
        if self.by_version.len() >= self.sweep_at {
            self.by_version.retain(|_, resource| resource.strong_count() > 0);
            self.sweep_at = self.by_version.len() * 2;
        }
        // Cloning drops the spare capacity left over from encoding.
        let shared = Arc::new(resource.clone());
        self.by_version.insert(shared.version.clone(), Arc::downgrade(&shared));
        shared
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, Resources};
    use serde_json::json;

    #[test]
    fn only_equal_resources_are_shared() {
        let mut pool = ResourcePool::default();
        let mut cluster = |timeout: &str, children: &[(Kind, Str)]| {
            let mut out = Resources::default();
            out.add_with(Kind::Cluster, "c", &json!({ "connect_timeout": timeout }), children.to_vec());
            out.compact(&mut pool);
            out.get(Kind::Cluster, &"c".into()).unwrap().clone()
        };
        let first = cluster("1s", &[]);
        assert!(Arc::ptr_eq(&first, &cluster("1s", &[])));
        assert_ne!(first, cluster("2s", &[]));
        let parent = cluster("1s", &[(Kind::Endpoints, "c".into())]);
        assert_eq!((&parent.version, parent.children.len()), (&first.version, 1));
    }

    #[test]
    fn unused_resources_are_forgotten() {
        let mut pool = ResourcePool::default();
        let resource = |i: usize| Resource::no_addresses(&i.to_string()).unwrap();
        let used = pool.intern(&resource(0));
        (1..100).for_each(|i| drop(pool.intern(&resource(i))));
        assert!(pool.by_version.len() <= 2, "{}", pool.by_version.len());
        assert!(Arc::ptr_eq(&used, &pool.intern(&resource(0))));
    }
}
