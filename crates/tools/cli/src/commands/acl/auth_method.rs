//! `acl auth-method create`, `read`, `update`, `list` and `delete`.

use super::{
    Context, Failure, Outcome,
    format::{FORMAT, Format, LABELS, Lines, META, Record},
    object::{self, Fields, Found, NO_MERGE, Object, commands},
    token::duration,
};
use crate::{
    flags::{Flag, Kind},
    text::{missing_at_sign, text_argument},
};
use api_client::blocking::Client;
use serde::Deserialize;
use serde_json::Value;

const TYPE: Flag = Flag::new("type", Kind::Text, "Auth method type: jwt, oidc, kubernetes or aws-iam.");
const NAME: Flag = Flag::new("name", Kind::Text, "Auth method name.");
const DISPLAY_NAME: Flag = Flag::new("display-name", Kind::Text, "Name shown to users.");
const DESCRIPTION: Flag = Flag::new("description", Kind::Text, "Auth method description.");
const TTL: Flag = Flag::new("max-token-ttl", Kind::Text, "Token lifetime, such as 8h. Default: no expiry.");
const LOCALITY: Flag =
    Flag::new("token-locality", Kind::Text, "Token scope: local (this datacenter, the default) or global.");
const CONFIG: Flag = Flag::new("config", Kind::Text, "Type-specific settings: JSON, @file, or - for stdin.");
const HOST: Flag = Flag::new("kubernetes-host", Kind::Text, "Address of the Kubernetes API server.");
const CA_CERT: Flag =
    Flag::new("kubernetes-ca-cert", Kind::Text, "CA certificate of the Kubernetes API server: PEM or @file.");
const JWT: Flag = Flag::new(
    "kubernetes-service-account-jwt",
    Kind::Text,
    "JWT of the Kubernetes service account that reviews login tokens, or @file.",
);

/// Flags and configuration keys that the `kubernetes` type requires.
const KUBERNETES: [(&str, &str); 3] =
    [(HOST.name, "Host"), (CA_CERT.name, "CACert"), (JWT.name, "ServiceAccountJWT")];

