//! The destinations that a configuration describes.

use super::{
    S3_PREFIX,
    error::ConfigError,
    keys::{AWS, AZURE, GOOGLE, LOCAL, STORAGE},
    values::{Collected, Values},
};
use crate::Lookup;
use cloud_credentials::aws::AwsSource;
use object_store::path::Path;
use std::path::PathBuf;
use url::Url;

/// Azure's clouds: name, domain of the storage accounts, login host.
const AZURE_CLOUDS: [(&str, &str, &str); 4] = [
    ("AZUREPUBLICCLOUD", "core.windows.net", "login.microsoftonline.com"),
    ("AZURECHINACLOUD", "core.chinacloudapi.cn", "login.chinacloudapi.cn"),
    ("AZUREGERMANCLOUD", "core.cloudapi.de", "login.microsoftonline.de"),
    ("AZUREUSGOVERNMENTCLOUD", "core.usgovcloudapi.net", "login.microsoftonline.us"),
];

/// A destination's settings. It has no `Debug`, because it holds secrets.
#[derive(Clone)]
pub(crate) struct Target {
    /// The destination's name in logs and metrics.
    pub(crate) label: String,
    pub(crate) location: Location,
}

#[derive(Clone)]
pub(crate) enum Location {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

#[derive(Clone)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    /// The endpoint URL, without a trailing slash.
    pub(crate) endpoint: String,
    /// The prefix of the backups' object keys or, with `single_key`, the one key that every backup overwrites.
    pub(crate) path: Path,
    pub(crate) single_key: bool,
    pub(crate) provider: Provider,
}

#[derive(Clone)]
pub(crate) enum Provider {
    /// Amazon S3 or a compatible service. `options` holds `object_store` configuration keys and values.
    S3 {
        source: Box<AwsSource>,
        options: Options,
    },
    Azure {
        options: Options,
    },
    Google {
        credentials_file: Option<String>,
        /// Where gcloud keeps its default credentials, if it has any.
        gcloud_file: Option<String>,
    },
}

