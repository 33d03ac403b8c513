//! The scope and behavior of a drain.

use proxy_plan::{Direction, Listener};

/// The kind of client that a listener serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    /// A sidecar's inbound listener: the public listener, or the listener of an exposed path.
    Inbound,
    /// A sidecar's listener for its own application's calls to upstreams.
    Upstream,
    /// A gateway's listener, or the proxy's own readiness or metrics listener.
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

/// Which listeners a drain applies to.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Listeners {
    /// All listeners.
    #[default]
    All,
    /// A sidecar's inbound listeners.
    Inbound,
    /// All listeners except a sidecar's upstream listeners.
    Public,
}

/// How a proxy prepares to exit. HTTP clients are asked to close their connections.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Drain {
    /// The drained listeners.
    pub listeners: Listeners,
    /// Whether to close the listening sockets.
    pub stop_accepting: bool,
    /// Whether to reset idle TCP and WebSocket connections.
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
