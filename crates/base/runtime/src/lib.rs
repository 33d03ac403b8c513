//! Clock, seeded randomness, network and tasks: everything a shell would otherwise take from the outside world. With them what more
//! than one shell needs of the system around it: the service manager.
//!
//! Refuses to know any domain type. Monotonic time is tokio's (`tokio::time::Instant`), so that tests can pause it;
//! wall time comes from [`WallClock`]; sockets of the server port and of gossip come from [`Net`]; tasks are spawned
//! through [`Tasks`], which owns them until they end.

mod cancel;
mod clock;
mod control;
mod keepalive;
mod log_throttle;
mod net;
mod relay;
pub mod resolver;
mod rng;
mod service_manager;
mod spawner;
mod tasks;
pub mod wildcard;

pub use clock::{SystemClock, TestClock, WallClock};
pub use control::{SPARE_THREAD_IDLE, control_runtime};
pub use keepalive::detect_dead_peer;
pub use log_throttle::LogThrottle;
pub use net::{Datagram, Listener, Net, Stream, TokioNet};
pub use relay::Relay;
pub use rng::RngSeed;
pub use service_manager::{ServiceManager, ServiceState};
pub use spawner::Spawner;
pub use tasks::{Shutdown, Tasks, beside};

/// A boxed future, the return type of object-safe asynchronous traits.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
