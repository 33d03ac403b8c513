//! Expiry of sessions and keys with a TTL.

use crate::{awaited::Awaited, duties::BATCH_MAX, orphans::Name};
use rpc::{Follower, Pace, Reader, Renewals, Writer};
use runtime::WallClock;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};
use types::{
    RequestError, SecretToken, Str, Tenancy,
    command::Command,
    query::{Consistency, Deadlines, Query, QueryOptions, QueryResponse, QueryResult},
};

/// Number of upcoming key expirations fetched per query.
const KEYS_MAX: u32 = 4096;
/// A session expires after this multiple of its TTL without a renewal.
const TTL_MULTIPLIER: u32 = 2;
/// How often the leader writes the clock that key TTLs use to the Raft log, while any key has a TTL. After a restart, the clock resumes
/// from the last value written.
const CHECKPOINT: Duration = Duration::from_secs(30);
/// Delay before retrying a failed write.
const RETRY: Duration = Duration::from_secs(1);
/// Rate-limits the deadline query, so that heavy session churn is processed in batches.
const PACE: Pace =
    Pace { wait: Duration::from_secs(300), pause: RETRY, pause_max: RETRY, gap: Duration::from_millis(100) };

#[derive(Default)]
pub(crate) struct Timers(BTreeMap<(Tenancy, Str), Timer>);

struct Timer {
    node: Name,
    since: Instant,
    /// Time from `since` until the session expires.
    lifetime: Duration,
}

impl Timers {
    /// Syncs the timers with the session list. Timers of new sessions start at `now`.
    pub fn sync(&mut self, deadlines: &Deadlines, now: Instant) {
        let mut removed: BTreeSet<(Tenancy, Str)> = self.0.keys().cloned().collect();
        for session in &deadlines.sessions {
            let key = (session.tenancy.clone(), session.id.clone());
            let lifetime = Duration::from_nanos(session.ttl_ns).saturating_mul(TTL_MULTIPLIER);
            removed.remove(&key);
            self.0.entry(key).or_insert_with(|| Timer {
                node: (session.tenancy.node_scope(), session.node.folded()),
                since: now,
                lifetime,
            });
        }
        for key in removed {
            self.0.remove(&key);
        }
    }

    /// Returns the earliest session expiry time, ignoring renewals that have not been applied to these timers yet.
    pub fn next(&self) -> Option<Instant> {
        self.0.values().map(|t| t.since + t.lifetime).min()
    }

    /// Returns the expired sessions, and marks them so that they can no longer be renewed.
    pub fn due(&mut self, now: Instant, renewals: &Renewals, awaited: &Awaited) -> Vec<(Tenancy, Str)> {
        let mut expired = Vec::new();
        for ((tenancy, id), timer) in &mut self.0 {
            if timer.since + timer.lifetime <= now {
                timer.since = timer.since.max(awaited.last(&timer.node, now).unwrap_or(timer.since));
            }
            while timer.since + timer.lifetime <= now {
                match renewals.end(tenancy, id, timer.since) {
                    Some(renewed) => timer.since = renewed,
                    None => {
                        expired.push((tenancy.clone(), id.clone()));
                        break;
                    }
                }
            }
        }
        expired
    }

    pub fn has(&self, tenancy: &Tenancy, id: &Str) -> bool {
        self.0.contains_key(&(tenancy.clone(), id.clone()))
    }
}

pub(crate) struct Expiry<'a> {
    pub submit: &'a dyn Writer,
    pub query: &'a dyn Reader,
    pub renewals: &'a Renewals,
    pub awaited: &'a Awaited,
    pub clock: &'a dyn WallClock,
    pub token: &'a SecretToken,
}

