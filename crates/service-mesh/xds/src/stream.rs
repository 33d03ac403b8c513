//! The xDS stream of one proxy: handles its requests and pushes updates.

use crate::{
    proxy_snapshot::ProxySnapshot,
    server::Shared,
    service::next_request,
    status::{Entry, ProxyStatus, Refused},
    wire::{self, Message, Node},
};
use mesh::{Kind, PlanSession, Proxy, ProxyKind, Request, RequestOutcome, Resources, Session};
use proxy_plan::xds::DeltaDiscoveryResponse;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::Status;
use types::{Denial, NodeName, RequestError, SecretToken, Str};

/// The oldest supported Envoy version.
const OLDEST: (u64, u64) = (1, 31);
/// How often the token of a proxy is checked while its stream is idle.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long a stream that has asked to end if it is stuck may be so. A sidecar takes a stream that lasts twice as long for a working one.
const STUCK_MAX: Duration = Duration::from_secs(10);

struct Stream<'a> {
    shared: &'a Arc<Shared>,
    token: SecretToken,
    /// The proxy's current configuration; `None` until the proxy has identified itself.
    snapshot: Option<ProxySnapshot>,
    session: Protocol,
    status: Option<Entry>,
}

/// The protocol state of an xDS stream, for either Envoy or the built-in proxy.
enum Protocol {
    Envoy(Session),
    Plans(PlanSession),
}

impl Protocol {
    /// Handles a discovery request, or returns `None` if this stream does not serve its resource type. That is normal for the built-in
    /// proxy, which requests Envoy clusters only to detect an older agent.
    fn handle(&mut self, type_url: &str, request: Request) -> Option<RequestOutcome> {
        match self {
            Self::Envoy(session) => Some(session.handle_request(Kind::of_url(type_url)?, request)),
            Self::Plans(session) => {
                (type_url == proxy_plan::TYPE_URL).then(|| session.handle_request(request))
            }
        }
    }

    fn changed(&mut self) {
        match self {
            Self::Envoy(session) => session.changed(),
            Self::Plans(session) => session.changed(),
        }
    }

    fn next(&mut self, resources: &Resources) -> Option<DeltaDiscoveryResponse> {
        match self {
            Self::Envoy(session) => session.next(resources).map(wire::of_envoy),
            Self::Plans(session) => session.next(resources).map(wire::of_plans),
        }
    }

    fn is_current(&self) -> bool {
        match self {
            Self::Envoy(session) => session.is_current(),
            Self::Plans(session) => session.is_current(),
        }
    }

    fn rejections(&self) -> Vec<Refused> {
        let rejection =
            |kind: &str, why: &Str| Refused { kind: kind.into(), name: Str::default(), why: why.clone() };
        match self {
            Self::Envoy(session) => {
                session.refusals().map(|(kind, why)| rejection(kind.word(), why)).collect()
            }
            Self::Plans(session) => Vec::from_iter(session.refusal().map(|why| rejection("plan", why))),
        }
    }
}

/// Serves a proxy until it closes the stream. An error is the status to end the stream with.
///
/// The futures that handle events are boxed, so that an idle stream does not reserve memory for them.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    token: SecretToken,
    ends_if_stuck: bool,
    mut requests: grpc::Receiver,
    sender: grpc::Sender<DeltaDiscoveryResponse>,
) -> Result<(), Status> {
    let mut stream = Stream {
        shared: &shared,
        token,
        snapshot: None,
        session: Protocol::Envoy(Session::default()),
        status: None,
    };
    let mut token_check =
        tokio::time::interval_at(Instant::now() + TOKEN_CHECK_INTERVAL, TOKEN_CHECK_INTERVAL);
    let mut stuck_since = None;
    let mut had_rejections = false;
    loop {
        tokio::select! {
            () = shared.shutdown.wait() => return Err(Status::unavailable("the agent is shutting down")),
            request = next_request(&mut requests) => match request? {
                Some(request) => Box::pin(stream.handle_request(*request)).await?,
                None => return Ok(()),
            },
            () = changed(stream.snapshot.as_ref()) => Box::pin(stream.follow()).await?,
            _ = token_check.tick() => if let Some(snapshot) = &stream.snapshot {
                Box::pin(snapshot.authorize()).await.map_err(|e| denied(&e))?;
            },
            () = stuck_too_long(stuck_since) => if let Some(why) = stream.obstacle() {
                return Err(Status::failed_precondition(why));
            },
        }
        Box::pin(stream.send_updates(&sender)).await?;
        stream.publish_status();
        if ends_if_stuck {
            // The sidecar sees each NACK, but no message says that the rejected resource is gone. The end of the stream does.
            let has_rejections = !stream.session.rejections().is_empty();
            if std::mem::replace(&mut had_rejections, has_rejections) && !has_rejections {
                return Ok(());
            }
            stuck_since = stream.obstacle().map(|_| stuck_since.unwrap_or_else(Instant::now));
        }
    }
}

async fn stuck_too_long(since: Option<Instant>) {
    match since {
        Some(since) => Box::pin(tokio::time::sleep_until(since + STUCK_MAX)).await,
        None => std::future::pending().await,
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
        RequestError::RateLimited(text) => return Status::resource_exhausted(text.as_str()),
        RequestError::PermissionDenied(text) => text.to_string(),
        other => other.to_string(),
    };
    match Denial::of(error).is_some_and(Denial::is_unauthenticated) {
        true => Status::unauthenticated(format!("unauthenticated: {text}")),
        false => Status::permission_denied(text),
    }
}

