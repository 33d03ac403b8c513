//! Faults, mirrors, retries, rewrites, local responses and CORS on routes. Each error starts with the full path of its field.

use super::{Checked, require};
use crate::{
    fields::percent,
    refusal::{Refusal, below, quote},
};
use envoy::format::is_header_name;
use pattern::{Budget, Dialect, Regex};
use types::{
    entry::{
        Cors, Fault, HttpRedirect, Reading, RegexRewrite, RetryOptions, RouteDefaults, RouteDestination,
        RoutePolicy, Span, Value,
    },
    record::EnvoyExtension,
};

/// The extension that injects a fault into all requests of a service.
pub const FAULT_EXTENSION: &str = "praetor/fault";
/// Maximum number of mirrors per route.
pub const MIRRORS_MAX: usize = 16;
/// Longest body of a direct response, in bytes. Envoy rejects a longer one.
pub const BODY_BYTES_MAX: usize = 4096;
/// Longest delay, backoff interval or per-try timeout, in nanoseconds.
pub const DURATION_NS_MAX: i64 = 24 * 3600 * SECOND_NS;

const SECOND_NS: i64 = 1_000_000_000;
/// One millisecond in nanoseconds. Envoy rounds shorter durations down to zero.
const MILLISECOND_NS: i64 = 1_000_000;

/// Failures after which a request may be retried.
pub const RETRY_CONDITIONS: [&str; 12] = [
    "5xx",
    "gateway-error",
    "reset",
    "connect-failure",
    "envoy-ratelimited",
    "retriable-4xx",
    "refused-stream",
    "cancelled",
    "deadline-exceeded",
    "internal",
    "resource-exhausted",
    "unavailable",
];

/// gRPC status names, by code.
const GRPC_STATUSES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// Properties of the enclosing route that affect the validation of its policy.
#[derive(Clone, Copy, Default, Debug)]
pub struct Context {
    /// The route sets a destination, timeout, retry, prefix rewrite or request header.
    pub forwards: bool,
    /// The route rewrites the path prefix.
    pub rewrites_prefix: bool,
    /// The route has a retry condition.
    pub retries: bool,
    /// Whether the route is in a `service-router` and targets that router's own service.
    /// Only such a route can inject a fault in the destination's sidecar.
    pub stays_in_service: bool,
}

impl Context {
    /// Derives the context from a route's destination. `stays_in_service` is left false for the caller to set.
    pub(crate) fn of(to: &RouteDestination) -> Self {
        let (policy, response_headers) = (to.policy.clone(), to.response_headers.clone());
        Self {
            forwards: *to != RouteDestination { policy, response_headers, ..RouteDestination::default() },
            rewrites_prefix: !to.prefix_rewrite.is_empty(),
            retries: to.retry_on_connect_failure
                || !to.retry_on.is_empty()
                || !to.retry_on_status_codes.is_empty(),
            stays_in_service: false,
        }
    }
}

/// Whether the proxy responds itself instead of forwarding the request.
pub fn responds(policy: &RoutePolicy) -> bool {
    policy.redirect.is_some() || policy.direct_response.is_some()
}

/// Returns the code for a case-insensitive gRPC status name.
pub fn grpc_code(name: &str) -> Option<u32> {
    (0..).zip(GRPC_STATUSES).find_map(|(code, known)| known.eq_ignore_ascii_case(name).then_some(code))
}

/// Validates a route's policy. `at` is the route's field path.
pub(crate) fn check_policy(at: &str, policy: &RoutePolicy, context: Context, budget: &mut Budget) -> Checked {
    below(at, fields(policy, context, budget))
}

pub(crate) fn check_defaults(defaults: &RouteDefaults) -> Checked {
    below("RouteDefaults", route_defaults(defaults))
}

/// Validates the arguments of [`FAULT_EXTENSION`], and ignores other extensions. `http` is false for a TCP service.
pub(crate) fn check_fault_extension(extension: &EnvoyExtension, http: bool) -> Checked {
    if extension.name != FAULT_EXTENSION {
        return Ok(());
    }
    let (_, outbound) = read_fault_extension(extension)?;
    require(http || outbound, "an inbound fault needs a service with protocol http, http2 or grpc")
}

