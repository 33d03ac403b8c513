//! Replication of policies, roles and global tokens.
//!
//! Rows are grouped into hash buckets. The secondary compares the buckets' digests, then the row digests in each mismatched bucket, and
//! fetches the mismatched rows in pages. It stores no replication index, so elections and restores on either side need no special handling.
//! A primary older than format 3 sends all rows.

use crate::replicate::{ENTRY_BYTES, batches, encoded_size};
use std::collections::BTreeMap;
use types::{
    DatacenterName, RequestError, SecretToken, Str,
    acl::{
        AclAnswer, AclCommand, AclPolicy, AclQuery, AclReplica, AclRole, AclToken, HIDDEN, ReplicaKey,
        ReplicaSummary,
    },
    command::Command,
    query::{Query, QueryOptions, QueryResult},
    record::RaftIndex,
};

/// Maximum number of rows per request.
const FETCH_KEYS_MAX: usize = 4096;
/// How often a replication round may restart because rows changed in the primary meanwhile.
const RESTARTS_MAX: usize = 2;

pub(crate) struct AclReplicator<'a> {
    pub query: &'a dyn rpc::Reader,
    pub submit: &'a dyn rpc::Writer,
    pub primary: &'a DatacenterName,
    pub token: &'a SecretToken,
}

/// The result of comparing digests.
#[derive(Default)]
struct Differences {
    /// The sorted keys of the ACL objects to fetch from the primary datacenter.
    changed: Vec<ReplicaKey>,
    removed: Vec<ReplicaKey>,
    /// The primary datacenter's Raft index at the time of the comparison.
    index: u64,
}

fn unexpected() -> RequestError {
    RequestError::Malformed("unexpected answer to an ACL replication query".into())
}

impl AclReplicator<'_> {
    /// Replicates ACLs into this datacenter, given the primary's response to the blocking replication query.
    pub async fn sync(&self, remote: &AclAnswer) -> Result<(), RequestError> {
        match remote {
            AclAnswer::ReplicaSummary(remote) => self.sync_changes(remote).await,
            AclAnswer::Replica(remote) => self.sync_all(remote).await,
            _ => Err(unexpected()),
        }
    }

    async fn sync_changes(&self, remote: &ReplicaSummary) -> Result<(), RequestError> {
        let (local, _) = self.summary(None, BTreeMap::new()).await?;
        if local.buckets == remote.buckets {
            return Ok(());
        }
        let mut restarts = 0;
        let (found, mut page) = loop {
            let found = self.compare(local.buckets.clone()).await?;
            let page = self.fetch(&found.changed).await?;
            // Restart if a fetched row changed after the digest comparison, because it may link to a policy that the comparison missed.
            if restarts == RESTARTS_MAX
                || (page.removals() == 0 && page.indexes().all(|at| at <= found.index))
            {
                break (found, page);
            }
            restarts += 1;
        };
        let (mut rest, mut removed) = (found.changed.as_slice(), found.removed);
        loop {
            let answered = page.indexes().count() + page.removals();
            rest =
                rest.get(answered..).filter(|rest| answered > 0 || rest.is_empty()).ok_or_else(unexpected)?;
            removed.drain(..).for_each(|key| page.remove(key));
            self.write(page).await?;
            if rest.is_empty() {
                return Ok(());
            }
            page = self.fetch(rest).await?;
        }
    }

    /// Finds the ACL objects that differ from the primary's. Objects are grouped into buckets, and only the buckets whose digest in the
    /// primary differs from that in `known` are compared row by row.
    async fn compare(&self, mut known: BTreeMap<u8, u128>) -> Result<Differences, RequestError> {
        let mut found = Differences::default();
        while !known.is_empty() {
            let (remote, index) = self.summary(Some(self.primary), known.clone()).await?;
            found.index = index;
            let before = known.len();
            known.retain(|bucket, own| {
                !remote.listed.contains_key(bucket) && remote.buckets.get(bucket) != Some(own)
            });
            if known.len() == before {
                return Err(unexpected());
            }
            let mut local = self.local_rows(remote.listed.keys().copied()).await?;
            for (key, digest) in remote.listed.into_values().flatten() {
                if local.remove(&key) != Some(digest) {
                    found.changed.push(key);
                }
            }
            found.removed.extend(local.into_keys());
        }
        found.changed.sort();
        Ok(found)
    }

    /// Returns the digest of each local ACL object in the given hash buckets.
    async fn local_rows(
        &self,
        buckets: impl Iterator<Item = u8>,
    ) -> Result<BTreeMap<ReplicaKey, u128>, RequestError> {
        let (mut rows, mut as_empty) =
            (BTreeMap::new(), buckets.map(|bucket| (bucket, 0)).collect::<BTreeMap<_, _>>());
        while !as_empty.is_empty() {
            let (local, _) = self.summary(None, as_empty.clone()).await?;
            as_empty.retain(|bucket, _| {
                !local.listed.contains_key(bucket) && local.buckets.get(bucket).is_some_and(|sum| *sum != 0)
            });
            rows.extend(local.listed.into_values().flatten());
        }
        Ok(rows)
    }

    /// Fetches the rows for `keys` from the primary. One page is returned, so it may cover only the first keys.
    async fn fetch(&self, keys: &[ReplicaKey]) -> Result<AclReplica, RequestError> {
        if keys.is_empty() {
            return Ok(AclReplica::default());
        }
        let keys = keys.iter().take(FETCH_KEYS_MAX).cloned().collect();
        match self.ask(Some(self.primary), AclQuery::ReplicaRows { keys }).await? {
            (AclAnswer::Replica(page), _) => Ok(*page),
            _ => Err(unexpected()),
        }
    }

    async fn sync_all(&self, remote: &AclReplica) -> Result<(), RequestError> {
        let (AclAnswer::Replica(local), _) = self.ask(None, AclQuery::Replica { tokens: true }).await? else {
            return Err(unexpected());
        };
        let index = RaftIndex::default();
        let (policies, policies_gone) =
            difference(&local.policies, &remote.policies, |p| &p.id, |p| AclPolicy { index, ..p.clone() });
        let (roles, roles_gone) =
            difference(&local.roles, &remote.roles, |r| &r.id, |r| AclRole { index, ..r.clone() });
        let (mut tokens, tokens_gone) =
            difference(&local.tokens, &remote.tokens, |t| &t.accessor, |t| AclToken { index, ..t.clone() });
        // The primary redacts secrets if the replication token lacks `acl:write`. Store no tokens in that case, but still apply deletions.
        let redacted = tokens.iter().any(|token| token.secret.expose() == HIDDEN);
        if redacted {
            tokens.clear();
        }
        self.write(AclReplica { policies, policies_gone, roles, roles_gone, tokens, tokens_gone }).await?;
        if redacted {
            return Err(RequestError::Refused(Str::new_static(
                "failed to retrieve unredacted tokens - replication token in use does not grant acl:write",
            )));
        }
        Ok(())
    }

    async fn summary(
        &self,
        datacenter: Option<&DatacenterName>,
        known: BTreeMap<u8, u128>,
    ) -> Result<(ReplicaSummary, u64), RequestError> {
        match self.ask(datacenter, AclQuery::ReplicaSummary { known }).await? {
            (AclAnswer::ReplicaSummary(summary), index) => Ok((*summary, index)),
            _ => Err(unexpected()),
        }
    }

    async fn ask(
        &self,
        datacenter: Option<&DatacenterName>,
        query: AclQuery,
    ) -> Result<(AclAnswer, u64), RequestError> {
        let options = QueryOptions {
            datacenter: datacenter.cloned(),
            token: self.token.clone(),
            ..QueryOptions::default()
        };
        let response = self.query.query(Query::Acl(query), options).await?;
        let QueryResult::Acl(answer) = response.result else { return Err(unexpected()) };
        Ok((answer, response.meta.index))
    }

    async fn write(&self, mut changes: AclReplica) -> Result<(), RequestError> {
        if faults::on(faults::Fault::SecondaryKeepsTokens) {
            changes.tokens_gone.clear();
        }
        for command in commands(changes) {
            self.submit.submit(None, self.token, command).await?;
        }
        Ok(())
    }
}

