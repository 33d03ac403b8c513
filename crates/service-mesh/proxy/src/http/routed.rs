//! Executes a route's action for a request that has been through the HTTP filters, and prepares the response.

use super::{
    body::Content,
    exchange::Exchange,
    forward::{self, Forwarded},
    source::Source,
    tunnel::Tunnel,
};
use crate::upstream::{Failure, UpstreamResponse};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, Version, header, response::Parts};
use hyper::upgrade::OnUpgrade;
use proxy_core::{
    admit::Admitted,
    decide::{Decision, Rules, final_status},
    format::Facts,
    head::{Head, text},
    headers::Expanded,
    reply::Reply,
    rewrite,
};
use proxy_plan::{
    Action, Destination, Forward, HeaderChanges, Headers, Protocol, Route, Share, Str, VirtualHost,
};
use rand::rngs::SmallRng;
use std::sync::Arc;

pub(super) type Prepared = (Parts, Content);

pub(super) fn local(exchange: &Exchange, reply: Reply, request: Option<&Head>) -> Prepared {
    let record = &mut exchange.state.lock().record;
    record.flag(reply.flag);
    record.details = reply.details;
    let is_malformed = reply.flag == "DPE";
    let (mut head, body) = reply.into_response(request).into_parts();
    if is_malformed && exchange.peer.activity.lock().current.strong_count() > 0 {
        // Close the connection, because after a malformed HTTP/1 request it is unclear where the next request starts.
        head.headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    (head, Content::Whole(body))
}

pub(super) struct Routed<'a> {
    exchange: &'a Arc<Exchange>,
    rules: Rules<'a>,
    request: &'a mut Admitted,
    decision: Decision,
    found: Option<(&'a VirtualHost, &'a Route)>,
    /// The selected weighted cluster.
    share: Option<&'a Share>,
    /// The session affinity cookies to set on the response, because the request lacked them.
    cookies: Vec<HeaderValue>,
    /// For a WebSocket upgrade: the handle to the client's connection, and the request as the access rules evaluated it.
    upgrade: Option<Box<(OnUpgrade, Admitted)>>,
}

impl<'a> Routed<'a> {
    pub(super) fn new(
        exchange: &'a Arc<Exchange>,
        rules: Rules<'a>,
        request: &'a mut Admitted,
        decision: Decision,
        upgrade: Option<OnUpgrade>,
    ) -> Self {
        let hosts = &rules.table.hosts;
        let found = decision.route.map(|(host, route)| (&hosts[host], &hosts[host].routes[route]));
        let upgrade =
            upgrade.filter(|_| request.head.websocket).map(|client| Box::new((client, request.clone())));
        rules.finish(&mut request.head);
        Self { exchange, rules, request, decision, found, share: None, cookies: Vec::new(), upgrade }
    }

    /// Runs the route's action. Returns the upstream's response, or a local reply from a filter or the route.
    pub(super) async fn run_action(
        &mut self,
        body: Source,
        mut rng: SmallRng,
    ) -> Result<UpstreamResponse, Reply> {
        if let Some(reply) = self.decision.reply.take() {
            return Err(*reply);
        }
        let (_, route) = self.found.ok_or_else(Reply::denied)?;
        match &route.action {
            Action::Respond(status, text) => {
                let body = Bytes::copy_from_slice(text.as_bytes());
                Err(Reply { body, ..Reply::new(final_status(*status), "", "", "direct_response") })
            }
            Action::Redirect(to) => Err(rewrite::redirect(&self.request.head, &route.matches.path, to)),
            Action::Forward(plan) => {
                let cluster = self.choose_cluster(plan, &mut rng);
                self.rewrite(route, plan)?;
                let hash = self.affinity(plan, &mut rng);
                forward::forward(
                    self.exchange,
                    Forwarded { plan, cluster, hash, rng },
                    &mut self.request.head,
                    body,
                )
                .await
            }
        }
    }

