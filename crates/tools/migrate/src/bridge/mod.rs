//! `migrate bridge`: lets Consul and Praetor serve one datacenter while its hosts move.
//!
//! The process that holds a lock in Consul runs three things: `mirror` for the catalog in both directions, the copy of what Consul owns, and
//! a heartbeat in Praetor, whose absence `doctor` reports.

mod mirror;
mod node;
mod plan;
mod queue;
mod session;
pub(crate) mod setup;
mod status;
mod watch;

pub use status::{Failures, State, Status, Work};

use crate::{Cluster, Error, Selection, copy, object::Kind};
use mirror::Mirror;
use runtime::WallClock;
use session::Session;
use setup::Phase;
use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    rc::{Rc, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The interval of renewals, and of attempts to get the lock.
const BEAT: Duration = Duration::from_secs(2);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const NEW_PHASE: &str = "the migration has entered another phase";
const RESTORED: &str = "a snapshot was restored in Praetor";

/// The clusters of one datacenter.
#[derive(Clone, Copy)]
pub struct Clusters<'a> {
    /// The old cluster.
    pub consul: &'a Cluster,
    /// The new one, with the token that its servers name in `acl.tokens.migration_bridge`.
    pub praetor: &'a Cluster,
    /// The new one without that token, to see that its servers refuse other writers.
    pub praetor_anonymous: &'a Cluster,
}

struct Bridge<'a> {
    clusters: Clusters<'a>,
    selection: Selection,
    clock: &'a dyn WallClock,
    print: &'a dyn Fn(&str),
    lock: Session<'a>,
    heartbeat: Session<'a>,
    /// The last state that was printed, and its reason.
    state: RefCell<(State, String)>,
    /// It exists while this process has the lock.
    mirror: RefCell<Weak<Mirror<'a>>>,
    is_copied: Cell<bool>,
    failures: &'a Failures,
}

/// Runs the bridge until `supervise` completes or the migration is finished, and passes each line of output to `print`.
/// `supervise` gets a function that returns the present status.
///
/// # Errors
/// The clusters are not set up for it, or no longer are. Failed requests are printed and repeated.
pub async fn run(
    clusters: Clusters<'_>,
    selection: Selection,
    clock: &dyn WallClock,
    supervise: impl AsyncFnOnce(&dyn Fn() -> Status),
    print: &dyn Fn(&str),
) -> Result<(), Error> {
    let failures = Failures::default();
    let bridge = Bridge {
        clusters,
        selection,
        clock,
        print,
        lock: Session::new(clusters.consul),
        heartbeat: Session::new(clusters.praetor),
        state: RefCell::default(),
        mirror: RefCell::default(),
        is_copied: Cell::new(false),
        failures: &failures,
    };
    let status = || bridge.status();
    let outcome = tokio::select! {
        outcome = bridge.persist() => outcome,
        () = supervise(&status) => Ok(()),
    };
    bridge.release().await;
    outcome
}

