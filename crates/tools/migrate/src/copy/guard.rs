//! Keeps two copies between the same clusters from working against each other.
//!
//! A follower puts a key in its destination. The state directory's lock does the same on one host, where it also shows that a key
//! with our own name was left by a follower that was killed.

use crate::{Cluster, Error, cluster::refusal, select::OWN_PREFIX};
use http::Method;

/// The key, in the destination, of a follower of this source.
pub(super) fn key(source: &str) -> String {
    format!("{OWN_PREFIX}following/{source}")
}

fn path(source: &str) -> String {
    format!("/v1/kv/{}", key(source))
}

/// Fails if `cluster` follows `source` through another state directory than that of `owner`.
pub(super) async fn check(cluster: &Cluster, source: &str, owner: &str, follow: bool) -> Result<(), Error> {
    let answer = cluster.get(&path(source), vec![("raw", String::new())]).await?;
    let problem = match answer.status {
        404 => return Ok(()),
        200 if answer.body == owner.as_bytes() => return Ok(()),
        // A single copy cannot loop, and may run with a token for a few keys.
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

/// Puts the key, unless it exists.
pub(super) async fn claim(dest: &Cluster, source: &str, owner: &str) -> Result<(), Error> {
    let answer = dest.call(Method::PUT, &path(source), &[("cas", "0".into())], owner.into()).await?;
    dest.decode::<bool>(&path(source), &answer).map(drop)
}

pub(super) async fn release(dest: &Cluster, source: &str) -> Result<(), Error> {
    let answer = dest.call(Method::DELETE, &path(source), &[], Vec::new()).await?;
    dest.decode::<bool>(&path(source), &answer).map(drop)
}
