//! Telemetry: access logs and tracing.

use super::{Converter, decimal, scope::target_refs, superseded};
use crate::object::Field;
use types::entry::{Decimal, Tracing};

impl<'a> Converter<'_, 'a> {
    pub(super) fn telemetry(&mut self) {
        let mut winner = None;
        for object in self.by_age("telemetry.istio.io", "Telemetry") {
            let spec = object.spec();
            if object.namespace != self.config.root
                || spec.get("selector").exists()
                || !target_refs(&spec).is_empty()
            {
                spec.lost("access logs and tracing are set for the whole mesh, in proxy-defaults");
            } else if let Some(winner) = winner {
                superseded(&spec, winner);
            } else {
                winner = Some(object);
                spec.get("accessLogging").items().iter().for_each(|item| self.access_logging(item));
                spec.get("tracing").items().iter().for_each(|item| self.tracing(item));
                spec.get("metrics")
                    .present()
                    .iter()
                    .for_each(|f| f.lost("proxies export Envoy's own metrics"));
            }
        }
    }

    fn access_logging(&mut self, item: &Field<'a>) {
        let providers = item.get("providers").items();
        let (own, others): (Vec<_>, Vec<_>) =
            providers.iter().partition(|p| p.get("name").str() == Some("envoy"));
        others.iter().for_each(|provider| {
            provider.lost("only Envoy's own log is converted; see builtin/otel-access-logging");
        });
        let enabled = item.get("disabled").bool() != Some(true);
        if others.is_empty() || !own.is_empty() {
            self.cx.entries.proxy_defaults(item.object).access_logs.enabled = enabled;
        }
        item.get("filter").present().iter().for_each(|filter| filter.lost("all requests are logged"));
    }

    fn tracing(&mut self, item: &Field<'a>) {
        if item.get("disableSpanReporting").bool() == Some(true) {
            return item.ignored("tracing is off by default");
        }
        let provider = item.get("providers").items().first().and_then(|provider| provider.get("name").str());
        let provider = provider.or(self.config.default_collector.as_deref());
        let Some(address) = provider.and_then(|name| self.config.collectors.get(name)).cloned() else {
            return item.lost("the input has no OpenTelemetry provider for it; add the ConfigMap istio, or set Tracing in proxy-defaults");
        };
        let literal =
            |(name, tag): (&str, Field<'a>)| Some((name.into(), tag.at("literal.value").str()?.into()));
        let tags = item.get("customTags").members().into_iter().filter_map(literal).collect();
        // Istio samples 1 percent by default.
        let sampling = Some(decimal(&item.get("randomSamplingPercentage"), 100.0).unwrap_or(Decimal::ONE));
        self.cx.entries.proxy_defaults(item.object).tracing =
            Some(Tracing { address, sampling, tags, ..Default::default() });
    }
}
