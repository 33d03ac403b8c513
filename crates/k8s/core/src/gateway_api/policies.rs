//! Client authentication for listeners and routes: GatewayPolicy, RouteAuthFilter and client certificates.

use super::{
    entry,
    gateway::Gateways,
    keys::{CA_KEY, Key, Kind},
    listeners::{Context, Listener},
    object::Object,
    snapshot::Snapshot,
    spec::{
        built_in::ConfigMap,
        gateway::{ClientValidation, GatewaySpec},
        meta::Reference,
        policy::{Authentication, GatewayPolicy},
    },
    status::{Problem, Statuses},
};
use types::{
    Str,
    entry::{ApiGatewayListener, ApiGatewayPolicy, EntryKind, IntentionJwt, JwtFilter},
};

/// Returns the JWT requirement of a RouteAuthFilter. An empty filter is an error, so that it does not allow all requests.
pub(super) fn auth_filter(spec: &Authentication) -> Result<JwtFilter, String> {
    if spec.jwt.providers.is_empty() {
        return Err("spec.jwt.providers is empty".to_owned());
    }
    Ok(JwtFilter { providers: spec.jwt.providers.clone(), ..JwtFilter::default() })
}

/// Returns the `targetRef`, or `None` if it is malformed. A policy with a malformed target could apply to any listener in its namespace.
fn target_ref(policy: &Object) -> Option<&Reference> {
    match policy.content::<GatewayPolicy>() {
        Ok(spec) => Some(&spec.target_ref),
        Err(malformed) => malformed.links.target_ref.as_ref().filter(|reference| reference.kind.is_some()),
    }
}

fn target(policy: &Object) -> Option<Key> {
    // Ignore `group`, because existing manifests write the API group both with and without a version.
    let reference = target_ref(policy).filter(|reference| reference.kind.as_deref() == Some("Gateway"))?;
    Some(reference.target(Kind::Gateway, &policy.key))
        .filter(|gateway| gateway.namespace == policy.key.namespace)
}

fn of_gateway<'a>(snapshot: &'a Snapshot, gateway: &'a Key) -> impl Iterator<Item = &'a Object> {
    let all = snapshot.within(Kind::GatewayPolicy, &gateway.namespace);
    all.filter(move |policy| target_ref(policy).is_none() || target(policy).as_ref() == Some(gateway))
}

pub(super) fn oldest(snapshot: &Snapshot, gateway: &Key) -> Option<Key> {
    of_gateway(snapshot, gateway)
        .min_by_key(|policy| &policy.metadata.creation_timestamp)
        .map(|policy| policy.key.clone())
}

fn covers(policy: &Object, listener: &Listener<'_>) -> bool {
    let section = target_ref(policy).map_or("", Reference::section);
    section.is_empty() || (section == listener.name && listener.is_declared_by_gateway())
}

/// Returns the config entry listener settings that result from the listener's GatewayPolicies.
pub(super) fn of_listener(
    snapshot: &Snapshot,
    gateway: &Key,
    listener: &Listener<'_>,
) -> Result<ApiGatewayListener, Problem> {
    const REASON: &str = "UnsupportedValue";
    let mut fields = ApiGatewayListener::default();
    for Object { key, .. } in of_gateway(snapshot, gateway).filter(|policy| covers(policy, listener)) {
        let policy = snapshot.require(key, REASON)?;
        apply(policy, listener, &mut fields).map_err(|why| Problem::new(REASON, format!("{key}: {why}")))?;
    }
    Ok(fields)
}

