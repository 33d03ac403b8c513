//! The config entries that converters build, with the objects that each came from.

use crate::{
    budget::{ITEM_BYTES, LOOKUP_STEPS},
    names::Name,
    object::Object,
};
use std::collections::BTreeMap;
use types::{
    Tenancy,
    entry::{
        ApiGateway, Certificate, ConfigEntry, EntryBody, EntryKind, HttpRoute, JwtProvider, MESH_NAME, Mesh,
        PROXY_DEFAULTS_NAME, ProxyDefaults, ServiceDefaults, ServiceIntentions, ServiceResolver,
        ServiceRouter, ServiceSplitter, TcpRoute, TerminatingGateway,
    },
    names::fold,
};

/// The estimated memory of an empty entry, with its validated copy and its text.
const ENTRY_BYTES: usize = 2 << 10;

pub(crate) struct Draft<'a> {
    pub entry: ConfigEntry,
    /// The source objects. May contain duplicates.
    pub origins: Vec<&'a Object>,
}

/// Entries by kind and name. Each typed accessor creates the entry on first use and records `origin`.
#[derive(Default)]
pub(crate) struct EntrySet<'a> {
    pub drafts: BTreeMap<(EntryKind, Name), Draft<'a>>,
}

fn key(kind: EntryKind, name: &Name) -> (EntryKind, Name) {
    (kind, Name { namespace: fold(&name.namespace), name: fold(&name.name) })
}

macro_rules! accessors {
    ($($method:ident: $kind:ident($body:ty),)*) => {$(
        pub fn $method(&mut self, name: &Name, origin: &'a Object) -> &mut $body {
            let EntryBody::$kind(body) = &mut self.entry(EntryKind::$kind, name, origin).body else {
                unreachable!("entries are keyed by their kind")
            };
            body
        }
    )*};
}

impl<'a> EntrySet<'a> {
    pub fn entry(&mut self, kind: EntryKind, name: &Name, origin: &'a Object) -> &mut ConfigEntry {
        let text = name.namespace.len() + name.name.len();
        origin.work(1, LOOKUP_STEPS + text / 8);
        let draft = self.drafts.entry(key(kind, name)).or_insert_with(|| {
            origin.reserve(1, ENTRY_BYTES + 4 * text);
            let tenancy = Tenancy::new("", &name.namespace);
            Draft {
                entry: ConfigEntry { tenancy, ..ConfigEntry::new(kind, &name.name) },
                origins: Vec::new(),
            }
        });
        if !draft.origins.last().is_some_and(|last| std::ptr::eq(*last, origin)) {
            origin.reserve(1, ITEM_BYTES + origin.name.len());
            draft.origins.push(origin);
        }
        &mut draft.entry
    }

    /// An entry's body, if it exists.
    pub fn get(&self, kind: EntryKind, name: &Name) -> Option<&EntryBody> {
        self.drafts.get(&key(kind, name)).map(|draft| &draft.entry.body)
    }

    accessors! {
        defaults: ServiceDefaults(ServiceDefaults),
        resolver: ServiceResolver(ServiceResolver),
        splitter: ServiceSplitter(ServiceSplitter),
        router: ServiceRouter(ServiceRouter),
        intentions: ServiceIntentions(ServiceIntentions),
        jwt_provider: JwtProvider(JwtProvider),
        api_gateway: ApiGateway(ApiGateway),
        terminating_gateway: TerminatingGateway(TerminatingGateway),
        http_route: HttpRoute(HttpRoute),
        tcp_route: TcpRoute(TcpRoute),
        certificate: InlineCertificate(Certificate),
        named_mesh: Mesh(Mesh),
        named_proxy_defaults: ProxyDefaults(ProxyDefaults),
    }

    pub fn mesh(&mut self, origin: &'a Object) -> &mut Mesh {
        self.named_mesh(&Name::new("", MESH_NAME), origin)
    }

    pub fn proxy_defaults(&mut self, origin: &'a Object) -> &mut ProxyDefaults {
        self.named_proxy_defaults(&Name::new("", PROXY_DEFAULTS_NAME), origin)
    }
}
