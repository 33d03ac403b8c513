//! The plugin's side of the [CNI protocol](https://www.cni.dev/docs/spec/).

use crate::consul::nullable;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The CNI versions that support chaining. The plugin passes results through unchanged, so the result format does not matter.
pub(super) const VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// The CNI version to reply with if the request specifies none.
const LATEST: &str = VERSIONS[VERSIONS.len() - 1];
const CONTAINER_ID: &str = "CNI_CONTAINERID";
const NETNS: &str = "CNI_NETNS";
/// The variables that identify a pod's attachment to the network.
const ATTACHMENT: [&str; 3] = [CONTAINER_ID, NETNS, "CNI_IFNAME"];

/// CNI error codes. The specification defines the codes below 100.
#[derive(Clone, Copy, Debug)]
pub enum Code {
    /// The CNI version is unknown, or does not support the operation.
    IncompatibleVersion = 1,
    /// A variable is missing or invalid.
    InvalidEnvironment = 4,
    /// Standard input cannot be read.
    Io = 5,
    /// The configuration is not a JSON object with the expected types.
    Undecodable = 6,
    /// The configuration lacks a field.
    InvalidConfiguration = 7,
    /// A mesh pod is missing some of its traffic redirection rules.
    NotRedirected = 100,
}

/// The error object that the plugin prints.
#[derive(Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
#[error("{msg}")]
pub struct Failure {
    cni_version: String,
    code: u8,
    msg: String,
}

impl Failure {
    /// Builds an error. `version` is the request's CNI version, and may be empty.
    pub fn new(version: &str, code: Code, message: impl Into<String>) -> Self {
        Self { cni_version: reply_version(version).to_owned(), code: code as u8, msg: message.into() }
    }
}

fn reply_version(requested: &str) -> &str {
    if requested.is_empty() { LATEST } else { requested }
}

/// The value of `CNI_COMMAND`.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the variants are the specification's operations")]
pub enum Operation {
    Add,
    Del,
    Check,
    Status,
    Gc,
    Version,
}

/// The action to take for a valid request.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Succeed without output.
    Nothing,
    /// Print the value to standard output.
    Print(Value),
    /// Notify the CNI node agent of the new pod, then print this CNI result.
    Announce(Value),
    /// Ask the CNI node agent whether the pod's redirection rules are intact.
    Verify {
        /// The path of the pod's network namespace.
        netns: String,
        /// The CNI specification version of the request.
        version: String,
    },
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Configuration {
    #[serde(deserialize_with = "nullable")]
    cni_version: String,
    name: String,
    prev_result: Option<Map<String, Value>>,
}

/// Looks up an environment variable. An unset one is empty.
type Environment<'a> = &'a dyn Fn(&str) -> String;

impl Operation {
    /// Reads `CNI_COMMAND`.
    ///
    /// # Errors
    /// The variable is missing or names an unknown command.
    pub fn read(env: Environment<'_>) -> Result<Self, Failure> {
        match env("CNI_COMMAND").as_str() {
            "ADD" => Ok(Self::Add),
            "DEL" => Ok(Self::Del),
            "CHECK" => Ok(Self::Check),
            "STATUS" => Ok(Self::Status),
            "GC" => Ok(Self::Gc),
            "VERSION" => Ok(Self::Version),
            other => {
                let message =
                    format!("CNI_COMMAND must be ADD, DEL, CHECK, STATUS, GC or VERSION, not {other:?}");
                Err(Failure::new("", Code::InvalidEnvironment, message))
            }
        }
    }

    /// Validates a request and returns the action to take. `input` is the network configuration.
    ///
    /// # Errors
    /// The version, a variable or the configuration is invalid.
    pub fn decide(self, env: Environment<'_>, input: &[u8]) -> Result<Action, Failure> {
        let decoded = Configuration::decode(input);
        match self {
            // `DEL` does nothing, because the rules vanish with the network namespace. It must not fail, or the other plugins could not
            // release the pod's address.
            Self::Del => Ok(Action::Nothing),
            Self::Version => {
                let requested = decoded.unwrap_or_default().cni_version;
                Ok(Action::Print(
                    json!({ "cniVersion": reply_version(&requested), "supportedVersions": VERSIONS }),
                ))
            }
            Self::Add => {
                let configuration = decoded?.validate("0.3.0", &ATTACHMENT, env)?;
                let mut result = configuration.prev_result.unwrap_or_default();
                result.entry("cniVersion").or_insert(configuration.cni_version.into());
                Ok(Action::Announce(result.into()))
            }
            Self::Check => {
                let configuration = decoded?.validate("0.4.0", &ATTACHMENT, env)?;
                let version = configuration.cni_version;
                if configuration.prev_result.is_none() {
                    return Err(Failure::new(&version, Code::InvalidConfiguration, "CHECK needs prevResult"));
                }
                Ok(Action::Verify { netns: env(NETNS), version })
            }
            // `STATUS` does not check the node agent: `ADD` works without it, and a failure would mark the whole node as not ready.
            Self::Status => decoded?.validate("1.1.0", &[], env).map(|_| Action::Nothing),
            Self::Gc => decoded?.validate("1.1.0", &["CNI_PATH"], env).map(|_| Action::Nothing),
        }
    }
}

