//! The platforms that have packages.

use anyhow::{Context, Result};

/// The oldest glibc that released binaries run on, which is that of RHEL 8.
pub(super) const GLIBC: super::program::Glibc = super::program::Glibc(2, 28);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum System {
    Glibc,
    Musl,
    MacOs,
    Windows,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Target {
    pub(super) system: System,
    /// The architecture as Rust and Linux name it.
    pub(super) architecture: &'static str,
}

impl Target {
    pub(super) const ALL: [Self; 6] = [
        Self { system: System::Glibc, architecture: "x86_64" },
        Self { system: System::Glibc, architecture: "aarch64" },
        Self { system: System::Musl, architecture: "x86_64" },
        Self { system: System::Musl, architecture: "aarch64" },
        Self { system: System::Windows, architecture: "x86_64" },
        Self { system: System::MacOs, architecture: "aarch64" },
    ];

    pub(super) fn parse(triple: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|target| target.triple() == triple);
        found.with_context(|| {
            format!("unknown target {triple}; valid targets: {}", Self::ALL.map(Self::triple).join(", "))
        })
    }

    pub(super) fn triple(self) -> String {
        let rest = match self.system {
            System::Glibc => "unknown-linux-gnu",
            System::Musl => "unknown-linux-musl",
            System::MacOs => "apple-darwin",
            System::Windows => "pc-windows-gnu",
        };
        format!("{}-{rest}", self.architecture)
    }

    /// The archive's file name, without the extension.
    pub(super) fn stem(self) -> String {
        let system = match self.system {
            System::Glibc => "linux",
            System::Musl => "linux-musl",
            System::MacOs => "macos",
            System::Windows => "windows",
        };
        format!("praetor-{}-{system}-{}", super::VERSION, self.architecture)
    }

    /// The architecture as Debian and container images name it.
    pub(super) fn debian_architecture(self) -> &'static str {
        if self.architecture == "x86_64" { "amd64" } else { "arm64" }
    }

    pub(super) fn is_linux(self) -> bool {
        matches!(self.system, System::Glibc | System::Musl)
    }

    pub(super) fn runs_here(self) -> bool {
        self.is_linux() && self.architecture == std::env::consts::ARCH
    }

    /// The binaries to ship for this target. `praetor-k8s` runs only on Linux.
    pub(super) fn binaries(self) -> &'static [&'static str] {
        if self.is_linux() { &super::BINARIES } else { &["praetor"] }
    }

    pub(super) fn file_name(self, binary: &str) -> String {
        format!("{binary}{}", if self.system == System::Windows { ".exe" } else { "" })
    }
}
