//! Signals on Linux and macOS.

use super::Signal;
use rustix::process::Signal as Raw;
use std::{io, task::Poll};
use tokio::signal::unix::{self, SignalKind};

impl Signal {
    pub(crate) fn raw(self) -> Raw {
        match self {
            Self::Interrupt => Raw::INT,
            Self::Terminate => Raw::TERM,
            Self::Hangup => Raw::HUP,
            Self::Quit => Raw::QUIT,
            Self::User1 => Raw::USR1,
            Self::User2 => Raw::USR2,
            Self::Alarm => Raw::ALARM,
        }
    }
}

#[expect(unsafe_code, reason = "neither rustix nor nix reads an action without setting one")]
pub(super) fn is_ignored(signal: Signal) -> bool {
    // SAFETY: all zeros is a valid `sigaction`, and with a null new action the call only reports the current action.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal.raw().as_raw(), std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// A listener for signals. Once registered, a signal no longer ends the process, even after the listener is dropped.
pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Listens for these signals. Needs a runtime.
    pub fn new(wanted: &[Signal]) -> io::Result<Self> {
        let listen =
            |signal: &Signal| Ok((*signal, unix::signal(SignalKind::from_raw(signal.raw().as_raw()))?));
        wanted.iter().map(listen).collect::<io::Result<_>>().map(Self)
    }

    /// The next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        std::future::poll_fn(|cx| {
            let received = self
                .0
                .iter_mut()
                .find_map(|(signal, listener)| listener.poll_recv(cx).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