/// Builds the Raft commands for `changes`. If everything fits, it uses a single command, so that replacing a token is atomic.
///
/// Removals come first, because a new row may reuse a removed row's name or secret. On format 2 servers, removing the old row afterwards
/// would also drop the new row from the name or secret index.
fn commands(changes: AclReplica) -> Vec<Command> {
    fn part<R: serde::Serialize>(rows: Vec<R>, field: fn(&mut AclReplica) -> &mut Vec<R>) -> Vec<Command> {
        batches(rows, Vec::<()>::new(), |rows, _| {
            let mut replica = AclReplica::default();
            *field(&mut replica) = rows;
            Command::Acl(Box::new(AclCommand::Replicate(Box::new(replica))))
        })
    }
    let fits = encoded_size(&changes) <= ENTRY_BYTES;
    let parts = [
        part(changes.tokens_gone, |r| &mut r.tokens_gone),
        part(changes.roles_gone, |r| &mut r.roles_gone),
        part(changes.policies_gone, |r| &mut r.policies_gone),
        part(changes.policies, |r| &mut r.policies),
        part(changes.roles, |r| &mut r.roles),
        part(changes.tokens, |r| &mut r.tokens),
    ];
    let commands: Vec<_> = parts.into_iter().flatten().collect();
    if fits && commands.len() > 1 { vec![Command::Batch(commands)] } else { commands }
}

/// Diffs two lists into rows to store and keys to remove.
fn difference<R: Clone + PartialEq>(
    ours: &[R],
    theirs: &[R],
    key: impl Fn(&R) -> &Str,
    content: impl Fn(&R) -> R,
) -> (Vec<R>, Vec<Str>) {
    let here: BTreeMap<_, _> = ours.iter().map(|row| (key(row), row)).collect();
    let there: BTreeMap<_, _> = theirs.iter().map(|row| (key(row), row)).collect();
    let differs = |(k, row): &(&&Str, &&R)| here.get(**k).is_none_or(|own| content(own) != content(row));
    let set = there.iter().filter(differs).map(|(_, row)| R::clone(row)).collect();
    (set, here.into_keys().filter(|k| !there.contains_key(*k)).cloned().collect())
}

#[cfg(test)]
mod tests;
