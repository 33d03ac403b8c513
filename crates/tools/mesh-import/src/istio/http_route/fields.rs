//! The matches and settings of one `http` route.

use super::INVERTED_HEADERS_MAX;
use crate::{
    budget::size,
    istio::{
        decimal,
        route::{DerivedPort, require_method},
    },
    names::regex_literal,
    object::Field,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use entries::proxy::route_policy::RETRY_CONDITIONS;
use types::{
    Str,
    entry::{
        Cors, Decimal, DirectResponse, Fault, FaultAbort, FaultDelay, HeaderMatch, HeaderModifiers,
        HttpRedirect, OriginMatch, QueryMatch, RouteBackOff, RouteDestination, RouteHttpMatch,
    },
};

/// The maximum body size of a direct response, in bytes.
const BODY_MAX: usize = 4096;

fn string_match(name: &str, field: &Field<'_>) -> HeaderMatch {
    let mut out = HeaderMatch { name: name.to_ascii_lowercase().into(), ..HeaderMatch::default() };
    if let Some(exact) = field.get("exact").str() {
        if exact.is_empty() { out.regex = "^$".into() } else { out.exact = exact.into() }
    } else if let Some(prefix) = field.get("prefix").str() {
        out.prefix = prefix.into();
    } else if let Some(regex) = field.get("regex").str().filter(|regex| !matches!(*regex, "*" | ".*")) {
        out.regex = regex.into();
    }
    out.present = out.exact.is_empty() && out.prefix.is_empty() && out.regex.is_empty();
    out
}

fn header_matches(field: &Field<'_>) -> Vec<HeaderMatch> {
    let header = |(name, value): (&str, Field<'_>)| {
        if name.starts_with('@') {
            value.lost("routes cannot match on the claims of a token");
            return None;
        }
        Some(string_match(name, &value))
    };
    field.members().into_iter().filter_map(header).collect()
}

/// Converts an `HTTPMatchRequest` into matches whose union is equivalent to it.
pub(super) fn request_matches(field: &Field<'_>) -> Vec<RouteHttpMatch> {
    let mut http = RouteHttpMatch { header: header_matches(&field.get("headers")), ..Default::default() };
    field.get("name").skip();
    let HeaderMatch { exact, prefix, regex, .. } = string_match("", &field.get("uri"));
    (http.path_exact, http.path_prefix, http.path_regex) = (exact, prefix, regex);
    if [&http.path_exact, &http.path_prefix].iter().any(|path| !path.is_empty() && !path.starts_with('/')) {
        field.get("uri").ignored("no path matches, because every path starts with /");
        return Vec::new();
    }
    let ignores_case = field.get("ignoreUriCase").bool() == Some(true);
    http.case_insensitive = ignores_case && !(http.path_exact.is_empty() && http.path_prefix.is_empty());
    for key in ["method", "authority", "scheme"] {
        match string_match(&format!(":{key}"), &field.get(key)) {
            any if any.present => {}
            method if key == "method" && !method.exact.is_empty() => require_method(&mut http, &method.exact),
            header => http.header.push(header),
        }
    }
    for (name, value) in field.get("queryParams").members() {
        let HeaderMatch { present, exact, prefix, regex, .. } = string_match(name, &value);
        let regex = if prefix.is_empty() { regex } else { format!("{}.*", regex_literal(&prefix)).into() };
        http.query_param.push(QueryMatch { name: name.into(), present, exact, regex, ..Default::default() });
    }
    let without = header_matches(&field.get("withoutHeaders"));
    let mut all = vec![http];
    if without.iter().filter(|header| !header.present).count() > INVERTED_HEADERS_MAX {
        field.get("withoutHeaders").lost(format!("at most {INVERTED_HEADERS_MAX} may have a value"));
        return all;
    }
    let bytes = size(&all) + size(&without);
    for header in without {
        if !field.object.borrow(2 * all.len(), bytes) {
            break;
        }
        // Add an alternative for a missing header, which an inverted value match does not cover.
        let missing = HeaderMatch { name: header.name.clone(), present: true, ..HeaderMatch::default() };
        let cases = if header.present { vec![missing] } else { vec![header, missing] };
        let with = |http: &RouteHttpMatch, case: &HeaderMatch| {
            let mut http = http.clone();
            http.header.push(HeaderMatch { invert: true, ..case.clone() });
            http
        };
        all = all.iter().flat_map(|http| cases.iter().map(|case| with(http, case))).collect();
    }
    all
}

pub(super) fn header_changes(field: &Field<'_>) -> Option<HeaderModifiers> {
    let map = |key: &str| field.get(key).labels().into_iter().map(|(k, v)| (k.into(), v.into())).collect();
    let remove = field.get("remove").strings().into_iter().map(Str::new).collect();
    Some(HeaderModifiers { add: map("add"), set: map("set"), remove, ..Default::default() })
        .filter(|h| *h != HeaderModifiers::default())
}

/// A `Percent`, whose value is 0 if omitted.
pub(super) fn percent(field: &Field<'_>) -> Option<Decimal> {
    field.exists().then(|| decimal(&field.get("value"), 100.0).unwrap_or_default())
}

pub(super) fn fault(field: &Field<'_>) -> Option<Fault> {
    let share = |part: &Field<'_>| {
        let legacy = decimal(&part.get("percent"), 100.0);
        let share = percent(&part.get("percentage")).or(legacy).filter(|share| share.0 > 0);
        if share.is_none() && part.exists() {
            part.ignored("without a percentage it affects no request");
        }
        share
    };
    let (delay, abort) = (field.get("delay"), field.get("abort"));
    let delay = share(&delay).and_then(|share| {
        Some(FaultDelay {
            fixed: delay.get("fixedDelay").duration()?,
            percent: Some(share),
            ..Default::default()
        })
    });
    let abort = share(&abort).map(|share| FaultAbort {
        status: abort.get("httpStatus").u32().unwrap_or_default(),
        grpc_status: abort.get("grpcStatus").text(),
        percent: Some(share),
        ..Default::default()
    });
    let abort = abort.filter(|abort| abort.status != 0 || !abort.grpc_status.is_empty());
    (delay.is_some() || abort.is_some()).then(|| Fault {
        delay,
        abort,
        at: Str::default(),
        ..Default::default()
    })
}

