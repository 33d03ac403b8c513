//! The state that all requests of an agent share.

use crate::{
    Name, Request,
    costs::Costs,
    lanes::{GRANT_TIMEOUT, Lanes},
    memory::Memory,
    reserve::Reserves,
    ticket,
    top::{Change, Tables, Top, Usage},
    writes::Writes,
};
use ahash::RandomState;
use parking_lot::Mutex;
use std::{
    convert::Infallible,
    hash::Hash,
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tokio::{sync::Notify, time::Instant};
use types::{SecretToken, Str};

/// The route under which TLS handshakes are counted.
const HANDSHAKE: &str = "tls";

/// What the agent's machine has.
#[derive(Clone, Copy, Debug)]
pub struct Resources {
    /// The processors that the agent may use.
    pub cores: usize,
    /// The bytes of memory that it may use.
    pub memory_limit: u64,
    /// Measures the bytes that it uses.
    pub memory_used: fn() -> Option<u64>,
}

impl Default for Resources {
    /// One core and unlimited memory, whatever the real machine has.
    fn default() -> Self {
        Self { cores: 1, memory_limit: u64::MAX, memory_used: || None }
    }
}

impl Resources {
    /// Those of this process, within the limits of its control group.
    pub fn of_process() -> Self {
        Self {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory_limit: platform::host::memory_limit().unwrap_or(u64::MAX),
            memory_used: || {
                let usage = platform::host::usage();
                usage.anonymous.or(usage.resident)
            },
        }
    }
}

/// The current load, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Levels {
    /// Costly requests that run or wait.
    pub costly: usize,
    /// Bytes of large requests and responses in flight.
    pub held_bytes: u64,
    /// Requests that any limit has refused since the start.
    pub refused: u64,
}

type IsKnown = dyn Fn(&SecretToken) -> bool + Send + Sync;

/// Shares an agent's processors and memory among its callers.
pub struct Governor {
    hasher: RandomState,
    is_known: OnceLock<Box<IsKnown>>,
    lanes: Mutex<Lanes>,
    /// Notified when a lane is granted.
    granted: Notify,
    refused: AtomicU64,
    refusal: Notify,
    pub(crate) costs: Costs,
    pub(crate) memory: Arc<Memory>,
    pub(crate) reserves: Mutex<Reserves>,
    pub(crate) tables: Tables,
    pub(crate) writes: Writes,
}

impl Governor {
    /// `seed` keeps callers from choosing names that collide in its tables.
    pub fn new(resources: Resources, seed: [u64; 4]) -> Arc<Self> {
        let Resources { cores, memory_limit, memory_used } = resources;
        let hasher = RandomState::with_seeds(seed[0], seed[1], seed[2], seed[3]);
        Arc::new(Self {
            // A quarter of the cores stays free for other work. On one core, the operating system divides the time.
            lanes: Mutex::new(Lanes::new(cores - cores.div_ceil(4))),
            is_known: OnceLock::new(),
            granted: Notify::new(),
            refused: AtomicU64::new(0),
            refusal: Notify::new(),
            costs: Costs::default(),
            memory: Arc::new(Memory::new(memory_limit, memory_used)),
            reserves: Mutex::default(),
            tables: Tables::new(cores, hasher.clone(), Instant::now()),
            writes: Writes::default(),
            hasher,
        })
    }

    /// Gives each token that `is_known` a share of its own, apart from the other callers at its address. Only the first call has an effect.
    pub fn verify_tokens(&self, is_known: impl Fn(&SecretToken) -> bool + Send + Sync + 'static) {
        self.is_known.get_or_init(|| Box::new(is_known));
    }

    /// Requests with the same caller have one share.
    pub(crate) fn caller(&self, Request { origin, token, .. }: &Request) -> u64 {
        let is_known = !token.is_empty() && self.is_known.get().is_some_and(|is_known| is_known(token));
        self.hash((origin.source, is_known.then_some(token), origin.is_urgent))
    }

    /// Runs `work` as `request`: measures it, and gives it the turns that it asks [`current`](crate::current) for.
    #[inline]
    pub fn serve<F: Future>(
        self: &Arc<Self>,
        request: Request,
        work: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        ticket::serve(self.clone(), request, work)
    }

    /// Runs a TLS handshake as a request of `address`. It may wait for a turn, but is never refused, because an urgent request may follow.
    pub async fn handshake<F: Future>(self: &Arc<Self>, address: Option<IpAddr>, work: F) -> F::Output {
        let mut request =
            Request::new(address.map(|address| address.to_canonical()), Str::new_static(HANDSHAKE));
        // The cost depends on this agent's key, not on the caller.
        (request.kind, request.origin.is_urgent) = (self.hash(HANDSHAKE), true);
        let exempt = async {
            crate::current::exempt();
            work.await
        };
        self.serve(request, exempt).await
    }

    /// The bytes that large requests and responses share.
    pub fn budget(&self) -> u64 {
        self.memory.budget
    }

    /// Counts requests that did not go through [`Self::serve`], because they were refused or answered at once.
    pub fn count(&self, request: &Request, name: Option<&Name>, usage: Usage) {
        self.count_refusals(usage.refused);
        self.tables.add(
            self.tables.shard(),
            (request, name),
            &Change { usage, unblocked: 0 },
            Instant::now(),
        );
    }

    /// A hash for [`Request::kind`].
    pub fn hash(&self, value: impl Hash) -> u64 {
        self.hasher.hash_one(value)
    }

    /// What the heaviest callers have used lately. The tokens are secrets, and the same one may have several rows.
    pub fn top(&self) -> Top<SecretToken> {
        self.tables.top(Instant::now())
    }

    /// The current load.
    pub fn levels(&self) -> Levels {
        Levels {
            costly: self.lanes.lock().seats(),
            held_bytes: self.memory.held(),
            refused: self.refused.load(Relaxed),
        }
    }

    /// Waits until a request has been refused since the last call returned. For one waiter; cancel safe.
    pub async fn refusal(&self) {
        self.refusal.notified().await;
    }

    /// Passes on the turns that were not taken. It must run for as long as requests do.
    pub async fn supervise(&self) -> Infallible {
        loop {
            self.granted.notified().await;
            while self.lanes.lock().seats() > 0 {
                tokio::time::sleep(GRANT_TIMEOUT).await;
                self.with_lanes(|lanes| lanes.expire(Instant::now()));
            }
        }
    }

    pub(crate) fn count_refusals(&self, count: u64) {
        if count > 0 {
            self.refused.fetch_add(count, Relaxed);
            self.refusal.notify_one();
        }
    }

    /// Changes the lanes, and grants those that are free afterwards.
    pub(crate) fn with_lanes<T>(&self, change: impl FnOnce(&mut Lanes) -> T) -> T {
        let mut lanes = self.lanes.lock();
        let (result, now) = (change(&mut lanes), Instant::now());
        let granted: Vec<_> = std::iter::from_fn(|| lanes.grant(now)).collect();
        drop(lanes);
        for waker in granted {
            self.granted.notify_one();
            waker.wake();
        }
        result
    }
}
