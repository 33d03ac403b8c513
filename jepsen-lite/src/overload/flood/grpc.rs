//! Floods of gRPC calls and xDS streams. A call ends with its first data, as when many proxies reconnect again and again.

use super::Caller;
use crate::overload::{
    data::{NAME, PROXY},
    dns,
    plan::{Call, Names},
    request::Request,
    stage::Stage,
};
use anyhow::{Context, Result};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use h2::client::SendRequest;
use http::HeaderMap;
use rcgen::{CertificateParams, KeyPair, SanType, SigningKey as _};
use serde_json::json;

const XDS: &str = "envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
const RESOURCE_EXHAUSTED: &str = "8";
/// How many services ask for certificates.
const IDENTITIES: usize = 400;

/// A call with its requests.
pub(super) struct Encoded {
    method: &'static str,
    /// The messages of each version of the call.
    versions: Vec<Bytes>,
    /// How many messages are read before the call is ended.
    responses: usize,
}

impl Encoded {
    pub(super) fn new(stage: &Stage<'_>, call: Call) -> Result<Self> {
        let discovery = |kind: &str| {
            let url = format!("type.googleapis.com/envoy.config.{kind}");
            [field(1, &field(1, PROXY.as_bytes())), field(2, url.as_bytes())].concat()
        };
        let (method, request) = match call {
            Call::XdsClusters => (XDS, discovery("cluster.v3.Cluster")),
            Call::XdsEndpoints => {
                let cluster = format!("{NAME}.default.dc1.internal.{}", trust_domain(stage)?);
                (XDS, [discovery("endpoint.v3.ClusterLoadAssignment"), field(3, cluster.as_bytes())].concat())
            }
            Call::DnsQuery => {
                let over_tcp = vec![2 << 3, 1];
                let query = field(1, &dns::flood_query(Names::LargeService, 0));
                ("hashicorp.consul.dns.DNSService/Query", [query, over_tcp].concat())
            }
            Call::BootstrapParams => (
                "hashicorp.consul.dataplane.DataplaneService/GetEnvoyBootstrapParams",
                [field(2, stage.flooded().name.as_bytes()), field(6, PROXY.as_bytes())].concat(),
            ),
            Call::WatchRoots => ("hashicorp.consul.connectca.ConnectCAService/WatchRoots", Vec::new()),
            Call::WatchServers => {
                ("hashicorp.consul.serverdiscovery.ServerDiscoveryService/WatchServers", Vec::new())
            }
            Call::Login => {
                let request = [field(1, NAME.as_bytes()), field(2, bearer_token(stage)?.as_bytes())];
                ("hashicorp.consul.acl.ACLService/Login", request.concat())
            }
            Call::Sign => {
                let (domain, key) =
                    (trust_domain(stage)?, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?);
                let request = |n| Ok(frame(&field(1, signing_request(&domain, n, &key)?.as_bytes())).into());
                let versions = (0..IDENTITIES).map(request).collect::<Result<_>>()?;
                return Ok(Self {
                    method: "hashicorp.consul.connectca.ConnectCAService/Sign",
                    versions,
                    responses: 1,
                });
            }
        };
        // A stream gets only the endpoints of clusters that it has been sent.
        let clusters = (call == Call::XdsEndpoints).then(|| discovery("cluster.v3.Cluster"));
        let framed: Vec<_> = clusters.into_iter().chain([request]).map(|message| frame(&message)).collect();
        Ok(Self { method, versions: vec![framed.concat().into()], responses: framed.len() })
    }
}