fn apply(
    policy: &GatewayPolicy,
    listener: &Listener<'_>,
    fields: &mut ApiGatewayListener,
) -> Result<(), String> {
    let is_http = listener.route_kind == Some(Kind::HTTPRoute);
    let conflict =
        |name: &str| Err(format!("another policy also sets {name} for listener {}", listener.name));
    let requirements = [
        ("default", &policy.default, &mut fields.defaults),
        ("override", &policy.r#override, &mut fields.overrides),
    ];
    for (name, given, field) in requirements {
        if given.jwt.providers.is_empty() {
            continue;
        }
        if !is_http {
            return Err("a JWT needs the protocol HTTP or HTTPS".to_owned());
        }
        let jwt = IntentionJwt { providers: given.jwt.providers.clone(), ..IntentionJwt::default() };
        if field.replace(ApiGatewayPolicy { jwt: Some(jwt), ..ApiGatewayPolicy::default() }).is_some() {
            return conflict(name);
        }
    }
    if let Some(hops) = policy.trusted_hops.filter(|_| is_http)
        && fields.trusted_hops.replace(hops).is_some()
    {
        return conflict("trustedHops");
    }
    if let Some(access) = &policy.access {
        // Reject an empty access list, because the servers would treat it as unrestricted.
        if access.is_empty() {
            return Err("access is empty".to_owned());
        }
        if !fields.access.is_empty() {
            return conflict("access");
        }
        fields.access.clone_from(access);
    }
    entry::check_listener(listener.entry_protocol(), fields.clone()).map_err(|refusal| refusal.to_string())
}

/// Returns the client certificate validation settings of a listener that terminates TLS.
pub(super) fn client_validation<'a>(
    gateway: &'a GatewaySpec,
    listener: &Listener<'a>,
) -> Option<&'a ClientValidation> {
    let frontend = &gateway.tls.frontend;
    let of_port = frontend.per_port.iter().find(|item| item.port == listener.port);
    let of_gateway = of_port.map_or(&frontend.default, |item| &item.tls).validation.as_ref();
    let own = listener.spec.tls.as_ref().and_then(|tls| tls.frontend_validation.as_ref());
    own.filter(|_| listener.is_declared_by_gateway()).or(of_gateway)
}

/// The PEM text of the CA certificates that `validation` names.
pub(super) fn client_cas(context: &Context<'_, '_>, validation: &ClientValidation) -> Result<Str, Problem> {
    const REASON: &str = "InvalidCACertificateRef";
    let invalid = |message: String| Problem::new(REASON, message);
    let gateway = &context.gateway.key;
    let mut pem = String::new();
    for (i, reference) in validation.ca_certificate_refs.iter().enumerate() {
        if !reference.is(Kind::ConfigMap, Kind::ConfigMap) {
            let message = format!("caCertificateRefs[{i}] is not a ConfigMap");
            return Err(Problem::new("InvalidCACertificateKind", message));
        }
        let key = reference.target(Kind::ConfigMap, gateway);
        context.grants.require(gateway, &key)?;
        match context.snapshot.require::<ConfigMap>(&key, REASON)?.data.pem.trim() {
            "" => return Err(invalid(format!("{key} lacks the key {CA_KEY}"))),
            found => pem.extend([found, "\n"]),
        }
    }
    if pem.is_empty() {
        return Err(invalid("caCertificateRefs is empty".to_owned()));
    }
    let mut listener = ApiGatewayListener::default();
    listener.tls.certificates.push(entry::reference(EntryKind::InlineCertificate, "tls"));
    listener.tls.client_ca = Str::new(&pem);
    entry::check_listener("http", listener)
        .map_err(|refusal| invalid(format!("caCertificateRefs: {refusal}")))?;
    Ok(pem.into())
}

/// Sets the status of every GatewayPolicy and RouteAuthFilter.
pub(super) fn report(snapshot: &Snapshot, gateways: &Gateways<'_>, statuses: &mut Statuses<'_>) {
    const REASON: &str = "Invalid";
    for policy in snapshot.all(Kind::GatewayPolicy) {
        let target = target(policy);
        let gateway = target.as_ref().and_then(|target| gateways.get(target));
        let listeners = gateway.iter().flat_map(|gateway| &gateway.listeners);
        let covered: Vec<_> = listeners.filter(|l| l.is_declared_by_gateway() && covers(policy, l)).collect();
        let problem = match target {
            None => Some(Problem::new(REASON, "targetRef must name a Gateway in the policy's namespace")),
            Some(target) if gateway.is_none() && snapshot.objects.contains_key(&target) => continue,
            Some(_) if covered.is_empty() => {
                Some(Problem::new("TargetNotFound", "the Gateway or its listener does not exist"))
            }
            Some(_) => {
                covered.iter().find_map(|listener| Some(listener.policy.as_ref().err()?.with_reason(REASON)))
            }
        };
        let malformed = snapshot.require::<GatewayPolicy>(&policy.key, REASON).err();
        statuses.set_accepted(policy, malformed.or(problem).as_ref());
    }
    for filter in snapshot.all(Kind::RouteAuthFilter) {
        let spec = snapshot.require(&filter.key, REASON);
        let jwt = spec.and_then(|spec| auth_filter(spec).map_err(|why| Problem::new(REASON, why)));
        statuses.set_accepted(filter, jwt.err().as_ref());
    }
}