impl Stream<'_> {
    fn obstacle(&self) -> Option<String> {
        self.snapshot.as_ref()?.obstacle()
    }

    async fn handle_request(&mut self, message: Message) -> Result<(), Status> {
        let Message { node, type_url, request } = message;
        let is_first = self.snapshot.is_none();
        if is_first {
            let node =
                node.ok_or_else(|| Status::invalid_argument("the first request must identify the node"))?;
            self.begin(&node)?;
        }
        match self.session.handle(&type_url, request) {
            None => tracing::debug!(%type_url, "a proxy requested a resource type that is not served"),
            Some(RequestOutcome::Refused(why)) => {
                let proxy = self.snapshot.as_ref().map_or("", |snapshot| snapshot.proxy.id.as_str());
                match Kind::of_url(&type_url) {
                    Some(kind) => tracing::warn!(
                        proxy,
                        ?kind,
                        "a proxy refused a part of its configuration and keeps the old one: {why}"
                    ),
                    None => tracing::warn!(proxy, "a proxy rejected some of its plans: {why}"),
                }
            }
            Some(RequestOutcome::Subscribed | RequestOutcome::Acked | RequestOutcome::Stale) => {}
        }
        match &mut self.snapshot {
            Some(snapshot) if is_first => {
                let room = overload::current::prepare(overload::LARGE_BYTES, || None::<()>);
                room.await.map_err(|error| denied(&error))?;
                snapshot.update().await.map_err(|error| denied(&error))?;
                // A proxy that is connected waits for its turn, but keeps its stream.
                overload::current::exempt();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn begin(&mut self, node: &Node) -> Result<(), Status> {
        if node.id.is_empty() {
            return Err(Status::invalid_argument("node.id is missing: it is the id of a registered proxy"));
        }
        let kind = match (node.plan_format.as_str(), node.plan_format.parse()) {
            ("", _) => ProxyKind::Envoy,
            (_, Ok(format)) => ProxyKind::planned(format, true),
            (_, Err(_)) => {
                let text =
                    format!("{} in the node's metadata must be a positive number", proxy_plan::FORMAT_KEY);
                return Err(Status::invalid_argument(text));
            }
        };
        let built_in = kind != ProxyKind::Envoy;
        if built_in {
            self.session = Protocol::Plans(PlanSession::default());
        }
        let envoy_version = node.version.filter(|_| !built_in);
        if let Some((major, minor, _)) = envoy_version
            && (major, minor) < OLDEST
        {
            let text = format!("Envoy {major}.{minor} is too old and is not supported by Consul");
            return Err(Status::invalid_argument(text));
        }
        let own = &self.shared.config.node_name;
        let name = if node.node_name.is_empty() { own } else { &node.node_name };
        tracing::debug!(proxy = %node.id, node = %name, "proxy connected");
        let version = envoy_version.map(|(major, minor, patch)| format!("{major}.{minor}.{patch}"));
        self.status = Some(self.shared.statuses.add(ProxyStatus {
            id: node.id.clone(),
            node: name.clone(),
            tenancy: self.shared.config.tenancy.named(&node.partition, &node.namespace),
            version: if built_in { node.praetor_version.clone() } else { version.unwrap_or_default().into() },
            built_in,
            since_ms: self.shared.clock.unix_ms(),
            ..ProxyStatus::default()
        }));
        let proxy = Proxy {
            node: NodeName::from(name.clone()),
            id: node.id.clone(),
            tenancy: self.shared.config.tenancy.named(&node.partition, &node.namespace),
            version: envoy_version,
            tracer: node.tracer.clone(),
            given: None,
            kind,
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

    async fn send_updates(&mut self, sender: &grpc::Sender<DeltaDiscoveryResponse>) -> Result<(), Status> {
        while let Some(resources) = self.snapshot.as_ref().and_then(|snapshot| snapshot.resources.as_ref())
            && let Some(response) = self.session.next(resources)
        {
            overload::current::respond(prost::Message::encoded_len(&response), false);
            if sender.send(response).await.is_err() {
                return Err(Status::unavailable("the proxy is not reading responses"));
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
            s.refused = [self.session.rejections(), now.refused].concat();
        });
    }
}

pub(crate) fn status(snapshot: &ProxySnapshot) -> ProxyStatus {
    let resources = snapshot.resources.as_ref();
    let count = |kind: Kind| (kind_name(kind), resources.map_or(0, |r| r.of_kind(kind).count()));
    let left_out = resources.into_iter().flat_map(|r| &r.refused);
    let certificates = snapshot.certificate_problems();
    ProxyStatus {
        id: snapshot.proxy.id.clone(),
        node: snapshot.proxy.node.0.clone(),
        tenancy: snapshot.proxy.tenancy.clone(),
        service: snapshot.service.clone().unwrap_or_default(),
        certificate_end: snapshot.certificate_end(),
        current: !snapshot.is_stale && !snapshot.has_lost_token() && certificates.is_empty(),
        resources: Kind::ALL.into_iter().map(count).filter(|(_, n)| *n > 0).collect(),
        refused: left_out
            .map(|(kind, name, why)| Refused { kind: kind_name(*kind), name: name.clone(), why: why.into() })
            .chain(certificates)
            .collect(),
        ..ProxyStatus::default()
    }
}

fn kind_name(kind: Kind) -> Str {
    Str::new_static(kind.word())
}
