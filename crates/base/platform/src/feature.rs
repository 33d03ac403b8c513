//! Which operating system has which feature.

use std::{fmt, io};

/// An operating system.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum Os {
    Linux,
    MacOs,
    Windows,
}

impl Os {
    /// The target operating system of this binary.
    pub const CURRENT: Self = cfg_select! {
        target_os = "linux" => { Self::Linux }
        target_os = "macos" => { Self::MacOs }
        windows => { Self::Windows }
    };
}

impl fmt::Display for Os {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Linux => "Linux",
            Self::MacOs => "macOS",
            Self::Windows => "Windows",
        })
    }
}

/// A feature that not every operating system supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "`describe` has their names")]
pub enum Feature {
    Envoy,
    HotRestart,
    NamedPipes,
    OsServiceChecks,
    Profiles,
    Syslog,
    TransparentProxy,
    UnixSockets,
}

impl Feature {
    /// Returns the feature's name, the systems that support it, and advice for other systems.
    fn describe(self) -> (&'static str, &'static [Os], &'static str) {
        use Os::{Linux, MacOs, Windows};
        match self {
            Self::Envoy => ("Envoy", &[Linux, MacOs], "use `connect proxy`"),
            Self::HotRestart => ("hot restart", &[Linux], "stop the old proxy first"),
            Self::NamedPipes => ("a named pipe", &[Windows], "use a Unix socket or TCP"),
            Self::OsServiceChecks => ("an os_service check", &[Windows], "use a script check"),
            Self::Profiles => ("this profile", &[Linux], "use the system's profiler"),
            Self::Syslog => {
                ("syslog", &[Linux, MacOs], "use log_file, or run as a service for the event log")
            }
            Self::TransparentProxy => {
                ("transparent mode", &[Linux], "set the mode \"direct\" and list the upstreams")
            }
            Self::UnixSockets => ("a Unix socket", &[Linux, MacOs], "use a TCP address"),
        }
    }

    /// Fails unless `os` supports this feature.
    pub fn require_on(self, os: Os) -> Result<(), Unsupported> {
        if self.describe().1.contains(&os) { Ok(()) } else { Err(Unsupported { feature: self, os }) }
    }

    /// Fails unless the current system supports this feature.
    pub fn require(self) -> Result<(), Unsupported> {
        self.require_on(Os::CURRENT)
    }

    pub(crate) fn missing(self) -> io::Error {
        Unsupported { feature: self, os: Os::CURRENT }.into()
    }
}

/// The error for a feature that an operating system does not support.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("{} is not supported on {os}; {}", feature.describe().0, feature.describe().2)]
pub struct Unsupported {
    feature: Feature,
    os: Os,
}

impl From<Unsupported> for io::Error {
    fn from(error: Unsupported) -> Self {
        Self::new(io::ErrorKind::Unsupported, error)
    }
}
