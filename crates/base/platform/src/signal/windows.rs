//! Maps Windows console events and service controls to signals.

use super::Signal;
use crate::service::windows::{RELOAD, STOP, is_service};
use std::io;
use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose, CtrlShutdown};

/// Receives the Windows events that correspond to signals.
pub struct Signals {
    interrupt: Option<(CtrlC, CtrlBreak)>,
    terminate: Option<(CtrlClose, CtrlShutdown)>,
    wants_hangup: bool,
}

impl Signals {
    /// Listens for these signals. Needs a runtime.
    pub fn new(wanted: &[Signal]) -> io::Result<Self> {
        let mut signals =
            Self { interrupt: None, terminate: None, wants_hangup: wanted.contains(&Signal::Hangup) };
        if wanted.contains(&Signal::Interrupt) {
            signals.interrupt = Some((windows::ctrl_c()?, windows::ctrl_break()?));
        }
        // A service ignores console events. It would otherwise see a shutdown twice, and the second signal would abort the graceful exit.
        if wanted.contains(&Signal::Terminate) && !is_service() {
            signals.terminate = Some((windows::ctrl_close()?, windows::ctrl_shutdown()?));
        }
        Ok(signals)
    }

    /// The next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        let interrupt = async {
            let (ctrl_c, ctrl_break) = self.interrupt.as_mut()?;
            tokio::select! {
                _ = ctrl_c.recv() => {}
                _ = ctrl_break.recv() => {}
                () = STOP.notified() => {}
            }
            Some(Signal::Interrupt)
        };
        let terminate = async {
            let (close, shutdown) = self.terminate.as_mut()?;
            tokio::select! {
                _ = close.recv() => {}
                _ = shutdown.recv() => {}
            }
            Some(Signal::Terminate)
        };
        tokio::select! {
            Some(signal) = interrupt => signal,
            Some(signal) = terminate => signal,
            () = RELOAD.notified(), if self.wants_hangup => Signal::Hangup,
            else => std::future::pending().await,
        }
    }
}
