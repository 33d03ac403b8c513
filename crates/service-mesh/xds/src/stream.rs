//! The xDS stream of one proxy: handles its requests and pushes updates.

use crate::{
    proxy_snapshot::ProxySnapshot,
    server::Shared,
    service::next_request,
    status::{Entry, ProxyStatus, Refused},
    wire::{Message, Node, proto::DeltaDiscoveryResponse},
};
use mesh::{Heard, Kind, Proxy, Session};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::Status;
use types::{Denial, NodeName, RequestError, SecretToken, Str};

/// Oldest Envoy that understands what it is sent.
const OLDEST: (u64, u64) = (1, 31);
/// How often the token of a proxy is checked while its stream is idle.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(60);

struct Stream<'a> {
    shared: &'a Arc<Shared>,
    token: SecretToken,
    /// `None` until the proxy has identified itself.
    snapshot: Option<ProxySnapshot>,
    session: Session,
    status: Option<Entry>,
}

/// Serves a proxy until it closes the stream. An error is the status to end the stream with.
///
/// Whatever follows an event is boxed, so that an idle stream holds no room for it.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    token: SecretToken,
    mut requests: grpc::Receiver,
    sender: grpc::Sender<DeltaDiscoveryResponse>,
) -> Result<(), Status> {
    let mut stream =
        Stream { shared: &shared, token, snapshot: None, session: Session::default(), status: None };
    let mut token_check =
        tokio::time::interval_at(Instant::now() + TOKEN_CHECK_INTERVAL, TOKEN_CHECK_INTERVAL);
    loop {
        tokio::select! {
            () = shared.shutdown.wait() => return Err(Status::unavailable("the agent is shutting down")),
            request = next_request(&mut requests) => match request? {
                Some(request) => Box::pin(stream.handle_request(*request)).await?,
                None => return Ok(()),
            },
            () = changed(stream.snapshot.as_ref()) => Box::pin(stream.follow()).await?,
            _ = token_check.tick() => if let Some(snapshot) = &stream.snapshot {
                snapshot.authorize().await.map_err(|e| denied(&e))?;
            },
        }
        Box::pin(stream.send_updates(&sender)).await?;
        stream.publish_status();
    }
}

async fn changed(snapshot: Option<&ProxySnapshot>) {
    match snapshot {
        Some(snapshot) => snapshot.changed().await,
        None => std::future::pending().await,
    }
}

fn denied(error: &RequestError) -> Status {
    let text = match error {
        RequestError::PermissionDenied(text) => text.to_string(),
        other => other.to_string(),
    };
    match Denial::of(error).is_some_and(Denial::is_unauthenticated) {
        true => Status::unauthenticated(format!("unauthenticated: {text}")),
        false => Status::permission_denied(text),
    }
}

