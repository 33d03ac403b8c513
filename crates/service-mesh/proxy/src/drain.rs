//! Which connections a drain concerns, and what it does to them.

use proxy_plan::{Direction, Listener};

/// Who connects to a listener.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    /// The callers of a sidecar's service.
    Inbound,
    /// A sidecar's own application.
    Upstream,
    /// The clients of a gateway, probes and scrapers.
    Other,
}

impl Role {
    pub(crate) fn of(listener: &Listener) -> Self {
        match listener.direction {
            Some(Direction::Inbound) => Self::Inbound,
            Some(Direction::Outbound) if listener.edge.is_none() => Self::Upstream,
            _ => Self::Other,
        }
    }
}

/// A selection of listeners.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Listeners {
    /// Every one.
    #[default]
    All,
    /// Those for the callers of a sidecar's service.
    Inbound,
    /// All but those through which an application reaches its upstreams.
    Public,
}

/// How a proxy prepares to exit. HTTP clients are asked to close their connections.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Drain {
    /// The drained listeners.
    pub listeners: Listeners,
    /// They are closed.
    pub stop_accepting: bool,
    /// Their idle TCP and WebSocket connections are reset.
    pub ends_idle_tunnels: bool,
}

impl Drain {
    pub(crate) fn covers(self, role: Role) -> bool {
        match self.listeners {
            Listeners::All => true,
            Listeners::Inbound => role == Role::Inbound,
            Listeners::Public => role != Role::Upstream,
        }
    }
}
