//! Translates the filters, timeouts and retries of a rule of an HTTPRoute or GRPCRoute.

use super::{
    decode,
    keys::{CONSUL_GROUP, Key, Kind},
    matches,
    object::{Content, Object},
    policies,
    rules::Translator,
    spec::{
        meta::Reference,
        policy::{RoutePolicyFilter, RouteRetryFilter, RouteTimeoutFilter},
        route::{
            Action, CorsFilter, Filter, FilterType, Header, HeaderModifier, MatchSpec, ModifierType,
            PathModifier, PathType, Redirect, RequestMirror, Retry,
        },
    },
    status::Problem,
};
use service_config::api_gateway::redirect_port;
use types::{
    Str,
    entry::{
        Cors, Decimal, HttpFilters, HttpMatch, HttpNamedMatch, HttpRedirect, HttpResponseFilters, HttpRule,
        Mirror, Nanos, OriginMatch, RegexRewrite, RetryFilter, RetryOptions, RouteBackOff, RouteHeaderFilter,
        RoutePolicy, Span, TimeoutFilter, UrlRewrite,
    },
};

/// The default number of seconds for which browsers cache a CORS preflight response.
const CORS_MAX_AGE: u32 = 5;
const SECOND: i64 = 1_000_000_000;
/// The value that disables a timeout in a config entry.
const NO_TIMEOUT: Nanos = Nanos(-1);

/// The combined effect of the filters of a rule or backend.
#[derive(Default)]
pub(super) struct Filters<'a> {
    pub(super) request: HttpFilters,
    pub(super) response: HttpResponseFilters,
    /// The path modifiers of `URLRewrite` and `RequestRedirect`, kept untranslated because their effect depends on each path match.
    rewritten_path: Option<&'a PathModifier>,
    redirected_path: Option<&'a PathModifier>,
    timeouts: RouteTimeoutFilter,
    case_insensitive: bool,
    without_headers: Vec<HttpNamedMatch>,
}

pub(super) fn ignore_case(matched: &mut HttpMatch) {
    let path = &mut matched.path;
    if path.matching == "regex" {
        path.value = format!("(?i){}", path.value).into();
    } else {
        path.case_insensitive = true;
    }
}

/// Fills in a redirect's missing port with the scheme's default port, or else the listener's port. The port stays unset if Envoy would
/// choose the same one.
pub(super) fn derive_redirect_port(rule: &mut HttpRule, listener: u16) {
    if let Some(redirect) = rule.filters.policy.redirect.as_mut().filter(|redirect| redirect.port == 0) {
        redirect.port =
            redirect_port(&redirect.scheme, !redirect.host.is_empty(), listener.into()).unwrap_or(0);
    }
}

