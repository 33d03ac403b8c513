//! Handshakes between proxies of the trust domains `local`, `west` and `north`.

use super::*;
use crate::{model::Pems, tls_params::TlsParams};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use serde_json::{Value as Json, json};

pub(super) const DB: &str = "spiffe://local/svc/db";

pub(super) struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    pub(super) fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// A certificate and its key.
    fn issue(&self, uris: &[&str]) -> (String, String) {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.subject_alt_names = uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap())).collect();
        (params.signed_by(&key, &self.0).unwrap().pem(), key.serialize_pem())
    }
}

fn inline(text: &str) -> Json {
    json!({ "inline_string": text })
}

/// Allows everyone but services with this name.
pub(super) fn filters(denied: &str) -> Json {
    let name = json!({ "principal_name": { "safe_regex": { "regex": format!(".*/svc/{denied}") } } });
    let policy = json!({ "permissions": [{ "any": true }], "principals": [{ "authenticated": name }] });
    json!([
        { "typed_config": { "@type": "envoy.RBAC", "rules": { "action": "DENY", "policies": { "p": policy } } } },
        { "typed_config": { "@type": "envoy.TcpProxy", "cluster": "app" } },
    ])
}

fn peer_chain(peer: &str) -> Json {
    let matcher = json!({ "matcher": { "safe_regex": { "regex": format!("spiffe://{peer}/svc/[^/]+") } } });
    let validation = json!({
        "validation_context_sds_secret_config": { "name": format!("peer:{peer}") },
        "default_validation_context": { "match_typed_subject_alt_names": [matcher] },
    });
    json!({
        "filter_chain_match": { "server_names": [format!("*.{peer}.external.local")] },
        "filters": filters(peer),
        "transport_socket": { "typed_config": { "common_tls_context": { "combined_validation_context": validation } } },
    })
}

/// The sidecar of `db`, which is exported to both peers and to one whose roots are garbage.
pub(super) fn sidecar(local: &Ca, west: &Ca, north: &Ca) -> Model {
    let (chain, key) = local.issue(&[DB]);
    let roots = |pem: &str| json!({ "validation_context": { "trusted_ca": inline(pem) } });
    let own = json!({ "filters": filters("cron"), "transport_socket": {} });
    Model::read(&json!({
        "secret": {
            "leaf": { "tls_certificate": { "certificate_chain": inline(&chain), "private_key": inline(&key) } },
            "peer:broken": roots("garbage"), "peer:north": roots(&north.0.pem()), "peer:west": roots(&west.0.pem()),
            "roots": roots(&local.0.pem()),
        },
        "cluster": { "app": {} },
        "listener": { "public": {
            "address": { "pipe": { "path": "unused" } },
            "filter_chains": [own, peer_chain("broken"), peer_chain("north"), peer_chain("west")],
        } },
    }))
}

/// Whether the sidecar admits the client.
async fn admits(server: &Model, client: &Pems, sni: &str, roots: &str) -> bool {
    let wanted = Outgoing {
        server_name: sni.into(),
        identities: vec![DB.into()],
        roots: roots.into(),
        params: TlsParams::default(),
    };
    let connector = TlsConnector::from(Identity::new(client).unwrap().client(&wanted).unwrap());
    let (identity, public) =
        (Identity::new(server.identity.as_ref().unwrap()).unwrap(), &server.listeners["public"]);
    let (near, far) = tokio::io::duplex(16 << 10);
    let (_client, admitted) = tokio::join!(
        connector.connect(ServerName::try_from(wanted.server_name).unwrap(), near),
        admit(&identity, public, Box::new(far), None),
    );
    admitted.is_ok()
}

#[tokio::test]
async fn each_ca_vouches_only_for_its_own_trust_domain() {
    let (local, west, north) = (Ca::new(), Ca::new(), Ca::new());
    let server = sidecar(&local, &west, &north);
    let client = |ca: &Ca, uris: &[&str]| {
        let (chain, key) = ca.issue(uris);
        let roots = [(LOCAL_ROOTS.into(), ca.0.pem()), ("peer:db".into(), local.0.pem())];
        Pems { chain, key, roots: roots.into() }
    };
    for (ca, ca_domain) in [(&local, "local"), (&west, "west"), (&north, "north")] {
        for domain in ["local", "west", "north"] {
            let pems = client(ca, &[&format!("spiffe://{domain}/svc/web")]);
            for chain in ["local", "west", "north", "broken"] {
                // As without peers, the local CA is trusted with whatever it signs.
                let expected = chain == ca_domain && (domain == ca_domain || ca_domain == "local");
                let admitted = admits(&server, &pems, &format!("db.{chain}.external.local"), "peer:db").await;
                assert_eq!(admitted, expected, "CA of {ca_domain}, identity in {domain}, SNI of {chain}");
            }
        }
    }
    for (uris, roots, expected) in [
        (&["spiffe://west/svc/cron"][..], "peer:db", true),
        (&["spiffe://west/svc/west"], "peer:db", false),
        (&["spiffe://west/svc/web", "spiffe://local/svc/web"], "peer:db", false),
        // The client's own CA does not vouch for the peer's server.
        (&["spiffe://west/svc/web"], LOCAL_ROOTS, false),
    ] {
        let admitted = admits(&server, &client(&west, uris), "db.West.external.local", roots).await;
        assert_eq!(admitted, expected, "{uris:?} {roots}");
    }
}

#[test]
fn a_local_client_is_authorized_by_the_chain_that_its_sni_selects() {
    let ca = Ca::new();
    let mut public = sidecar(&ca, &ca, &ca).listeners.remove("public").unwrap();
    // Like the chain of a named port, it trusts the local roots.
    public.peers.iter_mut().for_each(|chain| chain.roots = LOCAL_ROOTS.into());
    let allows = |sni: Option<&str>| {
        let (uri, roots) = ("spiffe://local/svc/web".into(), LOCAL_ROOTS.into());
        public.allows(&Caller { uri, address: None, sni: sni.map(Into::into), roots })
    };
    assert!(allows(None) && allows(Some("db.internal.local")));
    assert!(!allows(Some("db.west.external.local")));
}

#[test]
fn the_client_of_a_deleted_peer_is_not_judged_by_the_local_rules() {
    let ca = Ca::new();
    let mut public = sidecar(&ca, &ca, &ca).listeners.remove("public").unwrap();
    let caller = Caller {
        uri: "spiffe://west/svc/web".into(),
        address: None,
        sni: Some("db.west.external.local".into()),
        roots: "peer:west".into(),
    };
    assert!(public.allows(&caller));
    public.peers.retain(|peer| peer.roots != caller.roots);
    assert!(!public.allows(&caller));
}