/// Parses a [`FAULT_EXTENSION`]. Returns the fault, and a flag that is true for outbound requests and false for inbound ones.
///
/// # Errors
/// Names the first invalid argument.
pub fn read_fault_extension(extension: &EnvoyExtension) -> Result<(Fault, bool), Refusal> {
    let mut arguments = extension.arguments.as_ref().map(types::Opaque::to_json).unwrap_or_default();
    let settings = super::Settings::of(Some(arguments.clone()));
    let outbound = match settings.text("Listener").to_ascii_lowercase().as_str() {
        "" | "inbound" => false,
        "outbound" => true,
        _ => return Err("Arguments.Listener must be \"inbound\" or \"outbound\"".into()),
    };
    let sidecar = matches!(settings.text("ProxyType"), "" | "connect-proxy");
    require(sidecar || outbound, "Arguments.Listener must be \"outbound\" for a gateway")?;
    let mut fault = Fault::default();
    let duration = |text: &str| api::duration::parse_ns(text).map_err(|why| why.to_string());
    let mut reading = Reading::new(&duration);
    if let Some(fields) = arguments.as_object_mut() {
        fields.retain(|key, _| !["Listener", "ProxyType"].iter().any(|own| own.eq_ignore_ascii_case(key)));
        reading.within("Arguments".to_owned(), |reading| fault.read(&arguments, reading));
    }
    let unknown = reading.unknown.iter().map(|key| format!("{key} is not an argument"));
    if let Some(why) = reading.wrong.iter().cloned().chain(unknown).next() {
        return Err(why.into());
    }
    require(
        fault.at.is_empty() || (fault.at == "callee" && !outbound),
        "Arguments.At cannot move the fault: it is injected by the service's own proxy, on the side that Listener names",
    )?;
    below("Arguments", check_fault(&fault))?;
    Ok((fault, outbound))
}

/// Validates the HTTP status of a response that the proxy generates itself.
pub(crate) fn status(field: &str, status: u32) -> Checked {
    require((200..=599).contains(&status), format_args!("{field} must be between 200 and 599, not {status}"))
}

fn duration(field: &str, span: Span) -> Checked {
    require(
        (MILLISECOND_NS..=DURATION_NS_MAX).contains(&span.0),
        format_args!("{field} must be between 1ms and 24h"),
    )
}

fn printable(field: &str, text: &str) -> Checked {
    require(
        text.bytes().all(|b| b.is_ascii_graphic()),
        format_args!("{field} must be printable ASCII without spaces"),
    )
}

fn host(field: &str, host: &str) -> Checked {
    require(
        host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._:[]".contains(&b)),
        format_args!("{field} must be a host name or address, with an optional port"),
    )
}

fn regex(field: &str, text: &str, budget: &mut Budget) -> Checked {
    let checked = budget.lend(|budget| pattern::check(text, budget));
    checked.map_err(|why| format!("{field} is not a valid regular expression: {why}").into())
}

fn fields(policy: &RoutePolicy, context: Context, budget: &mut Budget) -> Checked {
    if responds(policy) {
        check_response(policy, context)?;
    }
    check_retry(&policy.retry, context.retries)?;
    if let Some(fault) = &policy.fault {
        below("Fault", check_fault(fault))?;
        require(
            fault.at != "callee" || (context.stays_in_service && !responds(policy)),
            format_args!(
                "Fault.At can be \"callee\" only in a service-router route that leads to the router's own service; for other routes, use the {FAULT_EXTENSION} extension on the destination"
            ),
        )?;
    }
    require(policy.mirrors.len() <= MIRRORS_MAX, format_args!("Mirrors has more than {MIRRORS_MAX} items"))?;
    for (i, mirror) in policy.mirrors.iter().enumerate() {
        let names = [&mirror.service, &mirror.service_subset, &mirror.namespace, &mirror.partition];
        require(
            names.iter().any(|name| !name.is_empty()),
            format_args!("Mirrors[{i}] needs Service or ServiceSubset"),
        )?;
        require(names.iter().all(|name| *name != "*"), format_args!("Mirrors[{i}] cannot name a wildcard"))?;
        below(&format!("Mirrors[{i}]"), percent("Percent", mirror.percent))?;
    }
    host("HostRewrite", &policy.host_rewrite)?;
    if let Some(rewrite) = &policy.path_regex_rewrite {
        require(!context.rewrites_prefix, "PathRegexRewrite cannot be combined with a prefix rewrite")?;
        below("PathRegexRewrite", check_rewrite(rewrite, budget))?;
    }
    policy.cors.iter().try_for_each(|cors| below("CORS", check_cors(cors, budget)))
}

