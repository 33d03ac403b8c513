//! Interleaves the timed loads of two builds, so that a change in the machine's speed affects both alike.
//!
//! Each scenario has a thread, and one thread runs at a time. A scenario that never calls [`timed`] runs without interruption.

use crate::cpu;
use std::{
    cell::{Cell, RefCell},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    time::{Duration, Instant},
};

/// Shorter than the changes in the speed of a shared VM, and long beside one request.
const TURN: Duration = Duration::from_millis(100);

/// The channels to the other thread, which close when its scenario ends.
struct Partner {
    resume: SyncSender<()>,
    paused: Receiver<()>,
}

thread_local! {
    static PARTNER: RefCell<Option<Partner>> = const { RefCell::new(None) };
    static IS_TIMED: Cell<bool> = const { Cell::new(false) };
    static SERVERS: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
}

/// Runs `scenario` for both inputs, starting with the first.
pub fn alternate<T: Send>([first, second]: [T; 2], scenario: impl Fn(T) + Sync) {
    let ((resume_first, second_paused), (resume_second, first_paused)) = (sync_channel(1), sync_channel(1));
    let run = |input, partner| {
        PARTNER.set(Some(partner));
        scenario(input);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| run(first, Partner { resume: resume_second, paused: second_paused }));
        scope.spawn(|| {
            let _paused_or_ended = first_paused.recv();
            run(second, Partner { resume: resume_first, paused: first_paused });
        });
    });
}

/// Lets the other scenario run until it passes or ends. Returns whether it is still running.
fn pass() -> bool {
    PARTNER.with_borrow(|partner| {
        let Some(other) = partner else { return false };
        // Three idle servers take up to 6 % of a core, which would count against the build that idles more cheaply.
        migrate_servers(1);
        let is_running = other.resume.send(()).is_ok() && other.paused.recv().is_ok();
        migrate_servers(0);
        is_running
    })
}

fn migrate_servers(core: usize) {
    SERVERS.with_borrow(|servers| servers.iter().for_each(|pid| cpu::migrate(*pid, core)));
}

/// Waits until the other scenario has set up too, then interleaves the loads in `work` with its loads. While this one is paused, the
/// processes `servers` run on the load generator's core.
pub fn timed<T>(servers: Vec<u32>, work: impl FnOnce() -> T) -> T {
    SERVERS.set(servers);
    IS_TIMED.set(pass());
    let result = work();
    IS_TIMED.set(false);
    pass();
    result
}

/// Runs `work` while the other scenario stays paused, for loads that do not fit the machine twice.
pub fn exclusive<T>(work: impl FnOnce() -> T) -> T {
    let partner = PARTNER.take();
    let result = work();
    PARTNER.set(partner);
    result
}

/// The time of one load, without the turns of the other scenario.
pub struct Clock {
    earlier_turns: Duration,
    turn_began: Instant,
}

impl Clock {
    /// Begins the first turn.
    pub fn start() -> Self {
        Self { earlier_turns: Duration::ZERO, turn_began: Instant::now() }
    }

    /// The length of all turns so far.
    pub fn elapsed(&self) -> Duration {
        self.at(Instant::now())
    }

    /// The same at an instant of the current turn.
    pub fn at(&self, now: Instant) -> Duration {
        self.earlier_turns + (now - self.turn_began)
    }

    /// If so, the load waits for its outstanding responses and calls [`Self::pass`].
    pub fn is_turn_over(&self) -> bool {
        IS_TIMED.get() && self.turn_began.elapsed() >= TURN
    }

    /// Waits for the next turn.
    pub fn pass(&mut self) {
        self.pass_at(self.elapsed());
    }

    /// The same, but discards the time after `elapsed`.
    pub fn pass_at(&mut self, elapsed: Duration) {
        self.earlier_turns = elapsed;
        pass();
        self.turn_began = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    /// The order of setups (upper case) and turns. A scenario without turns has no timed load.
    fn order(first_turns: usize, second_turns: usize) -> String {
        let order = Mutex::new(String::new());
        let note = |name| order.lock().unwrap().push(name);
        alternate([('a', first_turns), ('b', second_turns)], |(name, turns)| {
            note(name.to_ascii_uppercase());
            if turns > 0 {
                timed(Vec::new(), || {
                    for _ in 0..turns {
                        note(name);
                        Clock::start().pass();
                    }
                });
            }
        });
        order.into_inner().unwrap()
    }

    #[test]
    fn loads_alternate_after_both_setups() {
        assert_eq!(order(3, 3), "ABababab");
    }

    #[test]
    fn a_scenario_continues_after_the_other_has_ended() {
        assert_eq!([order(0, 0), order(0, 2), order(2, 0), order(1, 5)], ["AB", "ABbb", "ABaa", "ABabbbbb"]);
    }

    #[test]
    fn exclusive_scenarios_do_not_overlap() {
        let order = Mutex::new(String::new());
        let note = |name| order.lock().unwrap().push(name);
        alternate(['a', 'b'], |name| {
            exclusive(|| {
                note(name.to_ascii_uppercase());
                timed(Vec::new(), || note(name));
            });
        });
        assert_eq!(*order.lock().unwrap(), "AaBb");
    }

    #[test]
    fn the_clock_stops_during_the_other_turn() {
        let (began, total) = (Instant::now(), Mutex::new(Duration::ZERO));
        alternate([(); 2], |()| {
            timed(Vec::new(), || {
                let mut clock = Clock::start();
                while !clock.is_turn_over() {
                    std::thread::yield_now();
                }
                clock.pass();
                *total.lock().unwrap() += clock.elapsed();
            });
        });
        assert!((2 * TURN..=began.elapsed()).contains(&total.into_inner().unwrap()));
    }
}
