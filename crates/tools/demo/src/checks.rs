//! The checks that the demo passes before it says that it is ready.

use crate::{
    bookshop,
    client::{Clients, Failure, ensure},
    layout::{
        self, ADMIN_PORT, APPLICATION_PORT, DETAILS, DNS_PORT, FRONTPAGE, HTTP_PORT, Kind, LOCALHOST,
        SHOP_GATEWAY, TO_DETAILS, TO_REVIEWS,
    },
};
use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RData, RecordType},
};
use http::Method;
use std::{collections::BTreeSet, time::Duration};
use tokio::{net::UdpSocket, time::timeout};

const DNS_TIMEOUT: Duration = Duration::from_secs(2);
/// Enough pages to reach a version that gets a fifth of them, in 99 of 100 attempts.
const PAGES: usize = 21;

/// A check that has passed.
pub(crate) struct Checked {
    pub(crate) finding: String,
    pub(crate) repeat: Repeat,
}

/// How the user can repeat a check.
pub(crate) enum Repeat {
    /// A request to the HTTP API, with the management token.
    Api(String),
    /// A request to a sidecar.
    Mesh(String),
    /// A query of this name.
    Dns(&'static str),
}

/// Every version of `reviews` serves a complete page through the API gateway.
pub(crate) async fn bookshop(clients: &Clients) -> Result<(), Failure> {
    let reviews = layout::INSTANCES.iter().filter(|instance| instance.service == "reviews");
    let mut missing: BTreeSet<_> = reviews.map(|instance| instance.version).collect();
    for _ in 0..PAGES {
        let page = bookshop::visit(clients.at(SHOP_GATEWAY.at(APPLICATION_PORT))).await?;
        if !page.contains(bookshop::NO_RATINGS) {
            missing.retain(|version| !page.contains(&bookshop::served_by(version)));
        }
        if missing.is_empty() {
            return Ok(());
        }
    }
    Err(Failure(format!("no complete page came from reviews {missing:?}")))
}

pub(crate) async fn web_ui(clients: &Clients) -> Result<(), Failure> {
    let agent = clients.at(LOCALHOST.at(HTTP_PORT));
    agent.text("/ui/").await?;
    agent.json("/v1/acl/token/self").await.map(drop)
}

/// The primary survives the loss of its leader.
pub(crate) async fn voters(clients: &Clients) -> Result<(), Failure> {
    let raft = clients.at(LOCALHOST.at(HTTP_PORT)).json("/v1/operator/raft/configuration").await?;
    let voters =
        raft["Servers"].as_array().into_iter().flatten().filter(|server| server["Voter"] == true).count();
    ensure(voters == 3, || format!("{voters} servers vote"))
}

pub(crate) async fn http_lookup(clients: &Clients) -> Result<Checked, Failure> {
    const TARGET: &str = "/v1/catalog/service/details?dc=dc2&pretty";
    let agent = LOCALHOST.at(HTTP_PORT);
    let found = clients.at(agent).json(TARGET).await?;
    let address = DETAILS.at(APPLICATION_PORT);
    let is_right =
        found[0]["ServiceAddress"] == address.ip().to_string() && found[0]["ServicePort"] == address.port();
    ensure(is_right, || format!("the catalog has {found}"))?;
    Ok(Checked {
        finding: format!("Over HTTP, dc1 finds the service details of dc2 at {address}"),
        repeat: Repeat::Api(format!("http://{agent}{TARGET}")),
    })
}

pub(crate) async fn dns_lookup() -> Result<Checked, Failure> {
    const NAME: &str = "details.service.dc2.consul";
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii(NAME)?, RecordType::A));
    let socket = UdpSocket::bind(LOCALHOST.at(0)).await?;
    socket.connect(LOCALHOST.at(DNS_PORT)).await?;
    socket.send(&query.to_vec()?).await?;
    let mut packet = [0; 512];
    let length = timeout(DNS_TIMEOUT, socket.recv(&mut packet)).await??;
    let response = Message::from_vec(&packet[..length])?;
    let address = DETAILS.ip();
    let is_right = response.answers.iter().any(|record| record.data == RData::A(address.into()));
    ensure(is_right, || format!("the response is {}, without {address}", response.metadata.response_code))?;
    Ok(Checked { finding: format!("Over DNS, dc1 finds it at {address}"), repeat: Repeat::Dns(NAME) })
}

pub(crate) async fn mesh_call(clients: &Clients) -> Result<Checked, Failure> {
    let sidecar = FRONTPAGE.at(TO_DETAILS.port);
    let book = clients.at(sidecar).json(TO_DETAILS.path).await?;
    ensure(book == bookshop::book(), || format!("the response is {book}"))?;

    // The gateways of dc2 count the connections to each service behind them.
    for gateway in layout::processes() {
        if matches!(gateway.kind, Kind::MeshGateway) && gateway.host.datacenter == DETAILS.datacenter {
            let admin = clients.at(gateway.host.at(ADMIN_PORT));
            let counts = admin.text("/stats?filter=^cluster.details.*upstream_cx_total$").await?;
            ensure(counts.lines().any(|line| !line.ends_with(": 0")), || {
                format!("{} was bypassed", gateway.name)
            })?;
        }
    }
    Ok(Checked {
        finding: "In the mesh, frontpage in dc1 calls details in dc2, through the gateways: 200 OK"
            .to_owned(),
        repeat: Repeat::Mesh(format!("http://{sidecar}{}", TO_DETAILS.path)),
    })
}

pub(crate) async fn denied_call(clients: &Clients) -> Result<Checked, Failure> {
    let sidecar = DETAILS.at(TO_REVIEWS.port);
    let (status, body) = clients.at(sidecar).call(Method::GET, TO_REVIEWS.path, String::new()).await?;
    ensure(status == 403 && body.contains("RBAC"), || format!("the response is {status}: {body}"))?;
    Ok(Checked {
        finding: "An intention denies the call from details to reviews: 403 Forbidden".to_owned(),
        repeat: Repeat::Mesh(format!("http://{sidecar}{}", TO_REVIEWS.path)),
    })
}
