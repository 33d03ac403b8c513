//! Signals, and the Windows events that stand for them.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub use unix::Signals;
#[cfg(windows)]
pub use windows::Signals;

/// A signal. Those without a Windows event never occur there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Signal {
    /// SIGINT; Ctrl+C, Ctrl+Break, or the stop of a service.
    Interrupt,
    /// SIGTERM; the console closes, or its system shuts down.
    Terminate,
    /// SIGHUP; the service control `paramchange`.
    Hangup,
    /// SIGQUIT.
    Quit,
    /// SIGUSR1.
    User1,
    /// SIGUSR2.
    User2,
    /// SIGALRM.
    Alarm,
}

impl Signal {
    /// The usual requests to exit.
    pub const STOP: [Self; 2] = [Self::Interrupt, Self::Terminate];

    /// Whether the parent has set it to be ignored, as nohup does.
    pub fn is_ignored(self) -> bool {
        cfg_select! {
            unix => { unix::is_ignored(self) }
            windows => { false }
        }
    }
}