fn check_response(policy: &RoutePolicy, context: Context) -> Checked {
    let field = if policy.redirect.is_some() { "Redirect" } else { "DirectResponse" };
    let conflicts = [
        (policy.redirect.is_some() && policy.direct_response.is_some(), "DirectResponse"),
        (context.forwards, "a destination, timeouts, retries, a prefix rewrite or request headers"),
        (policy.retry != RetryOptions::default(), "retry settings"),
        (!policy.mirrors.is_empty(), "Mirrors"),
        (!policy.host_rewrite.is_empty(), "HostRewrite"),
        (policy.path_regex_rewrite.is_some(), "PathRegexRewrite"),
        // Envoy applies CORS only to requests that it forwards, not to redirects or direct responses.
        (policy.cors.is_some(), "CORS"),
    ];
    if let Some((_, other)) = conflicts.iter().find(|(set, _)| *set) {
        return Err(format!("{field} cannot be combined with {other}").into());
    }
    if let Some(response) = &policy.direct_response {
        status("DirectResponse.Status", response.status)?;
        require(
            response.body.len() <= BODY_BYTES_MAX,
            format_args!("DirectResponse.Body exceeds maximum length {BODY_BYTES_MAX}"),
        )?;
    }
    policy.redirect.iter().try_for_each(check_redirect)
}

fn check_redirect(r: &HttpRedirect) -> Checked {
    require(*r != HttpRedirect::default(), "Redirect must change a part of the URL, or set Status")?;
    require(
        matches!(r.scheme.as_str(), "" | "http" | "https"),
        "Redirect.Scheme must be \"http\" or \"https\"",
    )?;
    host("Redirect.Host", &r.host)?;
    require(r.port <= 65535, "Redirect.Port must be at most 65535")?;
    require(
        r.port == 0 || super::ingress::without_port(&r.host) == r.host.as_str(),
        "Redirect.Port cannot be combined with a port in Host",
    )?;
    for (field, path) in [("Redirect.Path", &r.path), ("Redirect.PrefixRewrite", &r.prefix_rewrite)] {
        require(path.is_empty() || path.starts_with('/'), format_args!("{field} must start with '/'"))?;
        printable(field, path)?;
    }
    require(
        r.path.is_empty() || r.prefix_rewrite.is_empty(),
        "Redirect.Path cannot be combined with PrefixRewrite",
    )?;
    require(
        matches!(r.status, 0 | 301..=303 | 307 | 308),
        "Redirect.Status must be 301, 302, 303, 307 or 308",
    )
}

fn check_fault(fault: &Fault) -> Checked {
    require(fault.delay.is_some() || fault.abort.is_some(), "Delay or Abort is required")?;
    require(matches!(fault.at.as_str(), "" | "caller" | "callee"), "At must be \"caller\" or \"callee\"")?;
    if let Some(delay) = &fault.delay {
        below("Delay", duration("Fixed", delay.fixed).and(percent("Percent", delay.percent)))?;
    }
    let Some(abort) = &fault.abort else { return Ok(()) };
    match (abort.status, abort.grpc_status.as_str()) {
        (0, "") => Err("Abort needs Status or GRPCStatus".into()),
        (code, "") => status("Abort.Status", code),
        (0, name) => require(
            grpc_code(name).is_some(),
            format_args!(
                "Abort.GRPCStatus {} is not the name of a gRPC status, such as UNAVAILABLE",
                quote(name)
            ),
        ),
        _ => Err("Abort.Status cannot be combined with GRPCStatus".into()),
    }?;
    below("Abort", percent("Percent", abort.percent))
}

