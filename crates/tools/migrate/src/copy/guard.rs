//! Prevents conflicting copies between the same clusters.
//!
//! A `-follow` process locks its local state directory, and writes a marker key with that directory's ID to the destination's KV store. If
//! a process holds the lock and finds a marker with its own directory's ID, the marker was left by a killed process and is ignored.

use crate::{Cluster, Error, cluster::refusal, select::OWN_PREFIX};
use http::Method;

/// Returns the marker key that a `-follow` copy from `source` writes to its destination.
pub(super) fn key(source: &str) -> String {
    format!("{OWN_PREFIX}following/{source}")
}

fn path(source: &str) -> String {
    format!("/v1/kv/{}", key(source))
}

/// Fails if another `-follow` copy from `source` is writing to `cluster`. That is so if the marker key there holds a state directory ID
/// other than `owner`.
pub(super) async fn check(cluster: &Cluster, source: &str, owner: &str, follow: bool) -> Result<(), Error> {
    let answer = cluster.get(&path(source), vec![("raw", String::new())]).await?;
    let problem = match answer.status {
        404 => return Ok(()),
        200 if answer.body == owner.as_bytes() => return Ok(()),
        // A one-time copy may proceed without reading the marker key, because it cannot cause a replication loop. Its token may cover only
        // a few keys.
        403 if !follow => return Ok(()),
        200 => format!(
            "another `migrate copy -follow` between these clusters writes to it. Stop that first; if it no longer runs, \
             delete the key {} there",
            key(source)
        ),
        _ => format!("cannot read the key {}: {}", key(source), refusal(&answer)),
    };
    Err(Error::Fatal(cluster.error(problem).to_string()))
}

/// Writes the marker key, unless it exists.
pub(super) async fn claim(dest: &Cluster, source: &str, owner: &str) -> Result<(), Error> {
    let answer = dest.call(Method::PUT, &path(source), &[("cas", "0".into())], owner.into()).await?;
    dest.decode::<bool>(&path(source), &answer).map(drop)
}

pub(super) async fn release(dest: &Cluster, source: &str) -> Result<(), Error> {
    let answer = dest.call(Method::DELETE, &path(source), &[], Vec::new()).await?;
    dest.decode::<bool>(&path(source), &answer).map(drop)
}