impl Stream<'_> {
    async fn handle_request(&mut self, message: Message) -> Result<(), Status> {
        let Message { node, type_url, request } = message;
        let is_first = self.snapshot.is_none();
        if is_first {
            let node =
                node.ok_or_else(|| Status::invalid_argument("the first request has to say who asks"))?;
            self.begin(&node)?;
        }
        let Some(kind) = Kind::of_url(&type_url) else {
            tracing::debug!(%type_url, "a proxy asks for something that it is not configured with");
            return Ok(());
        };
        if let Heard::Refused(why) = self.session.hear(kind, request) {
            let proxy = self.snapshot.as_ref().map_or("", |snapshot| snapshot.proxy.id.as_str());
            tracing::warn!(
                proxy,
                ?kind,
                "a proxy refused a part of its configuration and keeps the old one: {why}"
            );
        }
        match &mut self.snapshot {
            Some(snapshot) if is_first => match snapshot.update().await {
                Ok(_) => Ok(()),
                Err(error) => Err(denied(&error)),
            },
            _ => Ok(()),
        }
    }

    fn begin(&mut self, node: &Node) -> Result<(), Status> {
        if node.id.is_empty() {
            return Err(Status::invalid_argument("node.id is missing: it is the id of a registered proxy"));
        }
        if let Some((major, minor, _)) = node.version
            && (major, minor) < OLDEST
        {
            let text = format!("Envoy {major}.{minor} is too old and is not supported by Consul");
            return Err(Status::invalid_argument(text));
        }
        let own = &self.shared.config.node_name;
        let name = if node.node_name.is_empty() { own } else { &node.node_name };
        tracing::debug!(proxy = %node.id, node = %name, "proxy connected");
        let version = node.version.map(|(major, minor, patch)| format!("{major}.{minor}.{patch}"));
        self.status = Some(self.shared.statuses.add(ProxyStatus {
            id: node.id.clone(),
            node: name.clone(),
            version: version.unwrap_or_default().into(),
            since_ms: self.shared.clock.unix_ms(),
            ..ProxyStatus::default()
        }));
        let proxy = Proxy {
            node: NodeName::from(name.clone()),
            id: node.id.clone(),
            tenancy: self.shared.config.tenancy.named(&node.partition, &node.namespace),
            version: node.version,
            tracer: node.tracer.clone(),
            given: None,
            connections_only: false,
        };
        self.snapshot = Some(ProxySnapshot::new(self.shared.clone(), self.token.clone(), proxy));
        Ok(())
    }

    async fn follow(&mut self) -> Result<(), Status> {
        let Some(snapshot) = &mut self.snapshot else { return Ok(()) };
        if snapshot.follow().await.map_err(|e| denied(&e))? {
            self.session.changed();
        }
        Ok(())
    }

    /// Sends all responses that are due.
    async fn send_updates(&mut self, sender: &grpc::Sender<DeltaDiscoveryResponse>) -> Result<(), Status> {
        while let Some(resources) = self.snapshot.as_ref().and_then(|snapshot| snapshot.resources.as_ref())
            && let Some(response) = self.session.next(resources)
        {
            if sender.send(response.into()).await.is_err() {
                return Err(Status::unavailable("the proxy does not read"));
            }
        }
        Ok(())
    }

    /// Updates the proxy's entry in the status list.
    fn publish_status(&self) {
        let (Some(status), Some(snapshot)) = (&self.status, &self.snapshot) else { return };
        let now = self::status(snapshot);
        status.change(|s| {
            s.certificate_end = now.certificate_end;
            s.service = now.service;
            s.current = now.current && self.session.is_current();
            s.resources = now.resources;
            let whole = |(kind, why): (Kind, &Str)| Refused {
                kind: word(kind),
                name: Str::default(),
                why: why.clone(),
            };
            s.refused = self.session.refusals().map(whole).chain(now.refused).collect();
        });
    }
}

/// What follows about a proxy from its configuration.
pub(crate) fn status(snapshot: &ProxySnapshot) -> ProxyStatus {
    let resources = snapshot.resources.as_ref();
    let count = |kind: Kind| (word(kind), resources.map_or(0, |r| r.of_kind(kind).count()));
    let left_out = resources.into_iter().flat_map(|r| &r.refused);
    let certificates = snapshot.certificate_problems();
    ProxyStatus {
        id: snapshot.proxy.id.clone(),
        node: snapshot.proxy.node.0.clone(),
        service: snapshot.configured.service.clone().unwrap_or_default(),
        certificate_end: snapshot.certificate_end(),
        current: !snapshot.is_stale && certificates.is_empty(),
        resources: Kind::ALL.into_iter().map(count).filter(|(_, n)| *n > 0).collect(),
        refused: left_out
            .map(|(kind, name, why)| Refused { kind: word(*kind), name: name.clone(), why: why.into() })
            .chain(certificates)
            .collect(),
        ..ProxyStatus::default()
    }
}

pub(crate) fn word(kind: Kind) -> Str {
    Str::new_static(match kind {
        Kind::Secret => "secret",
        Kind::Cluster => "cluster",
        Kind::Endpoints => "endpoints",
        Kind::Listener => "listener",
        Kind::Route => "route",
    })
}
