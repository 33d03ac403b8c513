//! Service manager notifications, using systemd's `sd_notify` protocol.

use platform::{
    service::monotonic_usec,
    socket::{SockAddr, Socket, unix},
};
use std::{
    ffi::{OsStr, OsString},
    io,
    time::Duration,
};

/// Write timeout, in case the service manager does not read.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// The lifecycle state of a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServiceState {
    /// The service is running.
    Ready,
    /// The service is reloading its configuration, and will be [`Self::Ready`] again.
    Reloading,
    /// The service is shutting down.
    Stopping,
}

/// The service manager that started this process. Without one, notifications are no-ops.
#[derive(Debug, Default)]
pub struct ServiceManager {
    socket: Option<(Socket, SockAddr)>,
    watchdog: Option<Duration>,
}

impl ServiceManager {
    /// Reads `NOTIFY_SOCKET`, `WATCHDOG_USEC` and `WATCHDOG_PID` from the environment of the process `pid`.
    ///
    /// # Errors
    /// `NOTIFY_SOCKET` is not a usable address on this system.
    pub fn of(pid: u32, variable: impl Fn(&str) -> Option<OsString>) -> io::Result<Self> {
        let Some(name) = variable("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
            return Ok(Self::default());
        };
        let socket = unix::datagram()?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        let number = |name| variable(name)?.to_str()?.parse::<u64>().ok();
        let own = number("WATCHDOG_PID").is_none_or(|watched_pid| watched_pid == u64::from(pid));
        let watchdog = number("WATCHDOG_USEC").filter(|usec| own && *usec > 0).map(Duration::from_micros);
        Ok(Self { socket: Some((socket, address(&name)?)), watchdog })
    }

    /// Returns the interval at which to call [`Self::alive`]: half the watchdog timeout. `None` if the watchdog is disabled.
    pub fn watchdog(&self) -> Option<Duration> {
        self.watchdog.map(|limit| limit / 2)
    }

    /// Reports a new state and a status text.
    pub fn tell(&self, state: ServiceState, status: &str) {
        // Read the clock only if there is a service manager to notify, because rustix's clock crashes under valgrind.
        if self.socket.is_some() {
            self.send(&message(Some(state), status, monotonic_usec().unwrap_or(0)));
        }
    }

    /// Updates the status text without changing the state.
    pub fn status(&self, status: &str) {
        self.send(&message(None, status, 0));
    }

    /// Sends a watchdog ping.
    pub fn alive(&self) {
        self.send("WATCHDOG=1");
    }

    fn send(&self, message: &str) {
        let Some((socket, to)) = &self.socket else { return };
        if let Err(error) = socket.send_to(message.as_bytes(), to) {
            tracing::warn!(%error, message, "failed to notify the service manager");
        }
    }
}

/// Parses the address of systemd's notify socket: a path, or `@name` in the abstract namespace.
fn address(name: &OsStr) -> io::Result<SockAddr> {
    match name.as_encoded_bytes() {
        [b'/', ..] => SockAddr::unix(name),
        [b'@', name @ ..] => SockAddr::unix(format!("\0{}", String::from_utf8_lossy(name))),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("NOTIFY_SOCKET is neither a path nor @name: {}", name.display()),
        )),
    }
}

fn message(state: Option<ServiceState>, status: &str, monotonic_usec: u64) -> String {
    let state = match state {
        None => String::new(),
        Some(ServiceState::Ready) => "READY=1\n".to_owned(),
        // The timestamp distinguishes this reload from earlier ones.
        Some(ServiceState::Reloading) => format!("RELOADING=1\nMONOTONIC_USEC={monotonic_usec}\n"),
        Some(ServiceState::Stopping) => "STOPPING=1\n".to_owned(),
    };
    // Replace line breaks in the status, because `sd_notify` treats each line as a separate `KEY=value` field.
    format!("{state}STATUS={}", status.replace(['\n', '\r'], " "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    };

    fn received(name: OsString, socket: &UnixDatagram) -> String {
        let manager = ServiceManager::of(7, |v| (v == "NOTIFY_SOCKET").then(|| name.clone())).unwrap();
        manager.tell(ServiceState::Ready, "all\nis well");
        let mut buffer = [0; 64];
        let n = socket.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..n]).into_owned()
    }

    #[test]
    fn files_and_abstract_names_are_reached() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        assert_eq!(received(path.into(), &socket), "READY=1\nSTATUS=all is well");
        let name = format!("praetor-test-{}", std::process::id());
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        assert_eq!(received(format!("@{name}").into(), &socket), "READY=1\nSTATUS=all is well");
        let error = ServiceManager::of(7, |_| Some("vsock:2:9".into())).unwrap_err();
        assert_eq!(error.to_string(), "NOTIFY_SOCKET is neither a path nor @name: vsock:2:9");
    }

    #[test]
    fn the_watchdog_applies_only_to_its_pid() {
        let of = |watched_pid: &'static str| {
            ServiceManager::of(7, move |v| match v {
                "NOTIFY_SOCKET" => Some("@none".into()),
                "WATCHDOG_USEC" => Some("3000000".into()),
                "WATCHDOG_PID" => (!watched_pid.is_empty()).then(|| watched_pid.into()),
                _ => None,
            })
            .unwrap()
            .watchdog()
        };
        let half = Some(Duration::from_millis(1500));
        assert_eq!([of("7"), of(""), of("8")], [half, half, None]);
    }

    #[test]
    fn a_reload_carries_its_time() {
        assert_eq!(
            message(Some(ServiceState::Reloading), "x", 42),
            "RELOADING=1\nMONOTONIC_USEC=42\nSTATUS=x"
        );
        assert_eq!(message(Some(ServiceState::Stopping), "x", 42), "STOPPING=1\nSTATUS=x");
        assert_eq!(message(None, "x", 42), "STATUS=x");
        assert!(monotonic_usec() > Some(0));
    }
}
