//! Signed requests to a regional AWS service.

use super::{
    credentials::AwsSource,
    endpoints,
    error::AwsError,
    machine::Machine,
    sign::{Keys, Scope, signed_form},
};
use crate::fetch::FetchResponse;
use url::Url;

/// A regional service and the credentials for it.
pub struct AwsService<'a> {
    machine: &'a Machine<'a>,
    name: &'a str,
    region: &'a str,
    url: Url,
    keys: Keys,
}

impl<'a> AwsService<'a> {
    /// Resolves the credentials for the service `name`, such as `ec2`, in the region of `source`. Without `endpoint`, the URL comes
    /// from `AWS_ENDPOINT_URL_<NAME>`, `AWS_ENDPOINT_URL` or the region.
    ///
    /// # Errors
    /// The region or endpoint is invalid, or there are no credentials.
    pub async fn new(
        machine: &'a Machine<'a>,
        name: &'a str,
        source: &'a AwsSource,
        endpoint: Option<&str>,
    ) -> Result<Self, AwsError> {
        let region = source.region.as_str();
        // Validate the region, because it becomes part of a host name.
        if region.is_empty() || !region.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
            return Err(AwsError::InvalidRegion);
        }
        let variable = format!("AWS_ENDPOINT_URL_{}", name.to_ascii_uppercase());
        let url = match endpoint {
            Some(url) => Url::parse(url).map_err(AwsError::InvalidCustomEndpoint)?,
            None => machine.endpoint(&variable, &endpoints::regional(name, region))?,
        };
        Ok(Self { machine, name, region, url, keys: source.resolve(machine).await? })
    }

    /// Posts `body`, which is a form unless `headers` has a `Content-Type`.
    ///
    /// # Errors
    /// The request cannot be signed, or gets no complete response.
    pub async fn post(&self, headers: Vec<(String, String)>, body: &str) -> Result<FetchResponse, AwsError> {
        let scope = Scope { region: self.region, service: self.name, unix_ms: self.machine.now_ms };
        Ok(self.machine.fetch.fetch(signed_form(&self.keys, scope, &self.url, headers, body)?).await?)
    }
}
