//! Passes a request from proxy to proxy, as their plans and `proxy-core` say. An endpoint that is down fails at once.

use super::generate::{
    APPLICATION_PORT, BILLING, Mesh, Outcome, Outcomes, PROXY_PORT, Part, Probe, Site, UPSTREAM_PORT,
};
use http::{HeaderValue, Request, request::Parts};
use proxy_core::{
    admit::{Admitted, Arrival},
    authorize::Allowed,
    balance::{self, Balancer, Criteria},
    connection::{Connection, PeerCertificate, Session},
    decide::{Environment, Rules},
    format::{Facts, Record},
    headers::Expanded,
    names,
    rewrite::{self, draw},
    routing::Router,
};
use proxy_plan::{
    Action, Address, Cluster, Destination, Discovery, ForwardCert, Group, Handler, Http, Resource, Routes,
    Str,
};
use rand::{SeedableRng as _, seq::IteratorRandom as _};
use rand_chacha::ChaCha8Rng;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

/// The endpoints that the built-in proxy tries in one cluster.
const ATTEMPTS: usize = 3;

/// A proxy's SPIFFE ID, and its plans by key.
pub struct Configured {
    pub id: String,
    pub plans: BTreeMap<String, Resource>,
}

pub struct Network<'a> {
    pub mesh: &'a Mesh,
    /// In the order of the mesh's parts.
    pub proxies: Vec<Arc<Configured>>,
    pub down: BTreeSet<Ipv4Addr>,
}

/// The SNI and the SPIFFE ID of a TLS client.
type Client<'a> = Option<(&'a Str, &'a str)>;

struct Host(SocketAddr);

impl balance::Host for Host {
    fn key(&self) -> u64 {
        balance::key(&self.0.to_string())
    }
    fn active(&self) -> u64 {
        0
    }
}

fn refused(status: u16) -> Outcome {
    if status < 500 { Outcome::Refused(status) } else { Outcome::Failed }
}

/// One request on its way.
struct Call<'a> {
    network: &'a Network<'a>,
    rng: ChaCha8Rng,
    /// Which share of a split it takes.
    share: usize,
}

impl Network<'_> {
    /// The results of a probe for each share of a split.
    pub fn outcomes(&self, probe: &Probe) -> Outcomes {
        let request = Request::builder().method(probe.method).uri(&probe.path).header("host", "api");
        let request = if probe.is_canary { request.header("x-canary", "1") } else { request };
        let (request, ()) = request.body(()).expect("a request").into_parts();
        let send = |share| {
            let mut call =
                Call { network: self, rng: ChaCha8Rng::seed_from_u64(self.mesh.seed + share as u64), share };
            call.connect((self.mesh.parts[0].ip, UPSTREAM_PORT).into(), None, &request)
                .unwrap_or(Outcome::Failed)
        };
        [0, 1].map(send).into()
    }
}

impl<'a> Call<'a> {
    /// Returns `None` if no connection comes about.
    fn connect(&mut self, to: SocketAddr, client: Client<'_>, request: &Parts) -> Option<Outcome> {
        let Network { mesh, proxies, down } = self.network;
        let IpAddr::V4(ip) = to.ip() else { return None };
        if let Some(site) = mesh.parts.iter().map(|part| part.site).find(|site| site.balancer() == to) {
            let gateway =
                mesh.gateways(site).filter(|part| !down.contains(&part.ip)).choose(&mut self.rng)?;
            return self.connect((gateway.ip, PROXY_PORT).into(), client, request);
        }
        let served =
            |name: &str, site| Some(Outcome::Served(name.to_owned(), site, request.uri.path().to_owned()));
        match mesh.parts.iter().zip(proxies).find(|(part, _)| part.ip == ip) {
            _ if down.contains(&ip) => None,
            None => served("billing", Site::Home).filter(|_| BILLING.contains(&ip)),
            Some((Part { name, site, .. }, _)) if to.port() == APPLICATION_PORT => {
                served(name.split('-').next()?, *site)
            }
            Some((_, proxy)) => self.accept(proxy, to, client, request),
        }
    }

    fn accept(
        &mut self,
        proxy: &'a Configured,
        at: SocketAddr,
        client: Client<'_>,
        request: &Parts,
    ) -> Option<Outcome> {
        let listener = proxy.plans.values().find_map(|plan| match plan {
            Resource::Listener(one) if one.address.to_string() == at.to_string() => Some(one),
            _ => None,
        })?;
        let server_name = client.map(|(name, _)| name.to_ascii_lowercase().into());
        let mut connection = Connection {
            local: Some(at),
            remote: Some(at),
            server_name,
            looks_like_tls: client.is_some(),
            ..Connection::default()
        };
        let chain = listener.all_chains().nth(connection.select(listener)?)?;
        if let Some(tls) = &chain.tls {
            let peer =
                Some(PeerCertificate { uris: vec![client?.1.to_owned()], ..PeerCertificate::default() });
            connection.session = Some(Box::new(Session {
                auth: tls.clients.clone(),
                own_uri: proxy.id.as_str().into(),
                peer,
                ..Session::default()
            }));
            connection.identity()?;
        }
        match &chain.handler {
            Handler::Tcp(tcp) if chain.tls.is_none() => self.forward(
                proxy,
                tcp.cluster.as_ref().or(connection.server_name.as_ref())?,
                client,
                request,
            ),
            Handler::Http(http) => {
                Some(self.serve(proxy, http, &connection, request).unwrap_or_else(refused))
            }
            Handler::Tcp(_) | Handler::Close => None,
        }
    }