    fn choose_cluster(&mut self, plan: &'a Forward, rng: &mut SmallRng) -> Option<&'a Str> {
        let cluster = match &plan.to {
            Destination::Cluster(name) => name,
            Destination::Weighted(shares) => {
                self.share = rewrite::draw(shares, rng);
                &self.share?.cluster
            }
        };
        self.exchange.state.lock().record.cluster = Some(cluster.clone());
        Some(cluster)
    }

    /// The header changes of the weighted cluster, the route and the virtual host, in that order.
    fn header_changes(&self) -> impl Iterator<Item = &'a Headers> + use<'a> {
        let of_route = self.found.into_iter().flat_map(|(host, route)| [&route.headers, &host.headers]);
        self.share.map(|share| &share.headers).into_iter().chain(of_route)
    }

    fn rewrite(&mut self, route: &Route, plan: &Forward) -> Result<(), Reply> {
        let levels = self.header_changes();
        let head = &mut self.request.head;
        for level in levels {
            expand(self.exchange, &level.request, head, None).apply(&mut head.headers);
        }
        if let Some(host) = self.share.and_then(|share| share.host.as_ref()).or(plan.host.as_ref()) {
            rewrite::host(head, host);
        }
        if let Some(path) = &plan.path {
            rewrite::path(head, &route.matches.path, path)?;
        }
        self.exchange.note_request(|| head.clone());
        Ok(())
    }

    fn affinity(&mut self, plan: &Forward, rng: &mut SmallRng) -> Option<u64> {
        let client = self.request.client.or(self.rules.connection.remote.map(|from| from.ip()));
        let (hash, cookies) = rewrite::affinity(&plan.hash, &self.request.head, client, rng);
        self.cookies = cookies;
        hash
    }

    /// Prepares an upstream's response for the client: bridges gRPC to HTTP/1, completes a WebSocket upgrade, or streams the body.
    pub(super) async fn prepare_response(&mut self, answer: Result<UpstreamResponse, Reply>) -> Prepared {
        let head = &self.request.head;
        let bridges_grpc =
            self.rules.http.protocol == Protocol::Grpc && head.version != Version::HTTP_2 && head.is_grpc();
        let prepared = match answer {
            Err(reply) => Err(reply),
            Ok(answer) if bridges_grpc => {
                let bridged = Box::pin(forward::bridge(self.exchange, answer)).await;
                bridged.map(|(response, body)| (response, Content::Whole(body)))
            }
            Ok(answer) if answer.head.status.is_informational() => {
                self.open_tunnel(answer).ok_or_else(|| Failure::Protocol.reply())
            }
            Ok(UpstreamResponse { head: response, body, lease, .. }) => {
                let promised = text(response.headers.get(header::CONTENT_LENGTH)).parse().ok();
                Ok((response, Content::Upstream(body, lease, promised)))
            }
        };
        prepared.unwrap_or_else(|reply| local(self.exchange, reply, Some(&self.request.head)))
    }

    /// Prepares the WebSocket tunnel, which the client's connection runs once the upgrade response has been sent.
    fn open_tunnel(&mut self, mut answer: UpstreamResponse) -> Option<Prepared> {
        let (client, request) = *self.upgrade.take()?;
        let mut stages = std::mem::take(&mut self.decision.stages);
        stages.push(request);
        let tunnel = Tunnel {
            client,
            upstream: answer.head.extensions.remove()?,
            exchange: self.exchange.clone(),
            authorized: (stages, std::mem::take(&mut self.decision.tokens)),
            _lease: answer.lease,
        };
        *self.exchange.peer.tunnel.lock() = Some(Box::new(tunnel));
        Some((answer.head, Content::Whole(Bytes::new())))
    }

    pub(super) fn change_response_headers(self, response: &mut Parts) {
        let Parts { status, headers, .. } = response;
        for level in self.header_changes() {
            expand(self.exchange, &level.response, &self.request.head, Some((*status, headers)))
                .apply(headers);
        }
        for edit in self.decision.authorizer_headers {
            edit.apply(headers);
        }
        for (name, value) in self.decision.response_headers {
            headers.insert(name, value);
        }
        for cookie in self.cookies {
            headers.append(header::SET_COOKIE, cookie);
        }
    }
}

fn expand(
    exchange: &Exchange,
    changes: &HeaderChanges,
    request: &Head,
    response: Option<(StatusCode, &HeaderMap)>,
) -> Expanded {
    if changes.add.is_empty() && changes.remove.is_empty() {
        return Expanded::default();
    }
    let (state, hostname) = (exchange.state.lock(), &exchange.shared().common.context.hostname);
    let facts = Facts::new(&exchange.peer.client.facts, &state.record, hostname);
    Expanded::new(changes, &Facts { request: Some(request), response, ..facts })
}