/// Returns the replacement path prefix for `matched`, one of the config entry matches generated from the Gateway API match `spec`.
fn replace_prefix(modifier: &PathModifier, spec: &MatchSpec, matched: &HttpMatch) -> Result<Str, String> {
    let (how, path) = (&modifier.r#type, &spec.path.r#type);
    if (how, path) != (&ModifierType::Prefix, &PathType::Prefix) {
        return Err(format!("path modifier {how} is not supported with a path match of type {path}"));
    }
    let prefix = modifier.replace_prefix_match.trim_end_matches('/');
    let slash = if prefix.is_empty() || matched.path.matching == "prefix" { "/" } else { "" };
    Ok(format!("{prefix}{slash}").into())
}

fn full_path(modifier: &PathModifier) -> Option<&str> {
    let path = if modifier.replace_full_path.is_empty() { "/" } else { &modifier.replace_full_path };
    (modifier.r#type == ModifierType::FullPath).then_some(path)
}

fn header_filter(modifier: &HeaderModifier) -> RouteHeaderFilter {
    let map =
        |list: &[Header]| list.iter().map(|header| (header.name.clone(), header.value.clone())).collect();
    RouteHeaderFilter {
        add: map(&modifier.add),
        set: map(&modifier.set),
        remove: modifier.remove.clone(),
        ..RouteHeaderFilter::default()
    }
}

fn host_filter(host: &Str) -> RouteHeaderFilter {
    RouteHeaderFilter { set: [("Host".into(), host.clone())].into(), ..RouteHeaderFilter::default() }
}

fn redirect(spec: &Redirect) -> HttpRedirect {
    HttpRedirect {
        scheme: spec.scheme.clone(),
        host: spec.hostname.clone(),
        port: spec.port,
        status: spec.status_code.unwrap_or(302),
        ..HttpRedirect::default()
    }
}

fn cors(spec: &CorsFilter) -> Cors {
    let regex = |pattern: &str| OriginMatch { regex: pattern.into(), ..OriginMatch::default() };
    let origin = |origin: &Str| match origin.as_str() {
        "*" => regex(".*"),
        wildcard if wildcard.contains('*') => regex(&wildcard.replace('.', r"\.").replace('*', "[^/:]+")),
        exact => OriginMatch { exact: exact.into(), ..OriginMatch::default() },
    };
    Cors {
        allow_origins: spec.allow_origins.iter().map(origin).collect(),
        allow_methods: spec.allow_methods.clone(),
        allow_headers: spec.allow_headers.clone(),
        expose_headers: spec.expose_headers.clone(),
        allow_credentials: spec.allow_credentials,
        max_age: Span(i64::from(spec.max_age.unwrap_or(CORS_MAX_AGE)) * SECOND),
        ignore_unmatched_preflights: true,
        ..Cors::default()
    }
}

/// Returns the percentage of a `RequestMirror`, rounded to the four decimals that an entry allows. `None` means all requests.
fn mirror_percent(spec: &RequestMirror) -> Result<Option<Decimal>, String> {
    let Some(fraction) = &spec.fraction else {
        return Ok(spec.percent.map(|percent| Decimal(i64::from(percent) * Decimal::ONE.0)));
    };
    match fraction.denominator.unwrap_or(100) {
        0 => Err("requestMirror.fraction.denominator must be at least 1".to_owned()),
        denominator => {
            let share = f64::from(fraction.numerator) / f64::from(denominator);
            Ok(Some(Decimal((share * 1e6).round() as i64)))
        }
    }
}

fn retry_filter(spec: &RouteRetryFilter) -> RetryFilter {
    RetryFilter {
        num_retries: spec.num_retries,
        retry_on: spec.retry_on.clone(),
        retry_on_status_codes: spec.retry_on_status_codes.clone(),
        retry_on_connect_failure: spec.retry_on_connect_failure,
        ..RetryFilter::default()
    }
}

/// Sets a field that only one filter per rule may set. Does nothing if `value` is the default.
fn set_once<T: Default + PartialEq>(name: &str, field: &mut T, value: T) -> Result<(), String> {
    if value != T::default() && std::mem::replace(field, value) != T::default() {
        return Err(format!("{name} is set twice"));
    }
    Ok(())
}

fn required<'f, T>(name: &str, field: &'f Option<T>) -> Result<&'f T, String> {
    field.as_ref().ok_or_else(|| format!("{name} is required"))
}

fn nanoseconds(name: &str, field: &Option<String>) -> Result<Option<i64>, String> {
    field.as_deref().map(decode::duration).transpose().map_err(|why| format!("{name}: {why}"))
}

fn spec_of<T: Content>(filter: &Object) -> Result<&T, String> {
    filter.content().map_err(|malformed| malformed.message.clone())
}

impl<'a> Filters<'a> {
    pub(super) fn read(list: &'a [Filter], translator: &mut Translator<'_, '_>) -> Result<Self, String> {
        let mut out = Self::default();
        for filter in list {
            out.read_filter(filter, translator)?;
        }
        Ok(out)
    }

