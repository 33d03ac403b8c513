//! Translates `builtin/ext-authz` into Envoy filters, and into a plan for the built-in proxy.

use super::{
    Change, ExtensionContext, Side,
    filters::{Filter, InsertPosition, ROUTER, Target, grpc, inbound, pairs, target},
};
use crate::{
    plan,
    settings::Settings,
    write::{
        http::http_filter,
        json::{filter, seconds, some},
        rbac::string_match,
    },
};
use entries::proxy::check_regex;
use proxy_plan::{
    Authorizer, AuthorizerProtocol, CheckedBody, Cluster, Discovery, Handler, HttpAuthorizer,
    UpstreamProtocol, access::Text,
};
use serde_json::{Value as Json, json};
use types::record::ServiceKind;

/// The cluster name of the first local authorizer. Later ones get a numeric suffix.
pub(crate) const CLUSTER: &str = "local_ext_authz";

pub(super) fn read(
    args: &Settings,
    required: bool,
    scope: &ExtensionContext<'_>,
    clusters: &mut Vec<(String, Json)>,
) -> Result<Change, String> {
    let own = &match clusters.iter().filter(|(name, _)| name.starts_with(CLUSTER)).count() {
        0 => CLUSTER.to_owned(),
        earlier => format!("{CLUSTER}_{earlier}"),
    };
    let config = args.inner("Config").ok_or("Config is missing")?;
    let value = |key: &str| config.get(key).cloned().unwrap_or_default();
    let text = |of: &Settings, key: &str| match of.text(key) {
        "" => Json::Null,
        text => text.into(),
    };
    let mut allowed_headers = Json::Null;
    let (grpc_service, http_service, target) = match (
        config.inner("GrpcService"),
        config.inner("HttpService"),
    ) {
        (Some(service), None) => {
            let target = target(&service, scope, own, true)?;
            (grpc(&service, &target)?, Json::Null, target)
        }
        (None, Some(service)) => {
            let target = target(&service, scope, own, false)?;
            let r = service.inner("AuthorizationRequest").unwrap_or_default();
            allowed_headers = patterns(&r, "AllowedHeaders")?;
            let request = some(json!({ "headers_to_add": pairs(&r, "HeadersToAdd")? }));
            let r = service.inner("AuthorizationResponse").unwrap_or_default();
            let response = some(json!({
                "allowed_upstream_headers": patterns(&r, "AllowedUpstreamHeaders")?,
                "allowed_upstream_headers_to_append": patterns(&r, "AllowedUpstreamHeadersToAppend")?,
                "allowed_client_headers": patterns(&r, "AllowedClientHeaders")?,
                "allowed_client_headers_on_success": patterns(&r, "AllowedClientHeadersOnSuccess")?,
                "dynamic_metadata_from_headers": patterns(&r, "DynamicMetadataFromHeaders")?,
            }));
            let http = some(json!({
                "server_uri": { "uri": target.uri, "cluster": target.cluster, "timeout": seconds(target.timeout_ns) },
                "path_prefix": path_prefix(&service),
                "authorization_request": request,
                "authorization_response": response,
            }));
            (Json::Null, http, target)
        }
        _ => return Err("Config needs either GrpcService or HttpService".to_owned()),
    };
    let planned = Planned::new(&config, &target).map(Box::new);
    clusters.extend(target.new);
    let body = config.inner("WithRequestBody").map(|b| {
        some(json!({
            "max_request_bytes": b.number("MaxRequestBytes"),
            "allow_partial_message": b.get("AllowPartialMessage"),
            "pack_as_bytes": b.get("PackAsBytes"),
        }))
    });
    let namespaces = config.list("MetadataContextNamespaces").iter().cloned();
    let namespaces: Vec<Json> = std::iter::once("consul".into()).chain(namespaces).collect();
    let common = json!({
        "stat_prefix": stat_prefix(&config),
        "grpc_service": grpc_service,
        // An optional extension fails open if its server is unavailable.
        "failure_mode_allow": !required,
        "include_peer_certificate": value("IncludePeerCertificate"),
        "transport_api_version": "V3",
        "bootstrap_metadata_labels_key": text(&config, "BootstrapMetadataLabelsKey"),
    });
    let mut http = common.clone();
    http["http_service"] = http_service.clone();
    http["allowed_headers"] = allowed_headers;
    http["with_request_body"] = body.into();
    http["clear_route_cache"] = value("ClearRouteCache");
    http["metadata_context_namespaces"] = namespaces.into();
    http["status_on_error"] = config.number("StatusOnError").map(|code| json!({ "code": code })).into();
    let asks_by_grpc = http_service.is_null();
    let side = inbound(args, "ListenerType")?;
    let filter = Filter {
        // `ListenerType` applies only to sidecars. All of a gateway's listeners count as outbound.
        side: if scope.proxy == ServiceKind::ConnectProxy.as_str() { side } else { Side::Outbound },
        http: Some(filter("envoy.filters.http.ext_authz", "http.ext_authz.v3.ExtAuthz", some(http))),
        network: asks_by_grpc.then(|| {
            filter("envoy.filters.network.ext_authz", "network.ext_authz.v3.ExtAuthz", some(common))
        }),
        insert_at: InsertPosition::read(args)?,
    };
    Ok(Change::Authorize(filter, planned, target.service))
}