fn frame(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

fn signing_request(domain: &str, n: usize, key: &KeyPair) -> Result<String> {
    let mut params = CertificateParams::default();
    let id = format!("spiffe://{domain}/ns/default/dc/dc1/svc/{NAME}-{n}");
    params.subject_alt_names.push(SanType::URI(id.try_into()?));
    Ok(params.serialize_request(key)?.pem()?)
}

/// Creates an auth method, and returns a JWT that it accepts.
fn bearer_token(stage: &Stage<'_>) -> Result<String> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ED25519)?;
    let config = json!({ "JWTValidationPubKeys": [key.public_key_pem()], "JWTSupportedAlgs": ["EdDSA"] });
    let method = json!({ "Name": NAME, "Type": "jwt", "Config": config });
    stage.wait(|| stage.send(stage.target, &Request::put("/v1/acl/auth-method", &method)))?;
    let rule = json!({ "AuthMethod": NAME, "BindType": "service", "BindName": NAME });
    stage.send(stage.target, &Request::put("/v1/acl/binding-rule", &rule))?;
    let parts = [json!({ "alg": "EdDSA" }), json!({ "sub": NAME, "nbf": 1, "exp": u32::MAX })];
    let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes())?)))
}

fn trust_domain(stage: &Stage<'_>) -> Result<String> {
    stage.wait(|| {
        let roots = stage.json(stage.target, &Request::get("/v1/connect/ca/roots"))?;
        let domain = roots["TrustDomain"].as_str().filter(|domain| !domain.is_empty());
        Ok(domain.context("the CA is not initialised")?.to_owned())
    })
}

/// A protobuf field of bytes.
fn field(number: u8, value: &[u8]) -> Vec<u8> {
    let (mut head, mut length) = (vec![number << 3 | 2], value.len());
    while length >= 0x80 {
        head.push(length as u8 | 0x80);
        length >>= 7;
    }
    [&head[..], &[length as u8], value].concat()
}

/// Makes calls on one connection until it ends.
pub(super) async fn calls(caller: &mut Caller<'_>, call: &Encoded) -> Result<()> {
    let (client, connection) = caller.http2().handshake(caller.connect().await?).await?;
    let repeat = async {
        loop {
            once(caller, client.clone(), call).await?;
        }
    };
    tokio::select! {
        ended = connection => Ok(ended?),
        failed = repeat => failed,
    }
}

async fn once(caller: &mut Caller<'_>, client: SendRequest<Bytes>, call: &Encoded) -> Result<()> {
    let messages = &call.versions[(caller.n + caller.round) % call.versions.len()];
    caller.begin(messages.len()).await;
    let request = http::Request::post(format!("http://flood/{}", call.method));
    let request = request.header("content-type", "application/grpc").header("te", "trailers").body(())?;
    let (response, mut requests) = client.ready().await?.send_request(request, false)?;
    requests.send_data(messages.clone(), call.method != XDS)?;
    let first = async {
        let (head, mut body) = response.await?.into_parts();
        Ok((head, body.data().await.transpose()?, body))
    };
    let (head, first, mut body) = caller.response(first).await?;
    let Some(mut part) = first.filter(|part| !part.is_empty()) else {
        count_failure(caller, &body.trailers().await?.unwrap_or(head.headers));
        return Ok(());
    };
    caller.flood.tally.lock().served += 1;
    let mut received = Vec::new();
    loop {
        caller.took(part.len()).await;
        body.flow_control().release_capacity(part.len())?;
        received.extend_from_slice(&part);
        if (0..call.responses).try_fold(&received[..], |rest, _| after_message(rest)).is_some() {
            return Ok(());
        }
        part = body.data().await.context("a message is incomplete")??;
    }
}

/// What follows the first message; `None` if that is incomplete.
fn after_message(bytes: &[u8]) -> Option<&[u8]> {
    let ([_is_compressed, size @ ..], rest) = bytes.split_first_chunk::<5>()?;
    rest.get(u32::from_be_bytes(*size) as usize..)
}

fn count_failure(caller: &Caller<'_>, headers: &HeaderMap) {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut tally = caller.flood.tally.lock();
    match header("grpc-status") {
        RESOURCE_EXHAUSTED => tally.refused += 1,
        status => tally.reject(|| format!("status {status} {:.100}", header("grpc-message"))),
    }
}
