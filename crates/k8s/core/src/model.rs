//! Shared support for the controllers' model tests: seeds, and an API server whose watch lags, fails and restarts.
//!
//! `PRAETOR_SIM_SEEDS` sets the number of histories per test, starting at `PRAETOR_SIM_FIRST_SEED`. `PRAETOR_SIM_SEED` replays a single one.

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

const SEEDS: u64 = 100;

/// The seeded random number generator of one history.
pub(crate) struct Random(ChaCha8Rng);

impl Random {
    pub(crate) fn below(&mut self, limit: usize) -> usize {
        self.0.random_range(0..limit)
    }

    pub(crate) fn one_in(&mut self, chances: usize) -> bool {
        self.below(chances) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

/// Runs the randomised test `history` once per seed. Panics at the first seed that fails, with the command to replay it.
pub(crate) fn run(history: fn(Random)) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = number("PRAETOR_SIM_FIRST_SEED").unwrap_or(0);
    let all = first..first + number("PRAETOR_SIM_SEEDS").unwrap_or(SEEDS);
    for seed in number("PRAETOR_SIM_SEED").map_or(all, |seed| seed..seed + 1) {
        let outcome = std::panic::catch_unwind(|| history(Random(ChaCha8Rng::seed_from_u64(seed))));
        assert!(outcome.is_ok(), "replay with: PRAETOR_SIM_SEED={seed} cargo test -p k8s-core model");
    }
}

/// A simulated API server's objects of one kind, by name, with a controller's watch on them.
pub(crate) struct Watched<T> {
    pub(crate) objects: BTreeMap<String, T>,
    /// The watch events not yet delivered to the controller, newest first.
    pending: Vec<(String, Option<T>)>,
    /// The controller's cached view of the objects. `None` until the initial list.
    pub(crate) cache: Option<BTreeMap<String, T>>,
}

impl<T> Default for Watched<T> {
    fn default() -> Self {
        Self { objects: BTreeMap::new(), pending: Vec::new(), cache: None }
    }
}

impl<T: Clone> Watched<T> {
    /// Stores an object, or deletes it if it is `None`.
    pub(crate) fn set(&mut self, name: &str, object: Option<T>) {
        match object.clone() {
            Some(object) => self.objects.insert(name.to_owned(), object),
            None => self.objects.remove(name),
        };
        self.pending.insert(0, (name.to_owned(), object));
    }

    /// Delivers the next watch event, or relists if the watch was `lost` or has not started. Returns the old and the new objects.
    pub(crate) fn advance(&mut self, lost: bool) -> (Vec<T>, Vec<T>) {
        let Some(cache) = self.cache.as_mut().filter(|_| !lost) else {
            self.pending.clear();
            let previous = self.cache.replace(self.objects.clone()).unwrap_or_default();
            return (previous.into_values().collect(), self.objects.values().cloned().collect());
        };
        let Some((name, new)) = self.pending.pop() else { return (Vec::new(), Vec::new()) };
        let old = match new.clone() {
            Some(new) => cache.insert(name, new),
            None => cache.remove(&name),
        };
        (Vec::from_iter(old), Vec::from_iter(new))
    }

    pub(crate) fn is_current(&self) -> bool {
        self.cache.is_some() && self.pending.is_empty()
    }
}