/// Validates a list of matchers for header names, and writes it for Envoy.
fn patterns(of: &Settings, key: &str) -> Result<Json, String> {
    for matcher in of.list(key) {
        check_regex(key, Settings::of(Some(matcher.clone())).text("SafeRegex"))?;
    }
    let patterns: Vec<Json> = names(of, key).iter().map(string_match).collect();
    Ok(if patterns.is_empty() { Json::Null } else { json!({ "patterns": patterns }) })
}

/// Parses a list of matchers for header names, such as `[{Exact = "a"}, {Prefix = "x-"}]`.
///
/// Both proxies match lower-case names, so a matcher with capitals ignores case. If `X-User` matched nothing, a client's header would
/// take the place of the authorizer's.
fn names(of: &Settings, key: &str) -> Vec<Text> {
    let one = |value: &Json| {
        let args = Settings::of(Some(value.clone()));
        let text = |how, matcher: fn(types::Str, bool) -> Text| {
            let text = Some(args.text(how)).filter(|text| !text.is_empty())?;
            Some(matcher(text.into(), args.flag("IgnoreCase") || text.contains(char::is_uppercase)))
        };
        text("Exact", Text::Exact)
            .or_else(|| text("Prefix", Text::Prefix))
            .or_else(|| text("Suffix", Text::Suffix))
            .or_else(|| text("Contains", Text::Contains))
            .unwrap_or_else(|| Text::Regex(in_any_case(args.text("SafeRegex")).as_str().into()))
    };
    of.list(key).iter().map(one).collect()
}

/// Extends an expression with capitals to the names that it matches if case is ignored.
fn in_any_case(regex: &str) -> String {
    if !regex.contains(char::is_uppercase) {
        return regex.to_owned();
    }
    // The original stays as an alternative, because `[^A-Z]` matches no letter once case is ignored.
    let either = format!("(?:{regex})|(?i:{regex})");
    // Not every RE2 accepts a group's name twice, and `\Q` without `\E` would quote the closing parenthesis.
    let is_repeatable =
        !regex.contains('<') && pattern::check(&either, &mut pattern::Budget::default()).is_ok();
    if is_repeatable { either } else { format!("(?i){regex}") }
}

/// The authorizer's `PathPrefix`, with the leading slash that Envoy requires.
fn path_prefix(service: &Settings) -> Option<String> {
    let path = service.text("PathPrefix");
    (!path.is_empty()).then(|| format!("/{}", path.strip_prefix('/').unwrap_or(path)))
}

fn stat_prefix(config: &Settings) -> &str {
    Some(config.text("StatPrefix")).filter(|prefix| !prefix.is_empty()).unwrap_or("response")
}

/// An `ext-authz` extension, translated for the built-in proxy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Planned {
    authorizer: Authorizer,
    /// The authorizer's cluster; `None` if the authorizer is an upstream.
    pub(super) cluster: Option<Cluster>,
}

