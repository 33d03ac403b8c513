//! Cross-origin resource sharing.

use crate::{
    head::{Head, text},
    reply::Reply,
};
use http::{HeaderName, HeaderValue, Method, StatusCode, header};
use proxy_plan::Cors;

/// Returns the CORS headers for the response to a request.
///
/// # Errors
/// The request is a preflight, and the error is the response to send.
pub fn apply(policy: &Cors, head: &Head) -> Result<Vec<(HeaderName, HeaderValue)>, Reply> {
    let get = |name| text(head.headers.get(name));
    let (origin, method) = (get(header::ORIGIN), get(header::ACCESS_CONTROL_REQUEST_METHOD));
    let is_preflight = head.method == Method::OPTIONS && !method.is_empty();
    let answer = |headers| Reply { headers, ..Reply::new(StatusCode::OK, "", "", "cors_response") };
    if origin.is_empty() {
        return Ok(Vec::new());
    }
    if !policy
        .origins
        .iter()
        .any(|allowed| ["*", origin].iter().any(|text| allowed.matches(text) == Some(true)))
    {
        return if is_preflight && policy.answer_unmatched {
            Err(answer(Vec::new()))
        } else {
            Ok(Vec::new())
        };
    }
    let mut values = vec![
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin),
        (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, if policy.allow_credentials { "true" } else { "" }),
    ];
    if is_preflight {
        let requested = get(header::ACCESS_CONTROL_REQUEST_HEADERS);
        let Cors { allow_methods: methods, allow_headers: headers, .. } = policy;
        values.extend([
            (header::ACCESS_CONTROL_ALLOW_METHODS, if methods == "*" { method } else { methods }),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, if headers == "*" { requested } else { headers }),
            (header::ACCESS_CONTROL_MAX_AGE, &policy.max_age),
        ]);
    }
    values.push((header::ACCESS_CONTROL_EXPOSE_HEADERS, &policy.expose_headers));
    let given = values.into_iter().filter(|(_, value)| !value.is_empty());
    let headers = given.filter_map(|(name, value)| Some((name, value.parse().ok()?))).collect();
    if is_preflight { Err(answer(headers)) } else { Ok(headers) }
}
