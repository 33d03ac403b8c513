//! The traits that HTTP, DNS, anti-entropy and leader duties use.

use crate::{
    Service,
    blocking::Found,
    message::{AutoConfigRequest, AutoConfigured, DeskAnswer, DeskRequest, Enrolled, FederationView},
    migration::{HttpCall, HttpReply},
    report::AutopilotReport,
};
use acl::Permission;
use runtime::BoxFuture;
use std::{sync::Arc, time::Duration};
use types::{
    RequestError, SecretToken, Str,
    ca::{CaAnswer, CaRequest},
    command::{Command, CommandResponse},
    login::{LoginAnswer, LoginRequest},
    peering::{PeeringAnswer, PeeringRequest},
    query::{Query, QueryMeta, QueryOptions, QueryResponse},
};

/// Writes.
pub trait Writer: Send + Sync + 'static {
    /// Proposes `command` in `datacenter` (`None` = the agent's own) and answers once it is applied, with the log index.
    /// [`CommandResponse::Refused`] is turned into [`RequestError::Refused`]. Once started it runs to the end: dropping the
    /// future does not take the write back.
    fn submit(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        command: Command,
    ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>>;
}

/// The certificate authority.
pub trait Authority: Send + Sync + 'static {
    /// Has the leader of `datacenter` (`None` = the agent's own) do what only it can. Asking again for the same is harmless.
    fn authority(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        request: CaRequest,
    ) -> BoxFuture<'_, Result<CaAnswer, RequestError>>;

    /// What a token has to permit to have this request signed.
    ///
    /// # Errors
    /// It is for nobody that could be named.
    fn needs(&self, csr: &str) -> Result<Permission, RequestError> {
        let _ = csr;
        Err(acl::denied())
    }
}

/// What the [`Service`] needs from the parts of the agent that start after it.
///
/// Until [`Service::set_server_tasks`] is called, requests that need one of these fail. Client agents are asked only for
/// [`Self::format_refusal`].
pub trait ServerTasks: Send + Sync + 'static {
    /// Serves a request for the gossip pools: user events, coordinates and the keyring.
    ///
    /// # Errors
    /// The request is invalid; nothing was done.
    fn gossip(&self, request: DeskRequest) -> BoxFuture<'_, Result<DeskAnswer, RequestError>>;

    /// Performs a login, or validates and stores an auth method or binding rule. It reads and writes through `service`.
    ///
    /// # Errors
    /// The credentials or the object are invalid, or the write failed.
    fn login<'a>(
        &'a self,
        service: &'a Service,
        token: SecretToken,
        request: LoginRequest,
    ) -> BoxFuture<'a, Result<LoginAnswer, RequestError>>;

    /// Serves an authorized peering operation on the leader.
    ///
    /// # Errors
    /// The request is invalid, the peer refuses it, or the write failed.
    fn peering(&self, request: PeeringRequest) -> BoxFuture<'_, Result<PeeringAnswer, RequestError>>;

    /// Verifies an intro token, and returns the settings and certificate of the client agent.
    ///
    /// # Errors
    /// `auto_config` is off, the request is invalid or denied, or a write failed.
    fn auto_config<'a>(
        &'a self,
        service: &'a Service,
        request: AutoConfigRequest,
    ) -> BoxFuture<'a, Result<AutoConfigured, RequestError>>;

    /// Signs an authorized request of an `auto_config` client for a new certificate.
    ///
    /// # Errors
    /// `auto_config` is off, or the CSR is refused.
    fn renew_certificate<'a>(
        &'a self,
        service: &'a Service,
        csr: Str,
    ) -> BoxFuture<'a, Result<Enrolled, RequestError>>;

    /// This server's view of the other datacenters.
    fn federation(&self) -> Option<FederationView>;

    /// Autopilot's report on the servers, while this one is the leader.
    fn autopilot(&self) -> Option<AutopilotReport>;

    /// Why a write in `format` must not be sent, if a live server could not decode it. The leader checks again before proposing.
    fn format_refusal(&self, format: u8) -> Option<Str>;

    /// The ACL bootstrap reset index that an operator supplied. It is used up if it equals `expected`.
    fn take_reset_index(&self, expected: u64) -> Option<u64>;
}

