//! Mixed-version handling: requests that older servers cannot decode, and reads on a server that has stopped applying the log.

use super::{ServerSide, Service, routing::unexpected};
use crate::{envelope::Envelope, facts::is_checker_report, message::Response};
use tokio::time::Instant;
use types::{
    RequestError, SecretToken, Str,
    command::{Command, CommandResponse},
    format::FIRST,
    query::{Query, QueryOptions, QueryResponse},
};

impl Service {
    /// Submits a command that older servers may not support.
    pub(super) async fn submit_new(
        &self,
        datacenter: Option<Str>,
        token: SecretToken,
        command: Command,
    ) -> Result<(u64, CommandResponse), RequestError> {
        let needs = command.facts().format;
        // Fail early if some server cannot apply the command. Heartbeats of external check agents are exempt, so that an older server that
        // is joining cannot block them. That is safe, because the leader repeats the check, and an older leader cannot decode the command
        // at all.
        if self.is_own(datacenter.as_deref())
            && !is_checker_report(&command)
            && let Some(why) = self.server_tasks.get().and_then(|tasks| tasks.format_refusal(needs))
        {
            return Err(RequestError::Refused(why));
        }
        self.submit_inner(datacenter, token, command, 0).await.map_err(|e| {
            // An older server answers `Malformed` to a command that it cannot decode.
            let RequestError::Malformed(_) = e else { return e };
            RequestError::Refused(Str::from(types::error::text::unknown_format(needs)))
        })
    }

    /// Whether a read must be forwarded to the leader because this server has stopped applying the log, or does not receive it.
    pub(super) fn forwards_reads(&self, server: &ServerSide, options: &QueryOptions) -> bool {
        // The internal token is valid only on this server.
        let is_relayed = self.relay(server).is_some() && options.token != *self.access.own_token();
        (server.consensus.is_stopped() || is_relayed) && !server.answers_stale(options)
    }

    pub(super) async fn read_from_leader(
        &self,
        server: &ServerSide,
        query: Query,
        options: QueryOptions,
    ) -> Result<QueryResponse, RequestError> {
        let hold = Instant::now() + self.config.hold;
        let attempt_deadline = hold + self.wait(&options);
        let request = self.wire(Envelope::read(query, options));
        loop {
            let answer = match server.consensus.leadership().leader {
                Some(leader) => self.call_towards(server, leader, &request, attempt_deadline).await,
                None => Err(RequestError::NoLeader),
            };
            match answer {
                Ok(Response::Query(response)) => return Ok(response),
                Ok(other) => return Err(unexpected(&other)),
                Err(e) if e.is_transient() => self.wait_for_leader(hold).await?,
                Err(e) => return Err(e),
            }
        }
    }
}

pub(super) fn is_supported_by_all(command: &Command) -> bool {
    command.facts().format == FIRST
}

/// Converts an older server's response to a fallback query into the result type of the original query.
pub(super) fn newer(answer: Response) -> Response {
    if let Response::Query(QueryResponse { meta, result }) = answer {
        Response::Query(QueryResponse { meta, result: result.newer() })
    } else {
        answer
    }
}