impl Expiry<'_> {
    /// Expires sessions and keys. The caller drops this future when it loses leadership.
    pub async fn run(&self) {
        self.renewals.clear();
        let mut timers = Timers::default();
        loop {
            if let Err(error) = self.watch(&mut timers).await {
                tracing::warn!(%error, "failed to expire sessions and keys, trying again");
                // Unmark the sessions that expired but could not be destroyed, so that they can be renewed again.
                self.renewals.retain(|tenancy, id| timers.has(tenancy, id));
                sleep(RETRY).await;
            }
        }
    }

    async fn watch(&self, timers: &mut Timers) -> Result<(), RequestError> {
        let options = QueryOptions {
            consistency: Consistency::Stale,
            token: self.token.clone(),
            ..QueryOptions::default()
        };
        let mut list = Follower::new(Query::Deadlines { keys_max: KEYS_MAX }, options, PACE, 0);
        let mut update = list.next(self.query).await?;
        loop {
            let QueryResult::Deadlines(deadlines) = update.result else {
                return Err(RequestError::Malformed("deadlines expected".into()));
            };
            timers.sync(&deadlines, Instant::now());
            self.renewals.retain(|tenancy, id| timers.has(tenancy, id));
            update = match self.changed(&mut list, timers, &deadlines).await? {
                Some(update) => update,
                None => {
                    list.restart();
                    list.next(self.query).await?
                }
            };
        }
    }

    /// Waits for the deadlines to change, expiring sessions and keys as they become due. Returns `None` after an expiry, so that the caller
    /// reloads the deadlines.
    async fn changed(
        &self,
        list: &mut Follower,
        timers: &mut Timers,
        deadlines: &Deadlines,
    ) -> Result<Option<QueryResponse>, RequestError> {
        let changed = list.next(self.query);
        tokio::pin!(changed);
        let mut checkpoint = deadlines.keys.first().map(|_| Instant::now() + CHECKPOINT);
        loop {
            let now_ms = self.clock.unix_ms();
            let key_at = deadlines
                .keys
                .first()
                .map(|(_, _, at)| Instant::now() + Duration::from_millis(at.saturating_sub(now_ms)));
            let wake = [timers.next(), key_at].into_iter().flatten().min();
            tokio::select! {
                biased;
                changed = &mut changed => return changed.map(Some),
                () = until(wake) => {}
                () = until(checkpoint) => {
                    self.write(Command::Noop).await?;
                    checkpoint = Some(Instant::now() + CHECKPOINT);
                }
            }
            if self.expire_due(timers, deadlines).await? {
                return Ok(None);
            }
        }
    }

    /// Expires the sessions and keys that are due. Returns whether anything was written.
    async fn expire_due(&self, timers: &mut Timers, deadlines: &Deadlines) -> Result<bool, RequestError> {
        let now_ms = self.clock.unix_ms();
        let keys: Vec<_> = deadlines.keys.iter().take_while(|(_, _, at)| *at <= now_ms).cloned().collect();
        let sessions = timers.due(Instant::now(), self.renewals, self.awaited);
        let wrote = !keys.is_empty() || !sessions.is_empty();
        for keys in keys.chunks(BATCH_MAX) {
            self.write(Command::ExpireKeys { keys: keys.to_vec() }).await?;
        }
        for batch in sessions.chunks(BATCH_MAX) {
            for (_, id) in batch {
                tracing::info!(session = %id, "Session TTL expired");
            }
            let destroys = batch
                .iter()
                .map(|(tenancy, id)| Command::SessionDestroy { tenancy: tenancy.clone(), id: id.clone() });
            self.write(Command::Batch(destroys.collect())).await?;
        }
        Ok(wrote)
    }

    async fn write(&self, command: Command) -> Result<(), RequestError> {
        self.submit.submit(None, self.token, command).await.map(|_response| ())
    }
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::BoxFuture;
    use std::sync::Arc;
    use types::{command::CommandResponse, record::Session};

    fn listed(ids: &[&str]) -> Deadlines {
        let session =
            |id: &&str| Arc::new(Session { id: (*id).into(), ttl_ns: 10_000_000_000, ..Session::default() });
        Deadlines { sessions: ids.iter().map(session).collect(), keys: Vec::new() }
    }

    #[test]
    fn a_session_expires_twice_its_ttl_after_the_last_renewal() {
        let (start, s) = (Instant::now(), Duration::from_secs(1));
        let (mut timers, renewals) = (Timers::default(), Renewals::default());
        let awaited = Awaited::new(Duration::ZERO);
        timers.sync(&listed(&["a", "b"]), start);
        assert_eq!(timers.next(), Some(start + 20 * s));
        assert!(renewals.renew(&Tenancy::default(), &"a".into(), start + 9 * s));
        assert!(timers.due(start + 19 * s, &renewals, &awaited).is_empty());
        assert_eq!(timers.due(start + 20 * s, &renewals, &awaited), [(Tenancy::default(), Str::new("b"))]);
        timers.sync(&listed(&["a"]), start + 21 * s);
        assert_eq!(timers.next(), Some(start + 29 * s), "the renewal counts, not the look at the list");
        assert_eq!(timers.due(start + 29 * s, &renewals, &awaited).len(), 1);
        assert!(!renewals.renew(&Tenancy::default(), &"a".into(), start + 29 * s));
    }

    #[test]
    fn the_ttl_of_a_session_runs_from_when_its_agent_has_joined() {
        let (start, node) = (Instant::now(), (Tenancy::default(), Str::default()));
        let at = |second| start + Duration::from_secs(second);
        // The second of the leader's first pass, whether that finds the node missing, its joining, and the expiry.
        for (compared, is_missing, joins, expires) in [
            (0, true, 19, 39),
            (0, true, 100, 120),
            (30, true, 45, 65),
            (0, false, 5, 20),
            (30, false, 0, 40),
        ] {
            let (mut timers, renewals) = (Timers::default(), Renewals::default());
            let awaited = Awaited::new(Duration::from_secs(900));
            timers.sync(&listed(&["a"]), start);
            let expired = (0..200).find(|second| {
                if *second == compared {
                    awaited.set(is_missing.then(|| node.clone()).into_iter().collect(), at(*second));
                }
                if *second == joins {
                    awaited.joined(&node, at(*second));
                }
                !timers.due(at(*second), &renewals, &awaited).is_empty()
            });
            assert_eq!(expired, Some(expires), "joined at {joins}");
        }
    }

    /// Records the submitted commands.
    #[derive(Default)]
    struct Written(parking_lot::Mutex<Vec<Command>>);

    impl Writer for Written {
        fn submit(
            &self,
            _datacenter: Option<&str>,
            _token: &SecretToken,
            command: Command,
        ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
            self.0.lock().push(command);
            Box::pin(async { Ok((1, CommandResponse::Ok)) })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn expiry_survives_failures_and_a_restore() {
        let list = |index, ids: &[&str]| Ok((index, QueryResult::Deadlines(listed(ids))));
        let lines = [
            list(9, &["a"]),
            Err(RequestError::ShuttingDown),
            list(9, &["a"]),
            list(4, &["b"]),
            list(5, &["b"]),
        ];
        let (script, written, renewals) = (rpc::Script::new(lines), Written::default(), Renewals::default());
        let (clock, token) = (runtime::TestClock::at(0), SecretToken::default());
        let awaited = &Awaited::new(Duration::ZERO);
        let expiry = Expiry {
            submit: &written,
            query: &script,
            renewals: &renewals,
            awaited,
            clock: &clock,
            token: &token,
        };
        tokio::select! {
            () = expiry.run() => {}
            indexes = script.played() => assert_eq!(indexes, [0, 9, 0, 9, 4, 5]),
        }
        assert!(written.0.lock().is_empty(), "nothing was over yet");
        let (script, begun) = (rpc::Script::new([list(9, &["a"]), list(4, &["b"])]), Instant::now());
        let expiry = Expiry { query: &script, ..expiry };
        tokio::select! {
            () = expiry.run() => {}
            () = async { while written.0.lock().is_empty() { sleep(Duration::from_secs(1)).await } } => {}
        }
        assert!((20..=22).contains(&begun.elapsed().as_secs()));
        let destroys = Command::SessionDestroy { tenancy: Tenancy::default(), id: "b".into() };
        assert_eq!(written.0.lock()[0], Command::Batch(vec![destroys]));
    }
}
