//! Functions of AWS Lambda that answer for a service (`builtin/aws/lambda` in its service-defaults). Whoever calls the service calls the function.

use crate::{
    extensions,
    http::filter,
    json::{seconds, typed},
    settings::Settings,
};
use serde_json::{Value as Json, json};
use types::record::EnvoyExtension;

pub(crate) const NAME: &str = "builtin/aws/lambda";

/// Whether a service may not be called without its function.
pub(crate) fn is_required(list: &[EnvoyExtension]) -> bool {
    list.iter().any(|e| e.name == NAME && e.required)
}

/// A function, and how it is called.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Function {
    arn: String,
    region: String,
    /// The body is passed on as it is, instead of as an event that describes the request.
    payload_passthrough: bool,
    invocation_mode: &'static str,
}

impl Function {
    /// The one that answers for a service with these extensions, if there is any.
    ///
    /// # Errors
    /// It is not said which, or how it is called.
    pub(crate) fn of(list: &[EnvoyExtension]) -> Result<Option<Self>, String> {
        let found = list.iter().find(|e| e.name == NAME && extensions::fits(e, None));
        found.map(|e| Self::read(&Settings::new(e.arguments.as_ref()))).transpose()
    }

    fn read(given: &Settings) -> Result<Self, String> {
        let arn = given.text("ARN");
        let parts: Vec<&str> = arn.split(':').collect();
        let region = match parts[..] {
            ["arn", _, "lambda", region, _, "function", ..] if !region.is_empty() => region.to_owned(),
            _ => {
                return Err(format!(
                    "{NAME}: ARN {arn:?} names no function (arn:aws:lambda:REGION:ACCOUNT:function:NAME)"
                ));
            }
        };
        let invocation_mode = match given.text("InvocationMode").to_ascii_lowercase().as_str() {
            "" | "synchronous" => "SYNCHRONOUS",
            "asynchronous" => "ASYNCHRONOUS",
            other => {
                return Err(format!(
                    "{NAME}: InvocationMode {other:?} is neither \"synchronous\" nor \"asynchronous\""
                ));
            }
        };
        let payload_passthrough =
            given.get("PayloadPassthrough").is_some_and(|v| v.as_bool() == Some(true) || v == "true");
        Ok(Self { arn: arn.to_owned(), region, payload_passthrough, invocation_mode })
    }

    /// Where the function is called, as a cluster.
    pub(crate) fn cluster(&self, name: &str, connect_timeout_ns: i64) -> Json {
        let domain = if self.region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        let host = format!("lambda.{}.{domain}", self.region);
        let address = json!({ "socket_address": { "address": host, "port_value": 443 } });
        let endpoints = json!([{ "lb_endpoints": [{ "endpoint": { "address": address } }] }]);
        let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
        let tls = typed(message, json!({ "sni": format!("*.{domain}") }));
        json!({
            "name": name,
            "type": "LOGICAL_DNS",
            "dns_lookup_family": "V4_ONLY",
            "connect_timeout": seconds(connect_timeout_ns),
            // By this the filter knows which requests are its own.
            "metadata": { "filter_metadata": { "com.amazonaws.lambda": { "egress_gateway": true } } },
            "load_assignment": { "cluster_name": name, "endpoints": endpoints },
            "transport_socket": { "name": "tls", "typed_config": tls },
        })
    }

    /// Turns what handles requests (see [`crate::http::Manager`]) into a caller of the function.
    pub(crate) fn answer(&self, manager: &mut Json) {
        let settings = json!({
            "arn": self.arn,
            "payload_passthrough": self.payload_passthrough,
            "invocation_mode": self.invocation_mode,
        });
        let call = filter("envoy.filters.http.aws_lambda", "http.aws_lambda.v3.Config", settings);
        let manager = &mut manager["typed_config"];
        // A port in the name of the host would be signed, and is not sent.
        manager["strip_any_host_port"] = true.into();
        if let Some(filters) = manager["http_filters"].as_array_mut() {
            filters.insert(filters.len().saturating_sub(1), call);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::Opaque;

    fn of(arguments: &Json) -> Result<Option<Function>, String> {
        Function::of(&[EnvoyExtension {
            name: NAME.into(),
            arguments: Some(Opaque::from_json(arguments)),
            ..EnvoyExtension::default()
        }])
    }

    #[test]
    fn a_function_is_known_by_its_name() {
        let arn = "arn:aws-cn:lambda:cn-north-1:1:function:f:3";
        let found = of(&json!({ "ARN": arn, "InvocationMode": "Asynchronous" })).unwrap().unwrap();
        let cluster = found.cluster("c", 1).to_string();
        assert!(cluster.contains("\"lambda.cn-north-1.amazonaws.com.cn\""), "{cluster}");
        assert_eq!((found.invocation_mode, found.payload_passthrough), ("ASYNCHRONOUS", false));
        // The functions are in another company's machines, so no Envoy is asked whether it takes this: its schema says so.
        envoy::encode("envoy.config.cluster.v3.Cluster", &found.cluster("c", 1)).unwrap();
        let router = json!({ "name": "envoy.filters.http.router" });
        let mut manager = json!({ "typed_config": { "stat_prefix": "x", "http_filters": [router] } });
        found.answer(&mut manager);
        let message = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
        envoy::encode(message, &manager["typed_config"]).unwrap();
        assert_eq!(manager["typed_config"]["http_filters"][1], router);
        assert!(of(&json!({ "ARN": "arn:aws:s3:::x" })).unwrap_err().contains("names no function"));
        assert!(of(&json!({ "ARN": arn, "InvocationMode": "x" })).unwrap_err().contains("neither"));
        assert_eq!(Function::of(&[]), Ok(None));
    }
}