type Options = Vec<(&'static str, String)>;

pub(super) fn resolve(
    all: &Collected,
    env: Lookup<'_>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Target>, ConfigError> {
    let mut targets = Vec::new();
    if all.destinations.is_empty() {
        for block in [AWS, AZURE, GOOGLE] {
            targets.extend(target(block, &all.values, env, warnings)?);
        }
        if targets.is_empty() {
            targets.push(directory(all.values.get("local-path").unwrap_or("."))?);
        } else if let Some(flag) = all.values.any_in(LOCAL) {
            warnings.push(
                all.values.about(flag, "ignored beside object storage; list both in backup_destinations"),
            );
        }
        return Ok(targets);
    }
    if let Some(flag) = STORAGE.into_iter().find_map(|block| all.values.any_in(block)) {
        return Err(all.values.invalid(flag, "cannot be combined with backup_destinations"));
    }
    for (block, values) in &all.destinations {
        let Some(mut target) = target(block, values, env, warnings)? else { continue };
        // Add the endpoint to the label if another destination has the same bucket name at a different endpoint.
        if let Location::Bucket(bucket) = &target.location
            && let Some(same) = targets.iter().find(|other| other.label == target.label)
            && matches!(&same.location, Location::Bucket(other) if other.endpoint != bucket.endpoint)
        {
            target.label = format!("{} at {}", target.label, bucket.endpoint);
        }
        if targets.iter().any(|other| other.label == target.label) {
            return Err(ConfigError::DuplicateDestination(target.label));
        }
        targets.push(target);
    }
    if targets.is_empty() {
        return Err(ConfigError::NoDestination);
    }
    Ok(targets)
}

fn target(
    block: &str,
    values: &Values,
    env: Lookup<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<Target>, ConfigError> {
    let (scheme, name_flag) = match block {
        AWS => ("s3", "aws-s3-bucket"),
        AZURE => ("azure", "azure-blob-container-name"),
        GOOGLE => ("gs", "gcs-bucket"),
        _ => return directory(values.get("local-path").unwrap_or(".")).map(Some),
    };
    let Some(name) = values.parse(name_flag, host_label)? else {
        let unused = values.any_in(block);
        warnings
            .extend(unused.map(|flag| values.about(flag, "ignored, because no bucket or container is set")));
        return Ok(None);
    };
    let bucket = match block {
        AWS => s3(name, values, env, warnings)?,
        AZURE => azure(name, values, env)?,
        _ => Bucket {
            name,
            endpoint: values
                .parse("gcs-endpoint", endpoint)?
                .map_or_else(|| "https://storage.googleapis.com".to_owned(), shown),
            path: values.parse("gcs-prefix", |text| Path::parse(text))?.unwrap_or_default(),
            single_key: false,
            provider: Provider::Google {
                credentials_file: env("GOOGLE_APPLICATION_CREDENTIALS").map(str::to_owned),
                gcloud_file: env("HOME")
                    .map(|home| format!("{home}/.config/gcloud/application_default_credentials.json")),
            },
        },
    };
    let label = format!("{scheme}://{}/{}", bucket.name, bucket.path).trim_end_matches('/').to_owned();
    Ok(Some(Target { label, location: Location::Bucket(Box::new(bucket)) }))
}

fn directory(path: &str) -> Result<Target, ConfigError> {
    let path =
        std::path::absolute(path).map_err(|error| ConfigError::Directory { path: path.to_owned(), error })?;
    let path: PathBuf = path.components().collect();
    Ok(Target { label: path.display().to_string(), location: Location::Directory(path) })
}

fn s3(
    name: String,
    values: &Values,
    env: Lookup<'_>,
    warnings: &mut Vec<String>,
) -> Result<Bucket, ConfigError> {
    let region = values.parse("aws-s3-region", host_label)?;
    let region =
        region.or_else(|| env("AWS_REGION").or_else(|| env("AWS_DEFAULT_REGION")).map(str::to_owned));
    let region =
        region.ok_or_else(|| values.invalid("aws-s3-bucket", "needs s3_region or -aws-s3-region"))?;
    let mut url = match (values.parse("aws-s3-endpoint", endpoint)?, env("AWS_S3_ENDPOINT")) {
        (Some(url), _) => url,
        (None, Some(text)) => endpoint(text).map_err(|e| ConfigError::invalid("AWS_S3_ENDPOINT", e))?,
        (None, None) => {
            let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
            endpoint(&format!("s3.{region}.{domain}")).map_err(ConfigError::RegionEndpoint)?
        }
    };
    // Prefer virtual-hosted addressing, as the AWS SDKs do. Use path style for an IP endpoint, or for a bucket name that the endpoint's
    // wildcard certificate cannot cover.
    let is_label = name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    let host = url.domain().filter(|_| is_label && !values.is_true("aws-s3-force-path-style"));
    let host = host.map(|domain| format!("{name}.{domain}"));
    if let Some(host) = &host {
        url.set_host(Some(host)).map_err(|e| values.invalid("aws-s3-bucket", e))?;
    }
    let mut options = vec![("aws_virtual_hosted_style_request", host.is_some().to_string())];
    // A bucket with Object Lock refuses an upload without a checksum.
    if !values.is_true("aws-s3-disable-checksum") {
        options.push(("aws_checksum_algorithm", "sha256".to_owned()));
    }
    if values.is_true("aws-s3-enable-kms") {
        options.push(("aws_server_side_encryption", "aws:kms".to_owned()));
        options.extend(values.get("aws-s3-kms-key").map(|key| ("aws_sse_kms_key_id", key.to_owned())));
    } else if values.is_true("aws-s3-server-side-encryption") {
        options.push(("aws_server_side_encryption", "AES256".to_owned()));
    }
    for (flag, needed, key) in [
        ("aws-access-key-id", "aws-secret-access-key", "secret_access_key"),
        ("aws-secret-access-key", "aws-access-key-id", "access_key_id"),
        ("aws-session-token", "aws-access-key-id", "access_key_id"),
    ] {
        if values.get(flag).is_some() && values.get(needed).is_none() {
            return Err(values.invalid(flag, format!("needs {key} or -{needed}")));
        }
    }
    let token_file = values.get("aws-web-identity-token-file");
    let role = values.get("aws-role-arn").or_else(|| token_file.and(env("AWS_ROLE_ARN")));
    // If a role is configured without other credentials, use the host's web identity token file, if any.
    let host_token_file = role.and(env("AWS_WEB_IDENTITY_TOKEN_FILE"));
    let token_file = token_file.or(host_token_file.filter(|_| values.get("aws-access-key-id").is_none()));
    let single_key = values.parse("aws-s3-static-snapshot-name", |text| Path::parse(text))?;
    for (flag, ignored, why) in [
        ("aws-iam-endpoint", true, "IAM is never called"),
        ("aws-s3-kms-key", !values.is_true("aws-s3-enable-kms"), "s3_enable_kms is not set"),
        ("aws-role-session-name", role.is_none(), "role_arn is not set"),
        ("aws-web-identity-token-file", role.is_none(), "role_arn is not set"),
        ("aws-s3-key-prefix", single_key.is_some(), "s3_static_snapshot_name is the whole key"),
    ] {
        if ignored && values.get(flag).is_some() {
            warnings.push(values.about(flag, format!("ignored, because {why}")));
        }
    }
    let source = AwsSource {
        access_key_id: values.text("aws-access-key-id"),
        secret_access_key: values.text("aws-secret-access-key"),
        session_token: values.text("aws-session-token"),
        region,
        sts_endpoint: values.parse("aws-sts-endpoint", endpoint)?.map(String::from).unwrap_or_default(),
        role_arn: role.unwrap_or_default().to_owned(),
        role_session_name: values.text("aws-role-session-name"),
        web_identity_token_file: role.and(token_file).unwrap_or_default().to_owned(),
    };
    let prefix = values.parse("aws-s3-key-prefix", |text| Path::parse(text))?;
    Ok(Bucket {
        name,
        endpoint: shown(url),
        single_key: single_key.is_some(),
        path: single_key.or(prefix).unwrap_or_else(|| S3_PREFIX.into()),
        provider: Provider::S3 { source: Box::new(source), options },
    })
}

fn azure(name: String, values: &Values, env: Lookup<'_>) -> Result<Bucket, ConfigError> {
    let account = values.parse("azure-blob-account-name", host_label)?.ok_or_else(|| {
        values.invalid("azure-blob-container-name", "needs account_name or -azure-blob-account-name")
    })?;
    let cloud = values.parse("azure-blob-environment", |text| {
        let cloud = AZURE_CLOUDS.into_iter().find(|(name, ..)| name.eq_ignore_ascii_case(text));
        cloud.ok_or_else(|| format!("must be one of {}", AZURE_CLOUDS.map(|(name, ..)| name).join(", ")))
    })?;
    let (_, domain, login) = cloud.unwrap_or(AZURE_CLOUDS[0]);
    let url = values.parse("azure-blob-endpoint", endpoint)?;
    let endpoint = url.map_or_else(|| format!("https://{account}.blob.{domain}"), shown);
    let authority = env("AZURE_AUTHORITY_HOST").map_or_else(|| format!("https://{login}"), str::to_owned);
    let mut options = vec![
        ("azure_storage_account_name", account),
        ("azure_authority_host", authority.trim_end_matches('/').to_owned()),
    ];
    let either = |flag, variable| values.get(flag).or_else(|| env(variable));
    let client = either("azure-blob-service-principal-id", "AZURE_CLIENT_ID");
    let tenant = either("azure-blob-tenant-id", "AZURE_TENANT_ID");
    let secret = values.get("azure-blob-service-principal-secret");
    if secret.is_some() && (client.is_none() || tenant.is_none()) {
        return Err(
            values.invalid("azure-blob-service-principal-secret", "needs service_principal_id and tenant_id")
        );
    }
    let credentials = [
        ("azure_storage_account_key", values.get("azure-blob-account-key")),
        ("azure_client_id", client),
        ("azure_tenant_id", tenant),
        ("azure_client_secret", secret.or_else(|| env("AZURE_CLIENT_SECRET"))),
        ("azure_federated_token_file", env("AZURE_FEDERATED_TOKEN_FILE").filter(|_| secret.is_none())),
        ("azure_msi_endpoint", env("IDENTITY_ENDPOINT")),
    ];
    options.extend(credentials.into_iter().filter_map(|(key, value)| Some((key, value?.to_owned()))));
    let path = values.parse("azure-blob-prefix", |text| Path::parse(text))?.unwrap_or_default();
    Ok(Bucket { name, endpoint, path, single_key: false, provider: Provider::Azure { options } })
}

/// Validates a name that becomes part of a URL.
fn host_label(text: &str) -> Result<String, &'static str> {
    let valid = text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
    valid.then(|| text.to_owned()).ok_or("may contain only letters, digits, dashes, dots and underscores")
}

/// Parses an HTTP URL. The scheme defaults to HTTPS.
fn endpoint(text: &str) -> Result<Url, String> {
    let url = Url::parse(&if text.contains("://") { text.to_owned() } else { format!("https://{text}") });
    let url = url.map_err(|e| format!("invalid URL: {e}"))?;
    let plain = url.username().is_empty() && url.password().is_none() && url.query().is_none();
    if plain && matches!(url.scheme(), "http" | "https") {
        Ok(url)
    } else {
        Err("must be an HTTP or HTTPS URL without credentials or a query".to_owned())
    }
}

fn shown(url: Url) -> String {
    url.as_str().trim_end_matches('/').to_owned()
}