impl Bridge<'_> {
    fn say(&self, state: State, why: &str) {
        let (before, reason) = self.state.replace((state, why.to_owned()));
        if before != state || reason != why {
            let separator = if why.is_empty() { "" } else { ": " };
            (self.print)(&format!("{}{separator}{why}", state.name()));
        }
    }

    fn status(&self) -> Status {
        let mirror = self.mirror.borrow().upgrade();
        let work = mirror.map(|mirror| Work { lag: mirror.lag(), is_copied: self.is_copied.get() });
        Status { state: self.state.borrow().0, work, failures: self.failures.clone() }
    }

    async fn persist(&self) -> Result<(), Error> {
        loop {
            let attempt = match setup::phase(self.clusters.praetor).await {
                Ok(Phase::Finished) => {
                    self.say(State::Finished, "Praetor has taken over");
                    return Ok(());
                }
                Ok(phase) => self.attempt(phase).await,
                Err(error) => Err(error),
            };
            match attempt {
                Err(Error::Request(why)) => {
                    self.failures.lock.update(|count| count + u64::from(why != NEW_PHASE && why != RESTORED));
                    self.say(State::NotBridging, &why);
                }
                // After the take-over, Praetor rightly accepts other writers.
                Err(Error::Fatal(_))
                    if setup::phase(self.clusters.praetor).await.is_ok_and(|now| now == Phase::Finished) => {}
                Err(fatal @ Error::Fatal(_)) => return Err(fatal),
            }
            self.release().await;
            sleep(BEAT).await;
        }
    }

    /// A session that cannot be destroyed expires.
    async fn release(&self) {
        let _late =
            timeout(RELEASE_TIMEOUT, async { tokio::join!(self.heartbeat.end(), self.lock.end()) }).await;
    }

    async fn is_still(&self, phase: Phase) -> Result<bool, Error> {
        Ok(setup::phase(self.clusters.praetor).await? == phase)
    }

    async fn attempt(&self, phase: Phase) -> Result<Infallible, Error> {
        let Clusters { consul, praetor, .. } = self.clusters;
        // A standby learns of a mistake now, and not when it is needed.
        setup::verify(self.clusters).await?;
        let renewed = loop {
            let began = Instant::now();
            if self.lock.try_lock().await? {
                break began;
            }
            self.say(State::StandingBy, "another bridge has the lock");
            sleep(BEAT).await;
            if !self.is_still(phase).await? {
                return Err(Error::Request(NEW_PHASE.to_owned()));
            }
        };
        let lineage = setup::lineage(praetor).await?;
        let mirror = Rc::new(Mirror::new([consul, praetor], self.failures, self.print));
        self.mirror.replace(Rc::downgrade(&mirror));
        self.is_copied.set(false);
        let work = async {
            let verified = setup::verify(self.clusters).await?;
            session::destroy_all(praetor).await?;
            let mut selection = self.selection.clone();
            selection.exclude_kinds(&[Kind::Node, Kind::Service]);
            // Without forwarding, each cluster has its own logins.
            selection.has_logins = phase == Phase::Forwarding;
            if !verified.is_primary {
                // The primary's bridge copies these, and the servers replicate them.
                selection.is_local = true;
                selection.exclude_kinds(&[
                    Kind::Policy,
                    Kind::Role,
                    Kind::Config,
                    Kind::Partition,
                    Kind::Namespace,
                ]);
            }
            let copying = async {
                let mut print = |line: &str| (self.print)(line);
                copy::replicate((consul, praetor), selection, self.clock, &mut print, &self.is_copied)
                    .await?;
                self.is_copied.set(true);
                std::future::pending().await
            };
            tokio::select! {
                never = mirror.run(&verified.pairing) => match never {},
                failed = copying => failed,
            }
        };
        tokio::select! {
            biased;
            failed = self.beat(phase, lineage, renewed, &mirror) => failed,
            failed = work => failed,
        }
    }

    /// Keeps the lock, and the heartbeat while all is current. Fails before the lock can have passed to another process, also if only Praetor
    /// is out of reach, which it may not be for that process.
    async fn beat(
        &self,
        phase: Phase,
        lineage: u64,
        mut renewed: Instant,
        mirror: &Mirror<'_>,
    ) -> Result<Infallible, Error> {
        let mut failure = "no answer".to_owned();
        loop {
            let (began, end) = (Instant::now(), renewed + session::TTL);
            let step = async {
                if !self.is_still(phase).await? {
                    return Ok(Some(NEW_PHASE));
                }
                // The copy follows only Consul, so it would leave a token that the snapshot has revived.
                if setup::lineage(self.clusters.praetor).await? != lineage {
                    return Ok(Some(RESTORED));
                }
                if !self.lock.renew().await? {
                    return Ok(Some("the session of its lock has ended"));
                }
                let copy = (!self.is_copied.get())
                    .then(|| "keys, ACLs or config entries are not copied yet".to_owned());
                match setup::differing_roots(self.clusters).await?.or_else(|| mirror.problem()).or(copy) {
                    Some(problem) => self.say(State::NotCurrent, &problem),
                    None => {
                        self.heartbeat.keep().await?;
                        self.say(State::Current, "");
                    }
                }
                Ok(None)
            };
            match timeout_at(end, step).await {
                Ok(Ok(None)) => renewed = began,
                Ok(Ok(Some(why))) => return Err(Error::Request(why.to_owned())),
                Ok(Err(Error::Request(why))) => {
                    self.failures.lock.update(|count| count + 1);
                    failure = why;
                }
                Ok(Err(fatal @ Error::Fatal(_))) => return Err(fatal),
                Err(_elapsed) => {}
            }
            if timeout_at(renewed + session::TTL, sleep(BEAT)).await.is_err() {
                return Err(Error::Request(failure));
            }
        }
    }
}