impl Planned {
    /// Translates the authorizer for the built-in proxy. Returns `None` if it needs Envoy metadata, which that proxy cannot send.
    fn new(config: &Settings, target: &Target) -> Option<Self> {
        let needs_metadata = config.list("MetadataContextNamespaces").iter().any(|name| name != "consul");
        if needs_metadata || !config.text("BootstrapMetadataLabelsKey").is_empty() {
            return None;
        }
        let (protocol, headers, version) = match config.inner("GrpcService") {
            Some(service) => {
                let authority =
                    Some(service.text("Authority")).filter(|name| !name.is_empty()).map(Into::into);
                let includes_certificate = config.flag("IncludePeerCertificate");
                (
                    AuthorizerProtocol::Grpc { authority, includes_certificate },
                    headers(&service, "InitialMetadata"),
                    UpstreamProtocol::Http2,
                )
            }
            None => {
                let service = config.inner("HttpService")?;
                let request = service.inner("AuthorizationRequest").unwrap_or_default();
                let response = service.inner("AuthorizationResponse").unwrap_or_default();
                let http = HttpAuthorizer {
                    path_prefix: path_prefix(&service).unwrap_or_default().into(),
                    to_authorizer: names(&request, "AllowedHeaders"),
                    to_upstream: names(&response, "AllowedUpstreamHeaders"),
                    appended_to_upstream: names(&response, "AllowedUpstreamHeadersToAppend"),
                    to_allowed_client: names(&response, "AllowedClientHeadersOnSuccess"),
                    to_denied_client: names(&response, "AllowedClientHeaders"),
                };
                (AuthorizerProtocol::Http(http), headers(&request, "HeadersToAdd"), UpstreamProtocol::Http1)
            }
        };
        let authorizer = Authorizer {
            cluster: target.cluster.as_str().into(),
            timeout: plan::nanos(target.timeout_ns),
            protocol,
            headers,
            body: config.inner("WithRequestBody").map(|body| CheckedBody {
                bytes_max: plan::clamped(body.number("MaxRequestBytes").unwrap_or(0)),
                allows_partial: body.flag("AllowPartialMessage"),
                as_bytes: body.flag("PackAsBytes"),
            }),
            status_on_error: config
                .number("StatusOnError")
                .and_then(|code| code.try_into().ok())
                .filter(|code| *code > 0)
                .unwrap_or(403),
            reroutes: config.flag("ClearRouteCache"),
            stat_prefix: stat_prefix(config).into(),
        };
        let cluster = target.local.clone().map(|address| Cluster {
            name: authorizer.cluster.clone(),
            discovery: Discovery::Static(address),
            protocol: version,
            ..Cluster::default()
        });
        Some(Self { authorizer, cluster })
    }

    /// Inserts the authorizer into a filter chain. Returns false if it cannot be inserted there.
    pub(super) fn add(&self, insert_at: &InsertPosition, handler: &mut Handler) -> bool {
        match (handler, &self.authorizer.protocol) {
            (Handler::Close, _) => {}
            (Handler::Tcp(_), AuthorizerProtocol::Http(_)) => return false,
            (Handler::Tcp(tcp), AuthorizerProtocol::Grpc { .. }) => {
                tcp.authorizers.push(self.authorizer.clone());
            }
            (Handler::Http(http), _) => {
                // `InsertOptions` refers to Envoy filter names, so convert the chain's filters to their Envoy form to find the position.
                let of_step = |(step, plan)| http_filter(plan).into_iter().map(move |filter| (step, filter));
                let router = (http.filters.len(), json!({ "name": ROUTER }));
                let (steps, filters): (Vec<usize>, Vec<_>) =
                    http.filters.iter().enumerate().flat_map(of_step).chain([router]).unzip();
                let Ok(at) = insert_at.position(&filters, ROUTER) else { return false };
                let splits_step = steps[..at].last() == Some(&steps[at]);
                let filter = proxy_plan::Filter::Authorize(Box::new(self.authorizer.clone()));
                http.filters.insert(steps[at] + usize::from(splits_step), filter);
            }
        }
        true
    }
}

fn headers(of: &Settings, key: &str) -> Vec<(types::Str, types::Str)> {
    let each = of.list(key).iter().map(|pair| Settings::of(Some(pair.clone())));
    each.map(|pair| (pair.text("Key").into(), envoy::format::escape(pair.text("Value")).into())).collect()
}

#[cfg(test)]
mod tests;