    fn serve(
        &mut self,
        proxy: &'a Configured,
        http: &Http,
        connection: &Connection,
        request: &Parts,
    ) -> Result<Outcome, u16> {
        let table = match &http.routes {
            Routes::Inline(table) => table,
            Routes::Named(name) => match proxy.plans.get(&format!("route/{name}")) {
                Some(Resource::Routes(table)) => table,
                _ => return Err(503),
            },
        };
        let certificate = connection.forwarded_certificate(http.forward_cert == ForwardCert::Append);
        let certificate = certificate.and_then(|text| HeaderValue::try_from(text).ok());
        let arrival = Arrival { http, connection, edge: false, certificate: certificate.as_ref() };
        let mut admitted =
            arrival.admit(request.clone(), &mut self.rng).map_err(|reply| reply.status.as_u16())?;
        let rules = Rules { http, table, router: &Router::new(table), connection };
        let mut environment = Environment {
            now: Duration::ZERO,
            unix_seconds: &|| 0,
            rng: &mut self.rng,
            keys: &|_| None,
            count: &|_| {},
        };
        let mut decision = rules.decide(&mut admitted, &mut environment);
        if rules.authorizer(&decision).is_some() && !admitted.head.target.path().contains("secret") {
            rules.resume(Allowed::default(), &mut admitted, &mut environment, &mut decision);
        }
        decision.reply.map_or(Ok(()), |reply| Err(reply.status.as_u16()))?;
        let route = decision.route.map(|(host, route)| &table.hosts[host].routes[route]).ok_or(404_u16)?;
        let forward = match &route.action {
            Action::Forward(forward) => forward,
            Action::Respond(status, _) => return Err(*status),
            Action::Redirect(to) => return Err(to.status),
        };
        let cluster = match &forward.to {
            Destination::Cluster(name) => name,
            Destination::Weighted(shares) => {
                &shares.get(self.share).or_else(|| draw(shares, &mut self.rng)).ok_or(503_u16)?.cluster
            }
        };
        let Admitted { mut head, .. } = admitted;
        rules.finish(&mut head);
        Expanded::new(&route.headers.request, &Facts::new(connection, &Record::default(), ""))
            .apply(&mut head.headers);
        if let Some(path) = &forward.path {
            rewrite::path(&mut head, &route.matches.path, path).map_err(|reply| reply.status.as_u16())?;
        }
        let mut next = request.clone();
        (next.uri, next.headers) = (head.target.masked().clone().into(), head.headers);
        self.forward(proxy, cluster, None, &next).ok_or(503)
    }

    /// Sends a request to a cluster. `tunneled` is the client whose TLS is passed through.
    fn forward(
        &mut self,
        proxy: &'a Configured,
        name: &str,
        tunneled: Client<'_>,
        request: &Parts,
    ) -> Option<Outcome> {
        let Resource::Cluster(cluster) = proxy.plans.get(&format!("cluster/{name}"))? else { return None };
        let client = cluster.tls.as_ref().map(|tls| (&tls.sni, proxy.id.as_str())).or(tunneled);
        let groups = match (&cluster.discovery, proxy.plans.get(&format!("endpoints/{name}"))) {
            (Discovery::Failover(members), _) => {
                return members.iter().find_map(|member| self.forward(proxy, member, tunneled, request));
            }
            (Discovery::Static(Address::Tcp(host, port)), _) => {
                return self.connect(SocketAddr::new(host.parse().ok()?, *port), client, request);
            }
            (Discovery::Dns { groups, .. }, _) => groups,
            (Discovery::Catalog, Some(Resource::Endpoints(endpoints))) => &endpoints.groups,
            _ => return None,
        };
        let (mut balancer, mut avoid) = (self.balancer(cluster, groups), Vec::new());
        (0..ATTEMPTS).find_map(|_| {
            let host = balancer.choose(
                cluster,
                Criteria { hash: None, avoid: &avoid },
                Duration::ZERO,
                &mut self.rng,
            )?;
            avoid.push(balance::Host::key(host));
            self.connect(host.0, client, request)
        })
    }

    fn balancer(&self, cluster: &Cluster, groups: &[Group]) -> Balancer<Host> {
        let resolve = |host: &Str| match host.parse::<IpAddr>() {
            Ok(_) => vec![host.clone()],
            Err(_) => names::order(
                self.network
                    .mesh
                    .hosts()
                    .into_iter()
                    .filter(|(name, _)| name == host.as_str())
                    .map(|(_, ip)| ip.into())
                    .collect(),
                None,
            ),
        };
        let placed = names::place(&cluster.discovery, groups, resolve).into_iter();
        let mut balancer = Balancer::default();
        balancer.replace(
            placed.filter_map(|one| {
                Some((Host(SocketAddr::new(one.address.parse().ok()?, one.port)), one.placement))
            }),
            Duration::ZERO,
        );
        balancer
    }
}
