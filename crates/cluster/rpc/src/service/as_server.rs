//! A server's internal requests, which have no user token.

use super::Service;
use crate::ports::{Authority, Reader, Version, Writer};
use runtime::BoxFuture;
use std::sync::Arc;
use types::{
    RequestError, SecretToken,
    ca::{CaAnswer, CaRequest},
    command::{Command, CommandResponse},
    query::{Query, QueryOptions, QueryResponse},
};

/// The RPC service for a server's own tasks. Requests without a token have all permissions in this datacenter, and use the replication
/// token in other datacenters.
#[derive(Clone)]
pub struct AsServer(pub(super) Arc<Service>);

impl AsServer {
    fn token(&self, given: &SecretToken) -> SecretToken {
        if given.is_empty() { self.0.access.own_token().clone() } else { given.clone() }
    }
    fn options(&self, options: &QueryOptions) -> QueryOptions {
        QueryOptions { token: self.token(&options.token), ..options.clone() }
    }
}

impl Service {
    /// Returns a handle for this server's internal requests.
    pub fn as_server(self: &Arc<Self>) -> AsServer {
        AsServer(self.clone())
    }
}

impl Writer for AsServer {
    fn submit(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        command: Command,
    ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        self.0.submit(datacenter, &self.token(token), command)
    }
}

impl Reader for AsServer {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        self.0.query(query, self.options(&options))
    }
    fn query_now(
        &self,
        query: &Query,
        options: &QueryOptions,
    ) -> Option<Result<QueryResponse, RequestError>> {
        self.0.query_now(query, &self.options(options))
    }
    fn version_now(&self, query: &Query, options: &QueryOptions) -> Option<Version> {
        self.0.version_now(query, &self.options(options))
    }
}

impl Authority for AsServer {
    fn authority(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        request: CaRequest,
    ) -> BoxFuture<'_, Result<CaAnswer, RequestError>> {
        Authority::authority(&*self.0, datacenter, &self.token(token), request)
    }
}
