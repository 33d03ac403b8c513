//! Services backed by AWS Lambda functions (`builtin/aws/lambda` in service-defaults). Calls to the service invoke the function.

use crate::{extensions, plan::clusters, settings::Settings};
use proxy_plan::{Cluster, Discovery, Filter, Http};
use std::time::Duration;
use types::record::EnvoyExtension;

pub(crate) const NAME: &str = "builtin/aws/lambda";

pub(crate) fn is_required(list: &[EnvoyExtension]) -> bool {
    list.iter().any(|e| e.name == NAME && e.required)
}

/// A Lambda function and its invocation settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Function {
    arn: String,
    region: String,
    /// Whether to send the raw request body instead of an event that describes the request.
    payload_passthrough: bool,
    asynchronous: bool,
}

impl Function {
    /// Returns the Lambda function configured in these extensions, if any.
    ///
    /// # Errors
    /// The ARN is missing or invalid, or the invocation mode is unknown.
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
        let asynchronous = match given.text("InvocationMode").to_ascii_lowercase().as_str() {
            "" | "synchronous" => false,
            "asynchronous" => true,
            other => {
                return Err(format!(
                    "{NAME}: InvocationMode {other:?} is neither \"synchronous\" nor \"asynchronous\""
                ));
            }
        };
        let payload_passthrough =
            given.get("PayloadPassthrough").is_some_and(|v| v.as_bool() == Some(true) || v == "true");
        Ok(Self { arn: arn.to_owned(), region, payload_passthrough, asynchronous })
    }

    pub(crate) fn cluster(&self, name: &str, connect_timeout: Duration) -> Cluster {
        clusters::plain(name, Discovery::Lambda(self.region.as_str().into()), connect_timeout)
    }

    /// Configures an HTTP chain to invoke the function.
    pub(crate) fn answer(&self, http: &mut Http) {
        let Self { payload_passthrough, asynchronous, .. } = *self;
        // Strip the port from `Host`. Otherwise the AWS signature would cover a port that is not sent, and would be invalid.
        http.normalize.strip_host_port = true;
        http.filters.push(Filter::Lambda {
            arn: self.arn.as_str().into(),
            payload_passthrough,
            asynchronous,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{http, resources::Style, write::Writer};
    use proxy_plan::Handler;
    use serde_json::{Value as Json, json};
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
        let cluster = Writer::default().cluster(&found.cluster("c", Duration::from_secs(1)), Style::Plain);
        assert!(cluster.to_string().contains("\"lambda.cn-north-1.amazonaws.com.cn\""), "{cluster}");
        assert_eq!((found.asynchronous, found.payload_passthrough), (true, false));
        // Tests cannot invoke a Lambda function, so only check these messages against Envoy's schema.
        envoy::encode("envoy.config.cluster.v3.Cluster", &cluster).unwrap();
        let mut http = Box::default();
        found.answer(&mut http);
        let chain = Writer::default().chain(&http::chain(Handler::Http(http)), None);
        envoy::encode("envoy.config.listener.v3.FilterChain", &chain).unwrap();
        let filters = &chain["filters"][0]["typed_config"]["http_filters"];
        assert_eq!(
            [&filters[0]["name"], &filters[1]["name"]],
            ["envoy.filters.http.aws_lambda", "envoy.filters.http.router"]
        );
        assert!(of(&json!({ "ARN": "arn:aws:s3:::x" })).unwrap_err().contains("names no function"));
        assert!(of(&json!({ "ARN": arn, "InvocationMode": "x" })).unwrap_err().contains("neither"));
        assert_eq!(Function::of(&[]), Ok(None));
    }
}
