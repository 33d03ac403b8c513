//! Signs form POSTs to AWS with Signature Version 4, using `aws-sigv4`.

use super::error::AwsError;
use crate::fetch::Request;
use aws_credential_types::Credentials;
use aws_sigv4::{
    http_request::{SignableBody, SignableRequest, SigningInstructions, SigningSettings, sign},
    sign::v4::SigningParams,
};
use std::{
    error::Error,
    time::{Duration, UNIX_EPOCH},
};
use tracing::{Dispatch, dispatcher};
use url::{Position, Url};

/// AWS credentials.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Keys {
    /// The access key ID.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// The session token of temporary credentials; otherwise empty.
    pub session: String,
}

/// The region, service and time of a signature.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// The signing region.
    pub region: &'a str,
    /// The service name, such as `sts` or `iam`.
    pub service: &'a str,
    /// The signing time, in Unix milliseconds.
    pub unix_ms: i64,
}

/// Builds a signed POST. The body is a form unless `headers` has a `Content-Type`. `Host` is signed but not returned, because the HTTP
/// client derives it from the URL.
///
/// # Errors
/// The URL or a header is not valid in HTTP.
pub fn signed_form(
    keys: &Keys,
    scope: Scope<'_>,
    url: &Url,
    mut headers: Vec<(String, String)>,
    form: &str,
) -> Result<Request, AwsError> {
    if !headers.iter().any(|(name, _)| name == "Content-Type") {
        headers.push(("Content-Type".to_owned(), "application/x-www-form-urlencoded".to_owned()));
    }
    let signature = signature(keys, scope, url, &headers, form).map_err(AwsError::Sign)?;
    for name in ["X-Amz-Date", "X-Amz-Security-Token", "Authorization"] {
        let added = signature.headers().find(|(added, _)| added.eq_ignore_ascii_case(name));
        headers.extend(added.map(|(_, value)| (name.to_owned(), value.to_owned())));
    }
    Ok(Request {
        method: "POST",
        url: url.to_string(),
        headers,
        body: form.to_owned(),
        authorities: String::new(),
    })
}

fn signature(
    keys: &Keys,
    scope: Scope<'_>,
    url: &Url,
    headers: &[(String, String)],
    form: &str,
) -> Result<SigningInstructions, Box<dyn Error + Send + Sync>> {
    let session = (!keys.session.is_empty()).then(|| keys.session.clone());
    let identity = Credentials::new(&keys.id, &keys.secret, session, None, "praetor").into();
    let params = SigningParams::builder()
        .identity(&identity)
        .region(scope.region)
        .name(scope.service)
        .time(UNIX_EPOCH + Duration::from_millis(scope.unix_ms.try_into()?))
        .settings(SigningSettings::default())
        .build()?
        .into();
    let host = ("host", &url[Position::BeforeHost..Position::AfterPort]);
    let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).chain([host]);
    let request = SignableRequest::new("POST", url.as_str(), headers, SignableBody::Bytes(form.as_bytes()))?;
    // Disable logging during the call. `aws-sigv4` logs non-standard headers unredacted at trace level, and one of our headers embeds
    // another signed request, including its session token.
    let output = dispatcher::with_default(&Dispatch::none(), || sign(request, &params))?;
    Ok(output.into_parts().0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use tracing_subscriber::{filter::dynamic_filter_fn, layer::SubscriberExt as _};

    #[test]
    fn signing_logs_nothing() {
        let (sender, targets) = mpsc::channel();
        let record = dynamic_filter_fn(move |event, _| sender.send(event.target().to_owned()).is_ok());
        let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(record));
        let keys = Keys { id: "id".into(), secret: "secret".into(), session: "session".into() };
        let scope = Scope { region: "us-east-1", service: "sts", unix_ms: 0 };
        signed_form(&keys, scope, &Url::parse("https://sts.test/").unwrap(), Vec::new(), "").unwrap();
        tracing::trace!(target: "after", "logging is on again");
        assert_eq!(targets.try_iter().collect::<Vec<_>>(), ["after"]);
    }

    /// Uses the case `post-x-www-form-urlencoded` from AWS's Signature Version 4 test suite.
    #[test]
    fn signs_as_aws_does() {
        let keys = Keys {
            id: "AKIDEXAMPLE".into(),
            secret: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".into(),
            session: String::new(),
        };
        let scope = Scope { region: "us-east-1", service: "service", unix_ms: 1_440_938_160_123 };
        let url = Url::parse("https://example.amazonaws.com/").unwrap();
        let request = signed_form(&keys, scope, &url, Vec::new(), "Param1=value1").unwrap();
        let (name, by) = request.headers.last().unwrap();
        assert_eq!(name, "Authorization");
        assert_eq!(
            by,
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
             SignedHeaders=content-type;host;x-amz-date, \
             Signature=ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a"
        );
    }
}