impl Configuration {
    fn decode(input: &[u8]) -> Result<Self, Failure> {
        // Decode a map first, because serde would also accept a JSON array for a struct.
        let decoded = serde_json::from_slice::<Map<_, _>>(input).and_then(Self::deserialize);
        decoded
            .map_err(|e| Failure::new("", Code::Undecodable, format!("invalid network configuration: {e}")))
    }

    /// Validates the request for an operation that exists from CNI version `since` and needs the environment variables `required`.
    fn validate(self, since: &str, required: &[&str], env: Environment<'_>) -> Result<Self, Failure> {
        let version = self.cni_version.as_str();
        let supported: Vec<_> = VERSIONS.into_iter().skip_while(|known| *known != since).collect();
        // Accept an empty version. A runtime that predates `cniVersions` sends one if the configuration has no `cniVersion`.
        if !version.is_empty() && !supported.contains(&version) {
            let message = format!(
                "cniVersion {version:?} is not supported for this operation; use one of {}",
                supported.join(", ")
            );
            return Err(Failure::new(version, Code::IncompatibleVersion, message));
        }
        let is_valid =
            |name| if name == CONTAINER_ID { is_identifier(&env(name)) } else { !env(name).is_empty() };
        let invalid: Vec<_> = required.iter().copied().filter(|name| !is_valid(*name)).collect();
        if !invalid.is_empty() {
            let message = format!("missing or invalid variables: {}", invalid.join(", "));
            return Err(Failure::new(version, Code::InvalidEnvironment, message));
        }
        if self.name.is_empty() {
            return Err(Failure::new(
                version,
                Code::InvalidConfiguration,
                "the network configuration needs a name",
            ));
        }
        Ok(self)
    }
}

/// Whether `text` is a valid CNI network name or container ID.
pub(super) fn is_identifier(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn respond(command: &str, unset: &str, input: &str) -> Result<Action, Failure> {
        let env = |name: &str| match name {
            "CNI_COMMAND" => command.to_owned(),
            _ if name == unset => String::new(),
            _ => "x".to_owned(),
        };
        Operation::read(&env)?.decide(&env, input.as_bytes())
    }

    fn configuration(version: &str) -> String {
        json!({ "cniVersion": version, "name": "net", "prevResult": {} }).to_string()
    }

    #[test]
    fn the_previous_result_is_passed_on() {
        let previous = json!({ "cniVersion": "0.4.0", "ips": [{ "address": "10.0.0.2/24" }], "future": 1 });
        let input = json!({ "cniVersion": "0.4.0", "name": "net", "prevResult": previous }).to_string();
        assert_eq!(respond("ADD", "", &input), Ok(Action::Announce(previous)));
        let versions = json!({ "cniVersion": "0.4.0", "supportedVersions": VERSIONS });
        assert_eq!(respond("VERSION", "", &input), Ok(Action::Print(versions)));
        assert_eq!(
            respond("CHECK", "", &input),
            Ok(Action::Verify { netns: "x".into(), version: "0.4.0".into() })
        );
    }

    #[test]
    fn bad_input_gets_the_code_of_the_specification() {
        let commands = ["ADD", "CHECK", "STATUS", "GC", "DEL", "VERSION", "OTHER", ""];
        for (input, unset, codes) in [
            (configuration("1.1.0"), "", [0, 0, 0, 0, 0, 0, 4, 4]),
            (configuration(""), "", [0, 0, 0, 0, 0, 0, 4, 4]),
            (configuration("1.0.0"), "", [0, 0, 1, 1, 0, 0, 4, 4]),
            (configuration("0.3.1"), "", [0, 1, 1, 1, 0, 0, 4, 4]),
            (configuration("9.9.9"), NETNS, [1, 1, 1, 1, 0, 0, 4, 4]),
            (configuration("1.1.0"), NETNS, [4, 4, 0, 0, 0, 0, 4, 4]),
            (configuration("1.1.0"), CONTAINER_ID, [4, 4, 0, 0, 0, 0, 4, 4]),
            (configuration("1.1.0"), "CNI_PATH", [0, 0, 0, 4, 0, 0, 4, 4]),
            (r#"{"cniVersion":"1.1.0","name":"n"}"#.into(), "", [0, 7, 0, 0, 0, 0, 4, 4]),
            (r#"{"cniVersion":"1.1.0"}"#.into(), "", [7, 7, 7, 7, 0, 0, 4, 4]),
            ("{".into(), "", [6, 6, 6, 6, 0, 0, 4, 4]),
            ("[]".into(), "", [6, 6, 6, 6, 0, 0, 4, 4]),
        ] {
            let code = |command| respond(command, unset, &input).map_or_else(|failure| failure.code, |_| 0);
            assert_eq!(commands.map(code), codes, "{input} without {unset}");
        }
        let expected =
            json!({ "cniVersion": "1.0.0", "code": 4, "msg": "missing or invalid variables: CNI_NETNS" });
        assert_eq!(json!(respond("ADD", NETNS, &configuration("1.0.0")).unwrap_err()), expected);
    }
}
