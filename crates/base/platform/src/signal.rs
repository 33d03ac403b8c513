//! Unix signals and the equivalent Windows events.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub use unix::Signals;
#[cfg(windows)]
pub use windows::Signals;

/// A signal. Signals without an equivalent Windows event never occur on Windows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Signal {
    /// SIGINT. On Windows: Ctrl+C, Ctrl+Break, or a request to stop the service.
    Interrupt,
    /// SIGTERM. On Windows: the console closes, or the system shuts down.
    Terminate,
    /// SIGHUP. On Windows: the service control `paramchange`.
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
    /// The usual shutdown signals.
    pub const STOP: [Self; 2] = [Self::Interrupt, Self::Terminate];

    /// Whether the parent process set this signal to be ignored, as nohup does.
    pub fn is_ignored(self) -> bool {
        cfg_select! {
            unix => { unix::is_ignored(self) }
            windows => { false }
        }
    }
}
