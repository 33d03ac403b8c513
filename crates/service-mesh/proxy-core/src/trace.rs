//! W3C trace context.

use crate::{happens, head::text};
use http::{HeaderMap, HeaderName};
use proxy_plan::Ppm;
use rand::Rng;

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The span of one request at this proxy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the terms of the W3C specification")]
pub struct Span {
    pub trace_id: u128,
    pub id: u64,
    pub parent: Option<u64>,
    pub sampled: bool,
}

/// Parses a `traceparent` into the trace ID, parent span ID and sampled flag.
fn parse(header: &str) -> Option<(u128, u64, bool)> {
    let mut fields = header.split('-');
    let mut field = |digits: usize| {
        let text = fields.next().filter(|text| {
            text.len() == digits && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
        })?;
        u128::from_str_radix(text, 16).ok()
    };
    let (version, trace, parent, flags) = (field(2)?, field(32)?, field(16)?, field(2)?);
    let is_known = version != 0xff && (version > 0 || fields.next().is_none());
    (is_known && trace != 0 && parent != 0).then_some((trace, parent.try_into().ok()?, flags & 1 == 1))
}

impl Span {
    /// Continues a request's trace or starts a new trace. Updates `traceparent`, so that the upstream's span is a child of this span.
    pub fn start(headers: &mut HeaderMap, sampling: Ppm, rng: &mut dyn Rng) -> Self {
        let id = rng.next_u64().max(1);
        let span = match parse(text(headers.get(TRACEPARENT))) {
            Some((trace_id, parent, sampled)) => Self { trace_id, id, parent: Some(parent), sampled },
            None => {
                headers.remove("tracestate");
                let trace_id = u128::from(rng.next_u64().max(1)) << 64 | u128::from(rng.next_u64());
                Self { trace_id, id, parent: None, sampled: happens(sampling, rng) }
            }
        };
        if let Ok(value) = format!("00-{:032x}-{id:016x}-0{}", span.trace_id, u8::from(span.sampled)).parse()
        {
            headers.insert(TRACEPARENT, value);
        }
        span
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::rng;

    #[test]
    fn only_a_later_version_may_have_further_fields() {
        let ids = format!("{}-{}-01", "a".repeat(32), "b".repeat(16));
        let headers = [
            format!("00-{ids}"),
            format!("01-{ids}-x"),
            format!("00-{ids}-x"),
            format!("00-{ids}").to_uppercase(),
        ];
        assert_eq!(headers.map(|header| parse(&header).is_some()), [true, true, false, false]);
    }

    #[test]
    fn the_first_proxy_decides_about_sampling() {
        let (mut headers, mut rng) =
            (HeaderMap::from_iter([(TRACEPARENT, "00-0-0-01".parse().unwrap())]), rng());
        let first = Span::start(&mut headers, Ppm::ALL, &mut rng);
        let second = Span::start(&mut headers, Ppm(0), &mut rng);
        assert_eq!((first.parent, second), (None, Span { id: second.id, parent: Some(first.id), ..first }));
        assert!(first.sampled && !Span::start(&mut HeaderMap::new(), Ppm(0), &mut rng).sampled);
    }
}