pub(super) fn retries(field: &Field<'_>, out: &mut RouteDestination) {
    out.num_retries = field.get("attempts").u32().unwrap_or_default();
    let retry_on = field.get("retryOn");
    if let Some(words) = retry_on.str().filter(|words| !words.is_empty()) {
        out.retry_on.clear();
        for word in words.split(',').map(str::trim) {
            match word.parse() {
                Ok(code @ 100..600) => out.retry_on_status_codes.push(code),
                _ if RETRY_CONDITIONS.contains(&word) => out.retry_on.push(word.into()),
                // `retriable-status-codes` is implied by listing status codes.
                _ if matches!(word, "" | "retriable-status-codes") => {}
                _ => retry_on.lost(format!("requests are not retried on {word}")),
            }
        }
    }
    if out.num_retries == 0 || (out.retry_on.is_empty() && out.retry_on_status_codes.is_empty()) {
        (out.num_retries, out.retry_on, out.retry_on_status_codes) = Default::default();
        let moot = ["perTryTimeout", "backoff", "retryIgnorePreviousHosts", "retryRemoteLocalities"];
        return moot
            .iter()
            .filter_map(|key| field.get(key).present())
            .for_each(|f| f.ignored("retries are off"));
    }
    let options = &mut out.policy.retry;
    options.per_try_timeout = field.get("perTryTimeout").duration().unwrap_or_default();
    let back_off = field.get("backoff").duration().filter(|base| base.0 > 0);
    options.back_off = back_off.map(|base_interval| RouteBackOff { base_interval, ..Default::default() });
    options.other_hosts = field.get("retryIgnorePreviousHosts").bool() == Some(true);
    if field.get("retryRemoteLocalities").bool() == Some(true) {
        field.get("retryRemoteLocalities").lost("retries stay in the preferred locality");
    }
}

pub(super) fn cors(field: &Field<'_>) -> Option<Cors> {
    let list = |key: &str| field.get(key).strings().into_iter().map(Str::new).collect::<Vec<_>>();
    let origin = |item: &Field<'_>| match string_match("", item) {
        HeaderMatch { present: true, .. } if item.is_converted() => {
            Some(OriginMatch { regex: ".*".into(), ..OriginMatch::default() })
        }
        HeaderMatch { present, exact, prefix, regex, .. } => {
            (!present).then_some(OriginMatch { exact, prefix, regex, ..Default::default() })
        }
    };
    let mut allow_origins: Vec<_> = field.get("allowOrigins").items().iter().filter_map(origin).collect();
    allow_origins
        .extend(list("allowOrigin").into_iter().map(|exact| OriginMatch { exact, ..Default::default() }));
    if allow_origins.is_empty() {
        field.ignored("it allows no origin");
        return None;
    }
    let unmatched = field.get("unmatchedPreflights").word(&["UNSPECIFIED", "FORWARD", "IGNORE"]);
    Some(Cors {
        allow_origins,
        allow_methods: list("allowMethods"),
        allow_headers: list("allowHeaders"),
        expose_headers: list("exposeHeaders"),
        max_age: field.get("maxAge").duration().unwrap_or_default(),
        allow_credentials: field.get("allowCredentials").bool().unwrap_or_default(),
        ignore_unmatched_preflights: unmatched == Some("IGNORE"),
        ..Default::default()
    })
}

pub(super) fn redirect(field: &Field<'_>) -> HttpRedirect {
    HttpRedirect {
        scheme: field.get("scheme").word(&["http", "https"]).unwrap_or_default().into(),
        host: field.get("authority").text(),
        port: field.get("port").u32().unwrap_or_default(),
        path: field.get("uri").text(),
        prefix_rewrite: field.get("prefixRewrite").text(),
        strip_query: false,
        status: field.get("redirectCode").u32().unwrap_or_default(),
        ..Default::default()
    }
}

pub(super) fn derived_port(field: &Field<'_>) -> Option<DerivedPort> {
    let word = field.word(&["FROM_PROTOCOL_DEFAULT", "FROM_REQUEST_PORT"])?;
    Some(if word == "FROM_REQUEST_PORT" { DerivedPort::Request } else { DerivedPort::ProtocolDefault })
}

pub(super) fn direct_response(field: &Field<'_>) -> DirectResponse {
    let body = field.get("body");
    let decode = |text: &str| String::from_utf8(STANDARD.decode(text).ok()?).ok().map(Str::from);
    let mut text =
        body.get("bytes").parse("base64 of UTF-8 text", decode).unwrap_or_else(|| body.get("string").text());
    if text.len() > BODY_MAX {
        body.lost(format!("it is longer than {BODY_MAX} bytes"));
        text = Str::default();
    }
    let status = field.get("status").u32().or_else(|| field.get("status").malformed("a status code"));
    DirectResponse { status: status.unwrap_or(503), body: text, ..Default::default() }
}
