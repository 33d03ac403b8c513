//! Makes the benchmarks of two builds take turns, so that a change in the machine's speed affects both alike.
//!
//! Each build's benchmark ("scenario") has a thread, and one thread runs at a time.
//! A scenario that never calls [`timed`] runs without interruption.

use crate::cpu;
use anyhow::{Result, anyhow};
use rustix::process::Signal;
use std::{
    cell::{Cell, RefCell},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    time::{Duration, Instant},
};

/// The length of a turn: shorter than the speed fluctuations of a shared VM, but much longer than one request.
const TURN: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Untimed,
    Timed,
}

/// The channels to the thread that benchmarks the other build. They close when that benchmark ends.
struct Partner {
    resume: SyncSender<Phase>,
    paused: Receiver<Phase>,
}

thread_local! {
    static PARTNER: RefCell<Option<Partner>> = const { RefCell::new(None) };
    static PHASE: Cell<Phase> = const { Cell::new(Phase::Untimed) };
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

/// Gives the next time slice to the other build's benchmark. Returns the phase that benchmark reached, or `None` if it has ended.
fn pass() -> Result<Option<Phase>> {
    PARTNER.with_borrow(|partner| {
        let Some(other) = partner else { return Ok(None) };
        set_paused(true)?;
        let phase = other.resume.send(PHASE.get()).ok().and_then(|()| other.paused.recv().ok());
        set_paused(false)?;
        Ok(phase)
    })
}

/// Pauses or resumes the servers, so that their background work does not run in the other build's time slice.
///
/// A single server is suspended. A cluster is moved to the load generator's core instead, because suspending it would trigger elections.
fn set_paused(is_paused: bool) -> Result<()> {
    SERVERS.with_borrow(|servers| match servers[..] {
        [only] => cpu::signal(only, if is_paused { Signal::STOP } else { Signal::CONT }),
        _ => servers.iter().try_for_each(|pid| cpu::migrate(*pid, usize::from(is_paused))),
    })
}

/// Runs the timed load `work`, alternating with the other build's timed load. It starts once both builds are ready, and returns once both
/// are done. The processes in `servers` are paused while the other build runs.
pub fn timed<T>(servers: Vec<u32>, work: impl FnOnce() -> Result<T>) -> Result<T> {
    SERVERS.set(servers);
    if pass()?.is_some() {
        PHASE.set(Phase::Timed);
    }
    let result = work();
    PHASE.set(Phase::Untimed);
    while pass()? == Some(Phase::Timed) {}
    result
}

/// Times a blocking call to the process `server`. The returned duration excludes the time slices of the other build.
pub fn timed_call<T: Send>(server: u32, call: impl FnOnce() -> Result<T> + Send) -> Result<(T, Duration)> {
    timed(vec![server], || {
        std::thread::scope(|scope| {
            let mut clock = Clock::start();
            let caller = scope.spawn(call);
            while !caller.is_finished() {
                clock.idle()?;
            }
            Ok((caller.join().map_err(|_panic| anyhow!("the timed call panicked"))??, clock.elapsed()))
        })
    })
}

/// Runs `work` while the other build's benchmark stays paused. Use it for loads so large that the machine cannot hold two at once.
pub fn exclusive<T>(work: impl FnOnce() -> T) -> T {
    let partner = PARTNER.take();
    let result = work();
    PARTNER.set(partner);
    result
}

/// A clock that runs only during this build's turns (time slices), and stops during the other build's.
pub struct Clock {
    earlier_turns: Duration,
    turn_began: Instant,
}

impl Clock {
    /// Starts timing this build's first turn (time slice).
    pub fn start() -> Self {
        Self { earlier_turns: Duration::ZERO, turn_began: Instant::now() }
    }

    /// Returns the total length of this build's turns so far, excluding the time that it was paused.
    pub fn elapsed(&self) -> Duration {
        self.at(Instant::now())
    }

    /// The total time that this build has run up to `now`, which must lie in its current turn.
    pub fn at(&self, now: Instant) -> Duration {
        self.earlier_turns + (now - self.turn_began)
    }

    /// Whether this build's time slice is over. The load generator must then wait for outstanding responses and call [`Self::pass`].
    pub fn is_turn_over(&self) -> bool {
        PHASE.get() == Phase::Timed && self.turn_began.elapsed() >= TURN
    }

    /// Sleeps for a millisecond or, if this build's turn is over, yields to the other build.
    pub fn idle(&mut self) -> Result<()> {
        if self.is_turn_over() {
            return self.pass();
        }
        std::thread::sleep(Duration::from_millis(1));
        Ok(())
    }

    /// Yields to the other build, and blocks until this build's next turn.
    pub fn pass(&mut self) -> Result<()> {
        self.pass_at(self.elapsed())
    }

    /// Yields to the other build. When this build resumes, its clock continues from `elapsed`.
    pub fn pass_at(&mut self, elapsed: Duration) -> Result<()> {
        self.earlier_turns = elapsed;
        pass()?;
        self.turn_began = Instant::now();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    /// Runs scenarios `a` and `b`, and returns a trace: upper case for a setup, lower case for a turn, and a dot for a teardown.
    fn order(first_turns: usize, second_turns: usize) -> String {
        let order = Mutex::new(String::new());
        let note = |name| order.lock().unwrap().push(name);
        alternate([('a', first_turns), ('b', second_turns)], |(name, turns)| {
            note(name.to_ascii_uppercase());
            if turns > 0 {
                let turn = |_| {
                    note(name);
                    Clock::start().pass()
                };
                timed(Vec::new(), || (0..turns).try_for_each(turn)).unwrap();
                note('.');
            }
        });
        order.into_inner().unwrap()
    }

    #[test]
    fn loads_alternate_after_both_setups() {
        assert_eq!(order(3, 3), "ABababab..");
    }

    #[test]
    fn the_longer_load_continues_alone() {
        assert_eq!(
            [order(0, 0), order(0, 2), order(2, 0), order(1, 5)],
            ["AB", "ABbb.", "ABaa.", "ABabbbbb.."]
        );
    }

    #[test]
    fn exclusive_scenarios_do_not_overlap() {
        let order = Mutex::new(String::new());
        let note = |name| order.lock().unwrap().push(name);
        alternate(['a', 'b'], |name| {
            exclusive(|| {
                note(name.to_ascii_uppercase());
                timed(Vec::new(), || Ok(())).unwrap();
                note(name);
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
                clock.pass()?;
                *total.lock().unwrap() += clock.elapsed();
                Ok(())
            })
            .unwrap();
        });
        assert!((2 * TURN..=began.elapsed()).contains(&total.into_inner().unwrap()));
    }
}
