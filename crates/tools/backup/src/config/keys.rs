//! Every setting, with its key in a file and its flag.

/// The names of the config blocks that each define a backup destination.
pub(super) const STORAGE: [&str; 4] = [LOCAL, AWS, AZURE, GOOGLE];
pub(super) const LOCAL: &str = "local_storage";
pub(super) const AWS: &str = "aws_storage";
pub(super) const AZURE: &str = "azure_blob_storage";
pub(super) const GOOGLE: &str = "google_storage";

/// The definition of a snapshot agent setting: its config file key and its flag.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The enclosing block within `snapshot_agent`; empty for a key directly in `snapshot_agent`.
    pub(super) block: &'static str,
    pub(super) name: &'static str,
    /// The flag that overrides the setting.
    pub flag: &'static str,
    /// Whether the setting is a boolean.
    pub boolean: bool,
    /// Help for the flag.
    pub help: &'static str,
}

const fn text(block: &'static str, name: &'static str, flag: &'static str, help: &'static str) -> Key {
    Key { block, name, flag, boolean: false, help }
}

const fn boolean(block: &'static str, name: &'static str, flag: &'static str, help: &'static str) -> Key {
    Key { boolean: true, ..text(block, name, flag, help) }
}

/// Settings whose flags are common to all commands, plus `license_path`, which has no flag.
pub(super) const COMMON: &[Key] = &[
    text("", "http_addr", "http-addr", ""),
    text("", "token", "token", ""),
    text("", "token_file", "token-file", ""),
    text("", "datacenter", "datacenter", ""),
    text("", "ca_file", "ca-file", ""),
    text("", "ca_path", "ca-path", ""),
    text("", "cert_file", "client-cert", ""),
    text("", "key_file", "client-key", ""),
    text("", "tls_server_name", "tls-server-name", ""),
    text("", "license_path", "", ""),
    boolean("snapshot", "stale", "stale", ""),
];

/// Settings whose flags are specific to the snapshot agent.
#[rustfmt::skip]
pub const KEYS: &[Key] = &[
    text("snapshot", "interval", "interval", "Time between backups; 0 makes one backup and exits. Default: 1h."),
    text("snapshot", "retain", "retain", "Backups to keep in each destination; 0 keeps all. Default: 30."),
    text("snapshot", "service", "service", "Service name to register. Default: consul-snapshot."),
    text("snapshot", "deregister_after", "deregister-after", "Deregister a dead instance after this time; 0 never does. Default: 72h."),
    text("snapshot", "lock_key", "lock-key", "KV key for leader election. Default: consul-snapshot/lock."),
    text("snapshot", "max_failures", "max-failures", "Consecutive failures after which the leader steps down; 0 never does. Default: 3."),
    text("snapshot", "local_scratch_path", "local-scratch-path", "Directory for temporary files. Default: $TMPDIR or /tmp."),
    text("", "metrics_addr", "metrics-addr", "Serve Prometheus metrics at /metrics on this ip:port."),
    text("log", "level", "log-level", "Log level: TRACE, DEBUG, INFO (default), WARN or ERR."),
    boolean("log", "json", "log-json", "Write logs as JSON lines."),
    boolean("log", "enable_syslog", "syslog", "Also write logs to syslog."),
    text("log", "syslog_facility", "syslog-facility", "Syslog facility. Default: LOCAL0."),
    text("login", "auth_method", "login-auth-method", "Auth method to log in with, instead of using a token."),
    text("login", "bearer_token", "login-bearer-token", "Bearer token for the auth method."),
    text("login", "bearer_token_file", "login-bearer-token-file", "File with the bearer token. Overrides -login-bearer-token."),
    text(LOCAL, "path", "local-path", "Directory for backups if no object storage is set. Default: the working directory."),
    text(AWS, "s3_bucket", "aws-s3-bucket", "S3 bucket for backups."),
    text(AWS, "s3_region", "aws-s3-region", "Region of the S3 bucket. [AWS_REGION]"),
    text(AWS, "s3_key_prefix", "aws-s3-key-prefix", "Prefix of the S3 keys. Default: consul-snapshot."),
    text(AWS, "s3_endpoint", "aws-s3-endpoint", "URL of an S3-compatible service. [AWS_S3_ENDPOINT]"),
    boolean(AWS, "s3_force_path_style", "aws-s3-force-path-style", "Put the bucket in the URL's path instead of its host name."),
    boolean(AWS, "s3_disable_checksum", "aws-s3-disable-checksum", "Send no x-amz-checksum-sha256 header, for services that refuse it."),
    text(AWS, "s3_static_snapshot_name", "aws-s3-static-snapshot-name", "Overwrite this one key, for buckets with versioning."),
    boolean(AWS, "s3_server_side_encryption", "aws-s3-server-side-encryption", "Encrypt with S3-managed keys (SSE-S3)."),
    boolean(AWS, "s3_enable_kms", "aws-s3-enable-kms", "Encrypt with AWS KMS (SSE-KMS)."),
    text(AWS, "s3_kms_key", "aws-s3-kms-key", "KMS key for -aws-s3-enable-kms. Default: the AWS managed key."),
    text(AWS, "access_key_id", "aws-access-key-id", "AWS access key ID, instead of the host's credentials."),
    text(AWS, "secret_access_key", "aws-secret-access-key", "AWS secret access key."),
    text(AWS, "session_token", "aws-session-token", "AWS session token, for temporary credentials."),
    text(AWS, "role_arn", "aws-role-arn", "IAM role to assume."),
    text(AWS, "role_session_name", "aws-role-session-name", "Session name for -aws-role-arn."),
    text(AWS, "web_identity_token_file", "aws-web-identity-token-file", "File with an OIDC token for -aws-role-arn."),
    text(AWS, "sts_endpoint", "aws-sts-endpoint", "STS URL. Default: the regional endpoint."),
    text(AWS, "iam_endpoint", "aws-iam-endpoint", "Ignored: IAM is never called."),
    text(AZURE, "container_name", "azure-blob-container-name", "Azure Blob Storage container for backups."),
    text(AZURE, "account_name", "azure-blob-account-name", "Azure storage account."),
    text(AZURE, "account_key", "azure-blob-account-key", "Access key of the storage account."),
    text(AZURE, "environment", "azure-blob-environment", "Azure cloud. Default: AZUREPUBLICCLOUD."),
    text(AZURE, "service_principal_id", "azure-blob-service-principal-id", "Client ID of a service principal. [AZURE_CLIENT_ID]"),
    text(AZURE, "service_principal_secret", "azure-blob-service-principal-secret", "Secret of the service principal. [AZURE_CLIENT_SECRET]"),
    text(AZURE, "tenant_id", "azure-blob-tenant-id", "Tenant of the service principal. [AZURE_TENANT_ID]"),
    text(AZURE, "endpoint", "azure-blob-endpoint", "URL of the storage account. Default: derived from its name."),
    text(AZURE, "prefix", "azure-blob-prefix", "Prefix of the blob names."),
    text(GOOGLE, "bucket", "gcs-bucket", "Google Cloud Storage bucket for backups."),
    text(GOOGLE, "endpoint", "gcs-endpoint", "Cloud Storage URL. Default: https://storage.googleapis.com."),
    text(GOOGLE, "prefix", "gcs-prefix", "Prefix of the object names."),
];

pub(super) fn all() -> impl Iterator<Item = &'static Key> {
    COMMON.iter().chain(KEYS)
}
