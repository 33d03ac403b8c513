//! Validates the `Tracing` block of a `proxy-defaults` entry.

use super::require;
use crate::refusal::Refusal;
use types::entry::{Decimal, Tracing};
use url::{Host, Url};

/// Maximum number of attributes in `Tracing.Tags`.
pub const TAGS_MAX: usize = 64;
/// Longest address, tag name or tag value, in bytes.
pub const TEXT_BYTES_MAX: usize = 1024;

/// An OpenTelemetry collector.
#[derive(PartialEq, Eq, Debug)]
pub struct Collector {
    /// DNS name or IP address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Whether the scheme is `https`.
    pub tls: bool,
    /// The URL for OTLP/HTTP; `None` for OTLP/gRPC.
    pub url: Option<String>,
}

impl Collector {
    /// Validates the settings and returns their collector.
    ///
    /// # Errors
    /// Names the invalid field. The text never repeats the address, which may hold a password.
    pub fn of(tracing: &Tracing) -> Result<Self, Refusal> {
        let percent = tracing.sampling.unwrap_or_default();
        require((0..=Decimal::HUNDRED.0).contains(&percent.0), "Tracing.Sampling must be between 0 and 100")?;
        require(tracing.tags.len() <= TAGS_MAX, format_args!("Tracing.Tags has more than {TAGS_MAX} tags"))?;
        for (name, value) in &tracing.tags {
            require(
                [name, value].iter().all(|text| (1..=TEXT_BYTES_MAX).contains(&text.len())),
                format_args!(
                    "Tracing.Tags[{:?}]: the name and the value must have 1 to {TEXT_BYTES_MAX} bytes",
                    format!("{name:.64}")
                ),
            )?;
        }
        Self::at(&tracing.address).ok_or_else(|| {
            "Tracing.Address must be HOST:PORT for OTLP/gRPC, or an http or https URL without credentials for OTLP/HTTP"
                .into()
        })
    }

    fn at(address: &str) -> Option<Self> {
        let grpc = !address.contains('/');
        let mut url =
            Url::parse(&if grpc { format!("http://{address}") } else { address.to_owned() }).ok()?;
        let port =
            if grpc { address.rsplit_once(':')?.1.parse().ok()? } else { url.port_or_known_default()? };
        let host = match url.host()? {
            Host::Ipv4(ip) => ip.to_string(),
            Host::Ipv6(ip) => ip.to_string(),
            Host::Domain(name) => crate::fields::is_hostname(name).then(|| name.to_owned())?,
        };
        if url.path() == "/" {
            url.set_path("/v1/traces");
        }
        let valid = address.len() <= TEXT_BYTES_MAX
            && matches!(url.scheme(), "http" | "https")
            && (url.username(), url.password(), url.fragment()) == ("", None, None)
            && !(grpc && url.query().is_some())
            && port > 0;
        valid.then(|| Self { host, port, tls: url.scheme() == "https", url: (!grpc).then(|| url.into()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        for (address, host, port, url) in [
            ("otel.monitoring:4317", "otel.monitoring", 4317, None),
            ("[::1]:80", "::1", 80, None),
            ("HTTP://Otel:4318", "otel", 4318, Some("http://otel:4318/v1/traces")),
            ("https://10.0.0.1/otlp?a=b", "10.0.0.1", 443, Some("https://10.0.0.1/otlp?a=b")),
        ] {
            let tls = address.starts_with("https");
            let expected = Collector { host: host.into(), port, tls, url: url.map(Into::into) };
            assert_eq!(Collector::at(address), Some(expected));
        }
        for address in [
            "",
            "otel",
            ":1",
            "otel:0",
            "otel:65536",
            "a b:1",
            "otel:1/x",
            "a?b:1",
            "grpc://a:1",
            "http://u:p@a",
        ] {
            assert_eq!(Collector::at(address), None, "{address}");
        }
    }

    #[test]
    fn errors_name_the_field() {
        let good =
            Tracing { address: "otel:4317".into(), sampling: Some(Decimal::HUNDRED), ..Tracing::default() };
        assert!(Collector::of(&good).is_ok());
        let many = (0..=TAGS_MAX).map(|n| (n.to_string().into(), "x".into())).collect();
        for (bad, field) in [
            (Tracing::default(), "Tracing.Address "),
            (Tracing { sampling: Some(Decimal(-1)), ..good.clone() }, "Tracing.Sampling "),
            (Tracing { tags: [("env".into(), "".into())].into(), ..good.clone() }, "Tracing.Tags[\"env\"]"),
            (Tracing { tags: many, ..good }, "Tracing.Tags has"),
        ] {
            assert!(Collector::of(&bad).unwrap_err().to_string().starts_with(field), "{field}");
        }
    }
}