/// The servers of the Consul datacenter that this one is migrating from.
pub trait ConsulServers: Send + Sync + 'static {
    /// Sends `call` with `token`. A blocking query waits for at most `wait`.
    ///
    /// # Errors
    /// No response has come. [`RequestError::outcome`] says whether a write may have been applied.
    fn send<'a>(
        &'a self,
        token: &'a SecretToken,
        call: &'a HttpCall,
        wait: Duration,
    ) -> BoxFuture<'a, Result<HttpReply, RequestError>>;

    /// Completes once this server has the bridge's copy of what a write has changed. `before` is its state before that write.
    fn copied<'a>(
        &'a self,
        token: &'a SecretToken,
        call: &'a HttpCall,
        reply: &'a HttpReply,
        before: &'a catalog::Store,
    ) -> BoxFuture<'a, ()>;
}

/// A server's settings for a migration.
#[derive(Default)]
pub struct Migration {
    /// The token that alone may write what Consul owns. With an empty one, there is no migration.
    pub bridge: SecretToken,
    /// Where to forward requests for that data.
    pub consul: Option<Arc<dyn ConsulServers>>,
}

/// Tells what is wrong with an agent.
pub trait Observer: Send + Sync + 'static {
    /// This agent's observation as JSON, with only what `reader` may see.
    fn observe<'a>(&'a self, reader: &'a acl::Caller) -> BoxFuture<'a, Str>;
}

/// Reads.
pub trait Reader: Send + Sync + 'static {
    /// Answers `query`, blocking as `options` say. Cancel safe: dropping the future ends the wait everywhere.
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>>;

    /// Whether the rows of a read with these options cross the network.
    fn forwards(&self, _options: &QueryOptions) -> bool {
        false
    }

    /// Says that the next read of `query` will be repeated, so that following its changes pays at once.
    fn will_follow(&self, _query: &Query, _options: &QueryOptions) {}

    /// [`Self::query`] without copies of the query or the rows, if the local state answers it; `None` means "use [`Self::query`]".
    fn query_shared<'a>(
        &'a self,
        _query: &'a Query,
        _options: &'a QueryOptions,
    ) -> Option<BoxFuture<'a, Result<SharedResponse, RequestError>>> {
        None
    }

    /// Answers at once if that needs no waiting and no network (a local read on a server with `min_index` 0 that is stale, or
    /// whose read point needs no confirmation) and is not costly; `None` means "use [`Self::query`]".
    fn query_now(&self, query: &Query, options: &QueryOptions)
    -> Option<Result<QueryResponse, RequestError>>;

    /// For caches of encoded answers at the edge: what moves whenever the answer of `query` may have changed, valid
    /// under the freshness that `options` ask for, at once and without network; `None` when it cannot be told here.
    fn version_now(&self, query: &Query, options: &QueryOptions) -> Option<Version>;

    /// How fresh the state is from which a stale read with these options would be answered at once.
    fn contact_now(&self, _options: &QueryOptions) -> Option<Contact> {
        None
    }
}

/// What a stale answer says about its distance from the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Contact {
    /// As [`QueryMeta::known_leader`].
    pub known_leader: bool,
    /// As [`QueryMeta::last_contact`].
    pub last_contact: Duration,
}

/// A response whose rows are shared by all who waited for the same change.
#[derive(Debug)]
pub struct SharedResponse {
    /// Index and freshness.
    pub meta: QueryMeta,
    /// A version that the rows have at least, and that is as fresh as the read asks for.
    pub version: Option<Version>,
    pub(crate) found: Arc<Found>,
}

impl SharedResponse {
    /// The estimated size of the response.
    pub fn bytes(&self) -> usize {
        self.found.bytes
    }

    /// Copies the rows, unless nobody else has them.
    pub fn into_owned(self) -> QueryResponse {
        QueryResponse { meta: self.meta, result: Arc::unwrap_or_clone(self.found).result }
    }
}

/// What an answer depends on.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Version {
    /// The rows.
    pub state: u64,
    /// What the caller may see of them, as [`types::query::QueryMeta::rights`].
    pub rights: u64,
}
