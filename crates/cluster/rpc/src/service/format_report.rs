//! Reports which storage format versions the servers of this datacenter have written.

use super::{ServerSide, Service, routing::unexpected};
use crate::{
    envelope::{Body, Envelope},
    message::{FormatReport, RaftServer, Response, ServerFormat},
};
use futures_util::future::join_all;
use runtime::BoxFuture;
use types::{
    RequestError, SecretToken, Str,
    format::{FORMAT, TAGGED},
};

impl Service {
    /// Returns the format report of `datacenter` (`None` for the local one).
    ///
    /// # Errors
    /// The token lacks `operator:read`, or no server of format 4 answers.
    pub fn formats<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
    ) -> BoxFuture<'a, Result<FormatReport, RequestError>> {
        Box::pin(async move {
            let request = Envelope::new(datacenter, token, Body::Formats { local: false });
            let answer = self.ask_upgraded(request, TAGGED).await?;
            if let Response::Formats(report) = answer { Ok(report) } else { Err(unexpected(&answer)) }
        })
    }

    /// Collects the formats of every server in the Raft configuration, or with `local` only of this one. Needs no leader.
    pub(super) async fn format_report(
        &self,
        server: &ServerSide,
        token: &SecretToken,
        local: bool,
    ) -> Result<FormatReport, RequestError> {
        self.await_state(server).await?;
        if local {
            let (written, error) = match server.consensus.stored_format() {
                Ok(format) => (Some(format), Str::default()),
                Err(error) => (None, format!("cannot read its snapshot: {error}").into()),
            };
            let own = ServerFormat { name: Str::default(), supported: Some(FORMAT), written, error };
            return Ok(FormatReport { servers: vec![own], requirements: Vec::new() });
        }
        let members = server.consensus.configuration().servers;
        let mut servers = join_all(members.into_iter().map(|member| self.format_of(member, token))).await;
        servers.sort_by(|a, b| a.name.cmp(&b.name));
        // This scans the whole state, so it runs on a blocking thread.
        let store = catalog::Store::clone(&server.hub.load());
        let mut requirements = tokio::task::spawn_blocking(move || store.requirements())
            .await
            .map_err(|error| RequestError::Refused(format!("cannot read the state: {error}").into()))?;
        // The report can name objects of any kind, so showing names requires the permission to read snapshots.
        if self.permit_snapshot(server, token).is_err() {
            requirements.iter_mut().for_each(|objects| objects.names.clear());
        }
        Ok(FormatReport { servers, requirements })
    }

    async fn format_of(
        &self,
        RaftServer { id, name, address, .. }: RaftServer,
        token: &SecretToken,
    ) -> ServerFormat {
        // Raft does not know every server's name. The agent that asked looks the ID up among its members.
        let name = if name.is_empty() { uuid::Uuid::from_u128(id).to_string().into() } else { name };
        let request = Envelope::new(None, token, Body::Formats { local: true });
        let error = match self.ask_member(address, request, TAGGED).await {
            Ok(Response::Formats(mut report)) if report.servers.len() == 1 => {
                return ServerFormat { name, ..report.servers.remove(0) };
            }
            Ok(other) => unexpected(&other).to_string(),
            Err(error) => error.to_string(),
        };
        ServerFormat { name, error: error.into(), ..ServerFormat::default() }
    }
}