    fn read_filter(&mut self, filter: &'a Filter, translator: &mut Translator<'_, '_>) -> Result<(), String> {
        let policy = &mut self.request.policy;
        match &filter.r#type {
            FilterType::RequestHeaders => {
                let modifier = required("requestHeaderModifier", &filter.request_header_modifier)?;
                self.request.headers.push(header_filter(modifier));
            }
            FilterType::ResponseHeaders => {
                let modifier = required("responseHeaderModifier", &filter.response_header_modifier)?;
                self.response.headers.push(header_filter(modifier));
            }
            FilterType::Rewrite => {
                let spec = required("urlRewrite", &filter.url_rewrite)?;
                self.rewritten_path = spec.path.as_ref();
                self.request.headers.extend(spec.hostname.as_ref().map(host_filter));
            }
            FilterType::Redirect => {
                let spec = required("requestRedirect", &filter.request_redirect)?;
                self.redirected_path = spec.path.as_ref();
                set_once("redirect", &mut policy.redirect, Some(redirect(spec)))?;
            }
            FilterType::Mirror => {
                let spec = required("requestMirror", &filter.request_mirror)?;
                let percent = mirror_percent(spec)?;
                if let Some(to) = translator.mirror_backend(&spec.backend_ref) {
                    policy.mirrors.push(Mirror {
                        service: to.name,
                        namespace: to.namespace,
                        percent,
                        ..Mirror::default()
                    });
                }
            }
            FilterType::Cors => {
                set_once("cors", &mut policy.cors, Some(cors(required("cors", &filter.cors)?)))?;
            }
            FilterType::Extension => {
                self.read_extension(required("extensionRef", &filter.extension_ref)?, translator)?;
            }
            FilterType::Other(other) => return Err(format!("filter type {other:?} is not supported")),
        }
        Ok(())
    }

    fn read_extension(
        &mut self,
        reference: &Reference,
        translator: &mut Translator<'_, '_>,
    ) -> Result<(), String> {
        let kinds = [
            Kind::RouteRetryFilter,
            Kind::RouteTimeoutFilter,
            Kind::RouteAuthFilter,
            Kind::RoutePolicyFilter,
        ];
        let Some(kind) = kinds.into_iter().find(|kind| reference.is(*kind, Kind::Service)) else {
            let kind = reference.kind.as_deref().unwrap_or_default();
            let message = format!("extensionRef {kind:?} is not a filter of group {CONSUL_GROUP}");
            return Err(translator.note(Problem::new("InvalidKind", message)));
        };
        let key = Key::new(kind, &translator.route.namespace, &reference.name);
        let Some(filter) = translator.snapshot.get(&key) else {
            return Err(translator.note(Problem::new("FilterNotFound", format!("{key} does not exist"))));
        };
        let in_filter = |why: String| format!("{key}: {why}");
        match kind {
            Kind::RouteRetryFilter => self.request.retry_filter = Some(retry_filter(spec_of(filter)?)),
            Kind::RouteTimeoutFilter => self.timeouts.clone_from(spec_of(filter)?),
            Kind::RouteAuthFilter => {
                let jwt = policies::auth_filter(spec_of(filter)?).map_err(in_filter)?;
                set_once("jwt", &mut self.request.jwt, Some(jwt)).map_err(in_filter)?;
            }
            _ => self.read_policy(spec_of(filter)?, translator).map_err(in_filter)?,
        }
        Ok(())
    }

    fn read_policy(
        &mut self,
        spec: &RoutePolicyFilter,
        translator: &mut Translator<'_, '_>,
    ) -> Result<(), String> {
        // Reject an empty access list: it is a configuration mistake and must not allow all requests.
        if spec.access.as_ref().is_some_and(Vec::is_empty) {
            return Err("spec.access is empty".to_owned());
        }
        set_once("access", &mut self.request.access, spec.access.clone().unwrap_or_default())?;
        self.case_insensitive |= spec.case_insensitive;
        for header in &spec.without_headers {
            let condition =
                matches::condition(header.r#match.as_deref().unwrap_or("exact"), &header.name, &header.value);
            self.without_headers.push(HttpNamedMatch { invert: true, ..condition });
        }
        // Destructure exhaustively, so that adding a field without merging it is a compile error.
        let RoutePolicy {
            retry,
            fault,
            mirrors,
            host_rewrite,
            path_regex_rewrite,
            redirect,
            direct_response,
            cors,
            unknown: _,
        } = spec.policy.clone();
        let RetryOptions { per_try_timeout, back_off, other_hosts, unknown: _ } = retry;
        let own = &mut self.request.policy;
        own.mirrors.extend(mirrors.into_iter().filter_map(|mirror| translator.mirror(mirror)));
        set_once("cors", &mut own.cors, cors)?;
        set_once("directResponse", &mut own.direct_response, direct_response)?;
        set_once("fault", &mut own.fault, fault)?;
        set_once("hostRewrite", &mut own.host_rewrite, host_rewrite)?;
        set_once("pathRegexRewrite", &mut own.path_regex_rewrite, path_regex_rewrite)?;
        set_once("perTryTimeout", &mut own.retry.per_try_timeout, per_try_timeout)?;
        set_once("redirect", &mut own.redirect, redirect)?;
        set_once("retryBackOff", &mut own.retry.back_off, back_off)?;
        set_once("retryOtherHosts", &mut own.retry.other_hosts, other_hosts)
    }

    /// Adds a rule's `retry` and `timeouts`, which take precedence over RouteRetryFilter and RouteTimeoutFilter.
    pub(super) fn read_rule(&mut self, rule: &Action) -> Result<(), String> {
        if let Some(retry) = &rule.retry {
            self.read_retry(retry)?;
        }
        let request = nanoseconds("timeouts.request", &rule.timeouts.request)?;
        let mut attempt = nanoseconds("timeouts.backendRequest", &rule.timeouts.backend_request)?;
        if request.or(attempt).is_none() {
            return Ok(());
        }
        if self.request.retry_filter.is_some() {
            let per_try = Span(attempt.take().unwrap_or(0).max(0));
            set_once("perTryTimeout", &mut self.request.policy.retry.per_try_timeout, per_try)?;
        }
        // Use the shorter of the two timeouts, ignoring a zero, which means "no timeout".
        let shortest = request.into_iter().chain(attempt).filter(|ns| *ns > 0).min();
        self.timeouts.request_timeout = Some(shortest.map_or(NO_TIMEOUT, Nanos));
        Ok(())
    }

    fn read_retry(&mut self, retry: &Retry) -> Result<(), String> {
        let attempts = retry.attempts.filter(|attempts| *attempts >= 0).unwrap_or(1);
        if attempts == 0 {
            self.request.retry_filter = None;
            return Ok(());
        }
        self.request.retry_filter = Some(RetryFilter {
            num_retries: u32::try_from(attempts).map_err(|e| format!("retry.attempts: {e}"))?,
            retry_on: vec!["reset".into()],
            retry_on_status_codes: retry.codes.clone(),
            retry_on_connect_failure: true,
            ..RetryFilter::default()
        });
        let base = nanoseconds("retry.backoff", &retry.backoff)?;
        let back_off = base.map(|ns| RouteBackOff { base_interval: Span(ns), ..RouteBackOff::default() });
        set_once("retryBackOff", &mut self.request.policy.retry.back_off, back_off)
    }

    /// Disables the default request timeout, which would cut off long-lived streams.
    pub(super) fn allow_streams(&mut self) {
        self.timeouts.request_timeout.get_or_insert(NO_TIMEOUT);
    }

    /// Adds to the match `original` one placeholder for each header condition that the filters add. This makes those conditions count
    /// towards the match's precedence.
    pub(super) fn rank(&self, original: &mut HttpMatch) {
        original.headers.extend(self.without_headers.iter().map(|_| HttpNamedMatch::default()));
    }

    /// Builds a rule for `matched`, leaving `Services` empty. `matched` is one of the config entry matches generated from the Gateway API
    /// match `spec`.
    pub(super) fn rule(&self, spec: &MatchSpec, mut matched: HttpMatch) -> Result<HttpRule, String> {
        let mut filters = self.request.clone();
        if self.timeouts != RouteTimeoutFilter::default() {
            filters.timeout_filter = Some(TimeoutFilter {
                request_timeout: self.timeouts.request_timeout.unwrap_or_default(),
                idle_timeout: self.timeouts.idle_timeout.unwrap_or_default(),
                ..TimeoutFilter::default()
            });
        }
        if let Some(modifier) = self.rewritten_path {
            let rewrite = |path| Some(UrlRewrite { path, ..UrlRewrite::default() });
            match full_path(modifier) {
                None => filters.url_rewrite = rewrite(replace_prefix(modifier, spec, &matched)?),
                Some(path) if matched.path.matching == "exact" => filters.url_rewrite = rewrite(path.into()),
                Some(path) => {
                    let whole = RegexRewrite {
                        pattern: "^.*$".into(),
                        substitution: path.replace('\\', r"\\").into(),
                        ..RegexRewrite::default()
                    };
                    set_once("pathRegexRewrite", &mut filters.policy.path_regex_rewrite, Some(whole))?;
                }
            }
        }
        if let Some((modifier, redirect)) = self.redirected_path.zip(filters.policy.redirect.as_mut()) {
            match full_path(modifier) {
                Some(path) => redirect.path = path.into(),
                None => redirect.prefix_rewrite = replace_prefix(modifier, spec, &matched)?,
            }
        }
        if self.case_insensitive {
            ignore_case(&mut matched);
        }
        matched.headers.extend(self.without_headers.iter().cloned());
        Ok(HttpRule {
            matches: vec![matched],
            filters,
            response_filters: self.response.clone(),
            ..HttpRule::default()
        })
    }
}
