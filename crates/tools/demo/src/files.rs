//! The files of `configs/federation`, embedded so that an installed binary runs the same example.

macro_rules! embed {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../../../configs/federation/", $path)))),*]
    };
}

/// Each file's path and text.
static FILES: &[(&str, &str)] = embed![
    "acl.hcl",
    "bookshop/entries/details-intentions.hcl",
    "bookshop/entries/frontpage-intentions.hcl",
    "bookshop/entries/gateway-route.hcl",
    "bookshop/entries/gateway.hcl",
    "bookshop/entries/proxy-defaults.hcl",
    "bookshop/entries/ratings-intentions.hcl",
    "bookshop/entries/ratings-router.hcl",
    "bookshop/entries/reviews-intentions.hcl",
    "bookshop/entries/reviews-resolver.hcl",
    "bookshop/entries/reviews-splitter.hcl",
    "bookshop/services/details.hcl",
    "bookshop/services/frontpage.hcl",
    "bookshop/services/gateway.hcl",
    "bookshop/services/ratings.hcl",
    "bookshop/services/reviews-v1.hcl",
    "bookshop/services/reviews-v2.hcl",
    "bookshop/services/reviews-v3.hcl",
    "client.hcl",
    "gateways/dc1-g1.hcl",
    "gateways/dc1-g2.hcl",
    "gateways/dc2-g1.hcl",
    "gateways/dc3-g1.hcl",
    "nodes/dc1-c1.hcl",
    "nodes/dc1-s1.hcl",
    "nodes/dc1-s2.hcl",
    "nodes/dc1-s3.hcl",
    "nodes/dc2-c1.hcl",
    "nodes/dc2-s1.hcl",
    "nodes/dc3-c1.hcl",
    "nodes/dc3-s1.hcl",
    "policies/mesh-gateway.hcl",
    "policies/replication.hcl",
    "secondary.hcl",
    "server.hcl",
    "ui.hcl",
];

/// The paths and texts of the files whose path starts with `prefix`.
pub(crate) fn under(prefix: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    FILES.iter().copied().filter(move |(path, _)| path.starts_with(prefix))
}

/// The last component of a file's path.
pub(crate) fn name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

pub(crate) const ENTRIES: &str = "bookshop/entries/";
pub(crate) const POLICIES: &str = "policies/";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::{Process, processes};
    use std::{collections::BTreeSet, path::Path};

    fn hcl_files(root: &Path, directory: &Path) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                found.extend(hcl_files(root, &path));
            } else if path.extension().is_some_and(|extension| extension == "hcl") {
                found.insert(path.strip_prefix(root).unwrap().to_str().unwrap().replace('\\', "/"));
            }
        }
        found
    }

    #[test]
    fn every_file_of_the_example_is_embedded_and_used() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../configs/federation");
        let paths = |prefix| under(prefix).map(|(path, _)| path.to_owned());
        let embedded: BTreeSet<_> = paths("").collect();
        assert_eq!(embedded, hcl_files(&root, &root));

        let of_agents =
            processes().into_iter().filter(Process::is_agent).flat_map(|agent| agent.config_files());
        assert_eq!(embedded, of_agents.chain(paths(ENTRIES)).chain(paths(POLICIES)).collect());
    }
}