fn check_retry(retry: &RetryOptions, has_condition: bool) -> Checked {
    if retry.per_try_timeout.0 != 0 {
        duration("PerTryTimeout", retry.per_try_timeout)?;
    }
    let needs = "needs a retry condition, such as RetryOn";
    require(has_condition || !retry.other_hosts, format_args!("RetryOtherHosts {needs}"))?;
    let Some(back_off) = &retry.back_off else { return Ok(()) };
    require(has_condition, format_args!("RetryBackOff {needs}"))?;
    duration("RetryBackOff.BaseInterval", back_off.base_interval)?;
    require(
        back_off.max_interval.0 == 0
            || (back_off.base_interval.0..=DURATION_NS_MAX).contains(&back_off.max_interval.0),
        "RetryBackOff.MaxInterval must be between BaseInterval and 24h",
    )
}

fn route_defaults(d: &RouteDefaults) -> Checked {
    for (field, timeout) in [("RequestTimeout", d.request_timeout), ("IdleTimeout", d.idle_timeout)] {
        require(
            !(1..MILLISECOND_NS).contains(&timeout.0),
            format_args!("{field} must be at least 1ms, or negative for none"),
        )?;
    }
    for (i, name) in d.retry_on.iter().enumerate() {
        require(
            RETRY_CONDITIONS.contains(&name.as_str()),
            format_args!("RetryOn[{i}] {} is not a retry condition", quote(name)),
        )?;
    }
    for (i, code) in d.retry_on_status_codes.iter().enumerate() {
        status(&format!("RetryOnStatusCodes[{i}]"), *code)?;
    }
    let has_condition = !d.retry_on.is_empty() || !d.retry_on_status_codes.is_empty();
    require(has_condition || d.num_retries == 0, "NumRetries needs RetryOn or RetryOnStatusCodes")?;
    check_retry(&d.retry, has_condition)
}

fn check_rewrite(rewrite: &RegexRewrite, budget: &mut Budget) -> Checked {
    require(!rewrite.pattern.is_empty(), "Pattern is required")?;
    regex("Pattern", &rewrite.pattern, budget)?;
    printable("Substitution", &rewrite.substitution)?;
    // Prepend an empty alternative, so that the regex matches any input and reveals its number of capture groups.
    let any = Regex::capturing(&format!("|{}", rewrite.pattern), Dialect::Re2);
    let groups =
        any.map_err(|why| format!("Pattern is not a valid regular expression: {why}"))?.captures("").len();
    // Validate group references here: Envoy accepts an invalid reference, and silently truncates the rewritten path there.
    let mut chars = rewrite.substitution.chars();
    while chars.any(|c| c == '\\') {
        let is_valid = |c: char| c == '\\' || c.to_digit(10).is_some_and(|group| (group as usize) < groups);
        require(
            chars.next().is_some_and(is_valid),
            "Substitution has a backslash that is not followed by the number of a group of Pattern",
        )?;
    }
    Ok(())
}

fn check_cors(cors: &Cors, budget: &mut Budget) -> Checked {
    require(!cors.allow_origins.is_empty(), "AllowOrigins is required")?;
    for (i, origin) in cors.allow_origins.iter().enumerate() {
        let set = [&origin.exact, &origin.prefix, &origin.regex].into_iter().filter(|text| !text.is_empty());
        require(
            set.count() == 1,
            format_args!("AllowOrigins[{i}] needs exactly one of Exact, Prefix and Regex"),
        )?;
        regex(&format!("AllowOrigins[{i}].Regex"), &origin.regex, budget)?;
    }
    let lists = [
        ("AllowMethods", &cors.allow_methods),
        ("AllowHeaders", &cors.allow_headers),
        ("ExposeHeaders", &cors.expose_headers),
    ];
    for (field, names) in lists {
        if let Some(i) = names.iter().position(|name| !is_header_name(name)) {
            return Err(format!("{field}[{i}] is not a valid name").into());
        }
    }
    require(
        cors.max_age.0 >= 0 && cors.max_age.0 % SECOND_NS == 0,
        "MaxAge must be a whole number of seconds",
    )
}
