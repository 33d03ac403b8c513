//! `login` and `logout`.

mod browser;

use super::{Command, Common, Context, Failure, Outcome};
use crate::{
    AwsLogin,
    flags::{Flag, Kind},
    text::{os_error, text_file},
};
use api_client::blocking::Params;
use platform::fs::Existing;
use serde::Deserialize;
use serde_json::json;
use std::{
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
};

pub(super) static LOGIN: Command = Command {
    path: "login",
    synopsis: "Log in with an auth method",
    usage: "[options] -method <name> -bearer-token-file <file> -token-sink-file <file>",
    about: "Exchanges an external credential, such as a JWT, for an ACL token, and writes\n\
            the token's secret to a file that only its owner can read. Use `logout` to\n\
            destroy the token.",
    flags: &[
        Flag::new("method", Kind::Text, "Name of the auth method."),
        Flag::new("type", Kind::Text, "Type of the auth method; `oidc` logs in with a browser."),
        Flag::new(
            "oidc-callback-listen-addr",
            Kind::Text,
            "Address for the browser redirect with -type=oidc. Default: localhost:8550.",
        ),
        Flag::new("bearer-token-file", Kind::Text, "File that contains the bearer token."),
        Flag::new(
            "aws-auto-bearer-token",
            Kind::Bool,
            "Log in to an aws-iam method with this host's AWS credentials instead of -bearer-token-file.",
        ),
        Flag::new(
            "aws-include-entity",
            Kind::Bool,
            "Include the IAM entity's path and tags (EnableIAMEntityDetails).",
        ),
        Flag::new("aws-sts-endpoint", Kind::Text, "STS URL. Default: the regional endpoint."),
        Flag::new("aws-region", Kind::Text, "AWS region. Default: this host's region."),
        Flag::new("aws-server-id-header-value", Kind::Text, "The auth method's ServerIDHeaderValue."),
        Flag::new("aws-access-key-id", Kind::Text, "AWS access key ID, instead of the host's credentials."),
        Flag::new("aws-secret-access-key", Kind::Text, "AWS secret access key."),
        Flag::new("aws-session-token", Kind::Text, "AWS session token, for temporary credentials."),
        Flag::new("token-sink-file", Kind::Text, "File to write the new token's secret to."),
        Flag::new("meta", Kind::Map, "Metadata for the description of the token. May be repeated."),
    ],
    common: Common::ServerTenancy,
    run: login,
};

pub(super) static LOGOUT: Command = Command {
    path: "logout",
    synopsis: "Destroy a token created by login",
    usage: "[options]",
    about: "Destroys the current token, which must have been created by `login`.\n\n    \
            praetor logout -token-file <file>",
    flags: &[Flag::new(
        "open-browser",
        Kind::Bool,
        "Ignored: the session at the identity provider is not ended.",
    )],
    common: Common::Server,
    run: logout,
};

/// The token sink file. It is written to a temporary file and renamed, so readers see either the old token or the new one.
struct Sink {
    path: PathBuf,
    temporary: PathBuf,
    file: File,
}

impl Sink {
    fn open(path: &Path) -> io::Result<Self> {
        let temporary = PathBuf::from(format!("{}.{:016x}", path.display(), rand::random::<u64>()));
        let file = platform::fs::create(&temporary, Existing::Refuse, 0o600)?;
        Ok(Self { path: path.to_owned(), temporary, file })
    }

    fn write(&mut self, secret: &str) -> io::Result<()> {
        self.file.write_all(secret.as_bytes())?;
        self.file.sync_all()?;
        platform::fs::rename(&self.temporary, &self.path)
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        // The temporary file still exists only if no token was written.
        let _ = std::fs::remove_file(&self.temporary);
    }
}

#[derive(Deserialize)]
pub(super) struct LoggedIn {
    #[serde(rename = "SecretID")]
    pub(super) secret_id: String,
}

fn login(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let flags = &session.flags;
    let by_browser = flags.text("type").eq_ignore_ascii_case("oidc");
    let by_aws = flags.bool("aws-auto-bearer-token");
    for flag in ["method", "token-sink-file", "bearer-token-file"] {
        if flags.text(flag).is_empty() && !((by_browser || by_aws) && flag == "bearer-token-file") {
            return Err(Failure::new(format!("Missing required '-{flag}' flag")));
        }
    }
    if by_aws && !flags.text("bearer-token-file").is_empty() {
        return Err(Failure::new("Cannot use '-bearer-token-file' flag with '-aws-auto-bearer-token'"));
    }
    let aws = AwsLogin {
        access_key_id: flags.text("aws-access-key-id").to_owned(),
        secret_access_key: flags.text("aws-secret-access-key").to_owned(),
        session_token: flags.text("aws-session-token").to_owned(),
        region: flags.text("aws-region").to_owned(),
        sts_endpoint: flags.text("aws-sts-endpoint").to_owned(),
        server_id: flags.text("aws-server-id-header-value").to_owned(),
        include_entity: flags.bool("aws-include-entity"),
    };
    if !by_aws && aws != AwsLogin::default() {
        return Err(Failure::new("Missing '-aws-auto-bearer-token' flag"));
    }
    let sink_file = PathBuf::from(flags.text("token-sink-file"));
    let sink_error = |e: io::Error| {
        let action = format!("open {}", sink_file.display());
        Failure::new(format!("Error writing token to file sink: {}", os_error(&action, &e)))
    };
    if by_browser {
        if !flags.text("bearer-token-file").is_empty() {
            return Err(Failure::new("Cannot use '-bearer-token-file' flag with '-type=oidc'"));
        }
        let client = session.client()?;
        // Check that the token sink file is writable. Close it again, so that an aborted browser login leaves no temporary file.
        drop(Sink::open(&sink_file).map_err(sink_error)?);
        let token = browser::log_in(session, &client)?;
        return Sink::open(&sink_file).and_then(|mut sink| sink.write(&token)).map_err(sink_error);
    }
    let bearer = if by_aws {
        let generated = session.local.aws_bearer_token(&aws);
        generated.map_err(|e| Failure::new(format!("Error generating AWS bearer token: {e}")))?
    } else {
        let bearer_file = flags.text("bearer-token-file");
        let bearer =
            text_file(bearer_file).map_err(|e| Failure::new(format!("Error reading bearer token: {e}")))?;
        if bearer.trim().is_empty() {
            return Err(Failure::new(format!("No bearer token found in {bearer_file}")));
        }
        bearer
    };
    let body = json!({
        "AuthMethod": flags.text("method"),
        "BearerToken": bearer.trim(),
        "Meta": flags.map("meta"),
    });
    let client = session.client()?;
    // Open the sink file before logging in. Otherwise a failure to open it would leave a token that nobody can use or log out.
    let mut sink = Sink::open(&sink_file).map_err(sink_error)?;
    let token: LoggedIn = client
        .post("/v1/acl/login", client.scoped(Params::new()), body.to_string())
        .and_then(|a| a.json())
        // Omit the usual hint about ACL tokens, because login authenticates with the bearer token.
        .map_err(|e| Failure::new(format!("Error logging in: {e}")))?;
    sink.write(&token.secret_id).map_err(sink_error)
}

fn logout(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    if session.flags.bool("open-browser") {
        session.warn_of_ignored(&["open-browser"], "by Praetor: log out at the identity provider yourself");
    }
    let client = session.client()?;
    client
        .post("/v1/acl/logout", client.scoped(Params::new()), "")
        .map_err(Failure::request("Error destroying token"))?;
    Ok(())
}
