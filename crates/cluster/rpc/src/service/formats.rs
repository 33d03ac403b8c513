//! Requests that others may not understand yet, and answers of servers that do not understand the state any more.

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
    /// Submits something that not every server understands.
    pub(super) async fn submit_new(
        &self,
        datacenter: Option<Str>,
        token: SecretToken,
        command: Command,
    ) -> Result<(u64, CommandResponse), RequestError> {
        let needs = command.facts().format;
        // A checker's heartbeat must not wait for an older server that joins. The leader decides, and no older one can decode it.
        if self.is_own(datacenter.as_deref())
            && !is_checker_report(&command)
            && let Some(why) = self.server_tasks.get().and_then(|tasks| tasks.format_refusal(needs))
        {
            return Err(RequestError::Refused(why));
        }
        self.submit_inner(datacenter, token, command, 0).await.map_err(|e| {
            // An older server answers `Malformed` to a command that it cannot decode.
            let RequestError::Malformed(_) = e else { return e };
            RequestError::Refused(Str::from(format!(
                "a server on the way does not understand format {needs}, which this write needs: upgrade the servers first; nothing was changed"
            )))
        })
    }

    /// Whether the leader has to answer, because this server applies nothing any more.
    pub(super) fn passes_on(server: &ServerSide, options: &QueryOptions) -> bool {
        server.consensus.is_stopped() && !server.answers_stale(options)
    }

    /// Lets the leader answer.
    pub(super) async fn read_from_leader(
        &self,
        server: &ServerSide,
        query: Query,
        options: QueryOptions,
    ) -> Result<QueryResponse, RequestError> {
        let hold = Instant::now() + self.config.hold;
        let answer_by = hold + self.wait(&options);
        let request = self.wire(Envelope::read(query, options));
        loop {
            let answer = match server.consensus.leadership().leader {
                Some(leader) => self.call_within(leader, &request, answer_by).await,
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

/// Whether every server understands it.
pub(super) fn is_for_all(command: &Command) -> bool {
    command.facts().format == FIRST
}

/// The answer to an older question, as one to the question that was meant.
pub(super) fn newer(answer: Response) -> Response {
    if let Response::Query(QueryResponse { meta, result }) = answer {
        Response::Query(QueryResponse { meta, result: result.newer() })
    } else {
        answer
    }
}
