//! An accepted connection, and its filter chain under the current configuration.

use crate::{
    drain::Role,
    shared::Shared,
    snapshot::{Chain, Snapshot},
};
use proxy_core::{
    connection::Connection,
    format::{Facts, Record},
};
use proxy_plan::{self as plan, Str};
use std::sync::Arc;

pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) facts: Connection,
    pub(crate) address: Str,
    pub(crate) role: Role,
}

impl Client {
    /// Selects the connection's filter chain again, from `snapshot`. Returns `None` if no chain matches, or if the chain's client
    /// authentication differs from that used in the connection's handshake.
    pub(crate) fn chain(&self, snapshot: &Snapshot) -> Option<Chain> {
        let chain = snapshot.by_address.get(&self.address)?.select(&self.facts)?;
        let wanted = chain.plan().tls.as_ref().map(|tls| &tls.clients);
        (wanted == self.facts.session.as_ref().map(|session| &session.auth)).then_some(chain)
    }

    pub(crate) fn has_listener(&self, snapshot: &Snapshot) -> bool {
        snapshot.by_address.contains_key(&self.address)
    }

    pub(crate) fn is_allowed_by(&self, chain: &plan::Chain) -> bool {
        chain.access.as_ref().is_none_or(|guard| guard.rules.allows(self.facts.caller(), None))
    }

    /// Writes a line about the connection to the access log of its chain.
    pub(crate) fn log(&self, chain: &Chain, record: &Record) {
        if let Some((sink, line)) = chain.log() {
            let facts = Facts::new(&self.facts, record, &self.shared.common.context.hostname);
            self.shared.common.logs.push(sink, &line.write(&facts), &self.shared.common.stats.global);
        }
    }
}
