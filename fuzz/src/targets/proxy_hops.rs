//! A parsed HTTP request sent through two built-in proxies.

use http::Request;
use proxy_core::{
    admit::Arrival,
    connection::Connection,
    format::{Facts, Record, expand},
    headers::upstream_request,
    trace::Span,
};
use proxy_plan::{EscapedSlashes, ForwardedFor, Http, Normalization, Ppm};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

/// Input: a request as `METHOD TARGET`, then one `NAME VALUE` line per header. The request passes through two proxies, and the second must
/// see the path that the first authorized.
pub(super) fn proxy_hops(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    let Some((method, target)) = lines.next() else { return };
    let request =
        lines.fold(Request::builder().method(method).uri(target), |r, (name, value)| r.header(name, value));
    let Ok(request) = request.body(()) else { return };
    let escaped_slashes = Some(EscapedSlashes::KeepUnchanged);
    let normalize =
        Normalization { path: true, merge_slashes: true, escaped_slashes, ..Normalization::default() };
    let http = Http { normalize, forwarded_for: Some(ForwardedFor::Trust(1)), ..Http::default() };
    let (connection, record, rng) =
        (Connection::default(), Record::default(), &mut ChaCha8Rng::seed_from_u64(0));
    let arrival = Arrival { http: &http, connection: &connection, edge: false, certificate: None };
    let Ok(mut first) = arrival.admit(request.into_parts().0, rng) else { return };
    Span::start(&mut first.head.headers, Ppm::ALL, rng);
    expand(&text, &Facts { request: Some(&first.head), ..Facts::new(&connection, &record, "") }, "-");
    for http2 in [false, true] {
        let sent =
            upstream_request(&first.head, http2, !first.head.websocket).map(|sent| sent.into_parts().0);
        if let Some(Ok(second)) = sent.map(|sent| arrival.admit(sent, rng)) {
            assert_eq!(second.head.target, first.head.target);
        }
    }
}
