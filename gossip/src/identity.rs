//! Member identities for the failure detector.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr, SocketAddr},
};
use types::Str;

/// The maximum `bump`, which is encoded in six bytes.
const BUMP_MAX: u64 = (1 << 48) - 1;

/// Identifies one run of a member: 17 bytes on the wire (29 with IPv6).
///
/// Members are keyed by address. `bump` is a generation counter: of two identities at one address, the higher generation wins. `short` is a
/// hash of the name, which distinguishes a restarted member from a different member that reuses the address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId {
    ip: Ip,
    port: u16,
    short: u32,
    bump: u64,
}

/// An IPv6 or IPv4-mapped address, stored as two `u64` halves because the alignment of `u128` would pad every member table entry. The half
/// that usually differs comes first, to speed up comparisons.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Ip {
    low: u64,
    high: u64,
}

/// A member's IP address and port, used as its key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AddrKey(Ip, u16);

impl AddrKey {
    pub(crate) fn of(addr: SocketAddr) -> Self {
        Self(bits(addr.ip()), addr.port())
    }
    /// Hashes this address with a message's `kind` and `detail`, to give the key under which that message is queued for gossip.
    pub(crate) fn hashed(&self, kind: u8, detail: u32) -> u64 {
        let Self(Ip { low, high }, port) = self;
        let rest = u64::from(kind) << 48 | u64::from(*port) << 32 | u64::from(detail);
        crate::seal::fnv64(&[&high.to_be_bytes(), &low.to_be_bytes(), &rest.to_be_bytes()])
    }
}

fn bits(ip: IpAddr) -> Ip {
    let bits = match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    Ip { low: bits as u64, high: (bits >> 64) as u64 }
}

impl NodeId {
    /// Creates the identity of the member `name` at `addr`. `bump` must be higher than in every earlier run. Use the wall time at startup
    /// in milliseconds, or the last saved `bump` plus 1.
    pub fn new(addr: SocketAddr, name: &Str, bump: u64) -> Self {
        let hash = crate::seal::fnv64(&[name.as_bytes()]);
        Self {
            ip: bits(addr.ip()),
            port: addr.port(),
            short: (hash ^ (hash >> 32)) as u32,
            bump: bump.min(BUMP_MAX),
        }
    }
    pub(crate) fn from_wire(ip: IpAddr, port: u16, bump: u64, short: u32) -> Self {
        Self { ip: bits(ip), port, short, bump: bump.min(BUMP_MAX) }
    }
    /// Gossip address.
    pub fn addr(&self) -> SocketAddr {
        let bits = u128::from(self.ip.high) << 64 | u128::from(self.ip.low);
        SocketAddr::new(IpAddr::V6(Ipv6Addr::from_bits(bits)).to_canonical(), self.port)
    }
    /// The generation counter, which increases with each run.
    pub fn bump(&self) -> u64 {
        self.bump
    }
    pub(crate) fn key(&self) -> AddrKey {
        AddrKey(self.ip, self.port)
    }
    pub(crate) fn short(&self) -> u32 {
        self.short
    }
    /// The member's next identity after `bump`, or `None` if the counter is exhausted.
    pub(crate) fn after(&self, bump: u64) -> Option<Self> {
        let bump = bump.max(self.bump).checked_add(1).filter(|b| *b <= BUMP_MAX)?;
        Some(Self { bump, ..*self })
    }
    /// The same member's identity with the generation `bump`.
    pub(crate) fn with_bump(&self, bump: u64) -> Self {
        Self { bump, ..*self }
    }
    /// Whether both identities belong to the same member, regardless of generation.
    pub(crate) fn same_member(&self, other: &Self) -> bool {
        (self.ip, self.port, self.short) == (other.ip, other.port, other.short)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.addr(), self.bump)
    }
}

impl foca::Identity for NodeId {
    type Addr = AddrKey;
    fn renew(&self) -> Option<Self> {
        self.after(self.bump)
    }
    fn addr(&self) -> AddrKey {
        AddrKey(self.ip, self.port)
    }
    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.bump, self.short) > (other.bump, other.short)
    }
}
