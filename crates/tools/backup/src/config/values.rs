//! Raw settings collected from files and flags, each with its origin.

use super::{
    error::ConfigError,
    keys::{self, Key, STORAGE},
};
use crate::Lookup;
use api_client::parse_bool;
use std::{collections::BTreeMap, fmt::Display};
use syntax::{Data, Format, Member, Node};

/// Settings by the name of their flag. An empty value counts as unset.
#[derive(Default)]
pub(super) struct Values(BTreeMap<&'static str, Value>);

struct Value {
    key: &'static Key,
    text: String,
    /// Where the value was given: `file:line: key`, or `-flag`.
    origin: String,
}

impl Values {
    fn set(&mut self, key: &'static Key, text: &str, origin: String) -> Result<(), ConfigError> {
        let text = text.trim().to_owned();
        if text.is_empty() {
            return Ok(());
        }
        if key.boolean && parse_bool(&text).is_none() {
            return Err(ConfigError::invalid(&origin, "must be true or false"));
        }
        self.0.insert(if key.flag.is_empty() { key.name } else { key.flag }, Value { key, text, origin });
        Ok(())
    }

    pub(super) fn get(&self, flag: &str) -> Option<&str> {
        self.0.get(flag).map(|value| value.text.as_str())
    }

    pub(super) fn text(&self, flag: &str) -> String {
        self.get(flag).unwrap_or_default().to_owned()
    }

    pub(super) fn is_true(&self, flag: &str) -> bool {
        self.get(flag).and_then(parse_bool).unwrap_or(false)
    }

    /// Prefixes a message with the setting's origin.
    pub(super) fn about(&self, flag: &str, message: impl Display) -> String {
        self.invalid(flag, message).to_string()
    }

    /// Builds an error that names the setting's origin.
    pub(super) fn invalid(&self, flag: &str, reason: impl Display) -> ConfigError {
        ConfigError::invalid(self.0.get(flag).map_or(flag, |value| &value.origin), reason)
    }

    pub(super) fn parse<T, E: Display>(
        &self,
        flag: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, ConfigError> {
        self.get(flag).map(parse).transpose().map_err(|e| self.invalid(flag, e))
    }

    /// The flag of any setting in `block` that differs from its default.
    pub(super) fn any_in(&self, block: &str) -> Option<&'static str> {
        let is_default = |value: &Value| match value.key.name {
            "s3_key_prefix" => value.text == super::S3_PREFIX,
            "path" => value.text == ".",
            _ => value.key.boolean && !self.is_true(value.key.flag),
        };
        self.0.values().find(|value| value.key.block == block && !is_default(value)).map(|v| v.key.flag)
    }
}

/// The merged settings of all files and flags. Later sources override earlier ones, except that destinations accumulate.
#[derive(Default)]
pub(super) struct Collected {
    pub(super) values: Values,
    pub(super) login_meta: BTreeMap<String, String>,
    /// The entries of `backup_destinations`, each with the name of its block.
    pub(super) destinations: Vec<(&'static str, Values)>,
    /// Whether a file had a `snapshot_agent` block.
    pub(super) found: bool,
}

impl Collected {
    pub(super) fn add_flags(&mut self, flag: Lookup<'_>) -> Result<(), ConfigError> {
        if flag("token").is_some_and(|token| !token.is_empty()) {
            self.values.0.remove("token-file");
        }
        for key in keys::all() {
            self.values.set(key, flag(key.flag).unwrap_or_default(), format!("-{}", key.flag))?;
        }
        Ok(())
    }

    /// Ignores top-level keys other than `snapshot_agent`, because the Consul agent may share the file.
    pub(super) fn add_file(&mut self, file: &str, text: &str) -> Result<(), ConfigError> {
        let format = if file.to_ascii_lowercase().ends_with(".json") { Format::Json } else { Format::Hcl };
        let root = syntax::read(text, format)
            .map_err(|error| ConfigError::Syntax { file: file.to_owned(), error })?;
        for top in members(file, "the file", &root)? {
            if top.key.eq_ignore_ascii_case("snapshot_agent") {
                self.found = true;
                for member in members(file, &top.key, &top.value)? {
                    self.add_member(file, member)?;
                }
            }
        }
        Ok(())
    }

    fn add_member(&mut self, file: &str, member: &Member) -> Result<(), ConfigError> {
        let block = member.key.to_ascii_lowercase();
        if block == "backup_destinations" {
            return self.add_destinations(file, member);
        }
        if block.is_empty() || !keys::all().any(|key| key.block == block) {
            return set(&mut self.values, file, "", member);
        }
        for inner in members(file, &block, &member.value)? {
            if block == "login" && inner.key.eq_ignore_ascii_case("meta") {
                for pair in members(file, "login.meta", &inner.value)? {
                    let origin = format!("{file}:{}: login.meta.{}", pair.line, pair.key);
                    self.login_meta.insert(pair.key.clone(), scalar(&pair.value, &origin)?);
                }
            } else {
                set(&mut self.values, file, &block, inner)?;
            }
        }
        Ok(())
    }

    fn add_destinations(&mut self, file: &str, destinations: &Member) -> Result<(), ConfigError> {
        for kind in members(file, &destinations.key, &destinations.value)? {
            let Some(block) = STORAGE.into_iter().find(|block| block.eq_ignore_ascii_case(&kind.key)) else {
                let origin = format!("{file}:{}: backup_destinations.{}", kind.line, kind.key);
                return Err(ConfigError::UnknownKey { origin });
            };
            for entry in blocks(file, block, &kind.value)? {
                let mut values = Values::default();
                entry.iter().try_for_each(|member| set(&mut values, file, block, member))?;
                self.destinations.push((block, values));
            }
        }
        Ok(())
    }
}

fn set(values: &mut Values, file: &str, block: &str, member: &Member) -> Result<(), ConfigError> {
    let dot = if block.is_empty() { "" } else { "." };
    let origin = format!("{file}:{}: {block}{dot}{}", member.line, member.key);
    let key = keys::all().find(|key| key.block == block && key.name.eq_ignore_ascii_case(&member.key));
    let Some(key) = key else { return Err(ConfigError::UnknownKey { origin }) };
    values.set(key, &scalar(&member.value, &origin)?, origin)
}

fn scalar(node: &Node, origin: &str) -> Result<String, ConfigError> {
    match &node.data {
        Data::Null => Ok(String::new()),
        Data::Bool(value) => Ok(value.to_string()),
        Data::Int(value) => Ok(value.to_string()),
        Data::Float(value) => Ok(value.to_string()),
        Data::Text(value) => Ok(value.clone()),
        _ => Err(ConfigError::invalid(origin, "must be a string, a number or a boolean")),
    }
}

/// Returns all blocks called `name`. JSON gives an object or a list; HCL always gives a list.
fn blocks<'a>(file: &str, name: &str, node: &'a Node) -> Result<Vec<&'a [Member]>, ConfigError> {
    let block = |node: &'a Node| match &node.data {
        Data::Object(members) => Ok(members.as_slice()),
        _ => Err(ConfigError::NotABlock { file: file.to_owned(), line: node.line, name: name.to_owned() }),
    };
    match &node.data {
        Data::Null => Ok(Vec::new()),
        Data::List(items) => items.iter().map(block).collect(),
        _ => Ok(vec![block(node)?]),
    }
}

fn members<'a>(file: &str, name: &str, node: &'a Node) -> Result<Vec<&'a Member>, ConfigError> {
    Ok(blocks(file, name, node)?.into_iter().flatten().collect())
}