commands! { Method, "acl auth-method";
    CREATE = create("Create an auth method", "[options] -type <type> -name <name>",
        "Creates an auth method, which exchanges an external identity, such as a JWT,\n\
         for an ACL token. Binding rules determine the token's permissions.",
        [TYPE, NAME, DISPLAY_NAME, DESCRIPTION, TTL, LOCALITY, CONFIG, HOST, CA_CERT, JWT, META, FORMAT]);
    READ = read("Read an auth method", "[options] -name <name>",
        "Shows an auth method and its configuration.", [NAME, META, FORMAT]);
    UPDATE = update("Update an auth method", "[options] -name <name>",
        "Updates an auth method. Unspecified fields are unchanged.",
        [NAME, DISPLAY_NAME, DESCRIPTION, TTL, LOCALITY, CONFIG, HOST, CA_CERT, JWT, NO_MERGE, META, FORMAT]);
    LIST = list("List auth methods", "[options]",
        "Lists all auth methods, without their configuration.", [META, FORMAT]);
    DELETE = delete("Delete an auth method", "[options] -name <name>",
        "Deletes an auth method, its binding rules and the tokens it issued.", [NAME]);
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Method {
    name: String,
    r#type: String,
    #[serde(default)]
    display_name: String,
    #[serde(default)]
    description: String,
    #[serde(default, rename = "MaxTokenTTL")]
    max_token_ttl: String,
    #[serde(default)]
    token_locality: String,
    #[serde(default)]
    token_name_format: String,
    config: Option<Value>,
    #[serde(flatten)]
    record: Record,
}

impl Object for Method {
    const NOUN: &str = "auth method";
    const PATH: &str = "/v1/acl/auth-method";
    const LIST_PATH: &str = "/v1/acl/auth-methods";

    fn pretty(&self, meta: bool) -> String {
        let mut lines = Lines::new(LABELS);
        lines.label("Name", &self.name);
        format!(
            "{}Config:\n{:#}\n",
            describe(self, meta, lines),
            self.config.as_ref().unwrap_or(&Value::Null)
        )
    }

    fn pretty_list(all: Vec<&Self>, meta: bool) -> String {
        all.iter().map(|method| describe(method, meta, Lines::below(&method.name, LABELS))).collect()
    }

    fn select(context: &mut Context<'_, '_>) -> Result<(Client, String), Failure> {
        let name = object::required(&context.flags, "name", "Must specify the -name parameter")?;
        Ok((context.client()?, name))
    }

    fn read(context: &mut Context<'_, '_>, format: Format) -> Outcome {
        let (client, name) = Self::select(context)?;
        format.show(context, &find(&client, &name)?.answer, Self::pretty)
    }

    fn build(context: &mut Context<'_, '_>) -> Result<(Client, Fields), Failure> {
        object::require(&context.flags, &["type", "name"])?;
        let mut method = object::from_flags(&context.flags, &[("Type", "type"), ("Name", "name")]);
        apply_flags(context, &mut method)?;
        if context.flags.text("type") == "kubernetes" {
            let has = |setting| method.get("Config").and_then(|c| c.get(setting)).is_some();
            if let Some((flag, _)) = KUBERNETES.iter().find(|(_, setting)| !has(setting)) {
                return Err(Failure::with_help(format!("Missing required '-{flag}' flag")));
            }
        }
        Ok((context.client()?, method))
    }

    fn edit(context: &mut Context<'_, '_>) -> Result<(Client, String, Fields), Failure> {
        let (client, name) = Self::select(context)?;
        let mut method = find(&client, &name)?.fields()?;
        if context.flags.bool("no-merge") {
            method.retain(|field, _| matches!(field.as_str(), "Name" | "Type"));
        }
        apply_flags(context, &mut method)?;
        Ok((client, name, method))
    }
}

fn find(client: &Client, name: &str) -> Result<Found, Failure> {
    let missing = format!("Auth method not found with name {name:?}");
    object::find(client, Method::path(name), format!("Error reading auth method {name:?}"), &missing)
}

fn describe(method: &Method, meta: bool, mut lines: Lines) -> String {
    lines.label("Type", &method.r#type);
    lines.owner(&method.record);
    lines.some("DisplayName", &method.display_name);
    lines.label("Description", &method.description);
    lines.some("MaxTokenTTL", &method.max_token_ttl);
    lines.some("TokenLocality", &method.token_locality);
    lines.some("TokenNameFormat", &method.token_name_format);
    lines.meta(&method.record, meta);
    lines.finish()
}

/// `-config` replaces the configuration; the `-kubernetes-*` flags are merged into it.
fn apply_flags(context: &mut Context<'_, '_>, method: &mut Fields) -> Outcome {
    method.extend(duration(&context.flags, TTL.name)?.map(|ttl| ("MaxTokenTTL".into(), ttl)));
    let texts = [
        ("DisplayName", "display-name"),
        ("Description", "description"),
        ("TokenLocality", "token-locality"),
    ];
    object::overwrite(method, &context.flags, &texts);
    let config = context.flags.text("config").to_owned();
    if !config.is_empty() {
        let wrong = |why: String| Failure::new(format!("Error loading configuration file: {why}"));
        let text = text_argument(&config, context.io).map_err(wrong)?;
        let config: Fields = serde_json::from_str(&text)
            .map_err(|e| Failure { hint: missing_at_sign(&config), ..wrong(e.to_string()) })?;
        method.insert("Config".to_owned(), Value::Object(config));
    }
    for (flag, setting) in KUBERNETES {
        let given = context.flags.text(flag).to_owned();
        if given.is_empty() {
            continue;
        }
        let text = text_argument(&given, context.io)
            .map_err(|e| Failure::new(format!("Error loading -{flag}: {e}")))?;
        let config = method.entry("Config").or_insert_with(|| Value::Object(Fields::new()));
        if let Some(config) = config.as_object_mut() {
            config.insert(setting.to_owned(), Value::from(text.trim_end()));
        }
    }
    Ok(())
}
