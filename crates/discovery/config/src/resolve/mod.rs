//! Resolves sources into a validated configuration.
//!
//! Each source is parsed, decoded and rewritten. The sources are then merged, the setting groups are built, and cross-field rules
//! run. Structural errors abort immediately, whereas invalid values are collected.

mod addresses;
mod audit;
mod auto_config;
mod config_entry;
mod env;
mod error;
mod external_checks;
mod groups;
mod limits;
mod lints;
mod names;
mod parts;
mod reader;
mod rules;
mod services;
mod tls;
mod tolerated;
mod ui;

pub use env::{Disk, Env, NoDisk, PathKind};
pub use error::ConfigError;
pub use services::{ServiceFile, ServiceFileError, parse_service_file};

use crate::{
    auto_join, decode, deprecated,
    flags::AgentFlags,
    lenient,
    merge::{Settings, Value},
    settings::RuntimeConfig,
    text::{self, Format},
};
use error::rule;
use reader::Reader;
use types::Str;

/// One file's text.
#[derive(Clone)]
pub struct SourceText {
    /// Path, for messages.
    pub name: String,
    /// Content.
    pub text: String,
    /// Syntax.
    pub format: Format,
}

/// The inputs from which an agent's configuration is built.
#[derive(Clone, Default)]
pub struct Sources {
    /// The configuration files, in the order in which they are merged.
    pub files: Vec<SourceText>,
    /// Command-line flags.
    pub flags: AgentFlags,
    /// Warnings from loading the files.
    pub warnings: Vec<String>,
}

/// A validated configuration and its warnings.
#[derive(Clone, Debug)]
pub struct Built {
    /// The configuration.
    pub config: RuntimeConfig,
    /// Warnings, in order.
    pub warnings: Vec<String>,
}

/// Builds the configuration.
///
/// # Errors
/// The first [`ConfigError`].
pub fn build(sources: &Sources, env: &Env<'_>) -> Result<Built, ConfigError> {
    build_over(&[], sources, env)
}

/// Builds the configuration, with the settings `received` through `auto_config` as defaults. They are keyed by dotted path.
///
/// # Errors
/// The first [`ConfigError`].
pub fn build_over(
    received: &[(&str, Value)],
    sources: &Sources,
    env: &Env<'_>,
) -> Result<Built, ConfigError> {
    let mut warnings = sources.warnings.clone();
    warnings.extend(sources.flags.warnings.iter().cloned());
    let mut merged = merge_sources(sources, &mut warnings)?;
    deprecated::rewrite_merged(&mut merged);
    auto_config::fill_in(&mut merged, received);
    lenient::client(&mut merged, &mut warnings);
    if !sources.flags.dev {
        // Skip the legacy fallback that serves TLS on `ports.grpc` in dev mode. Dev mode has a separate gRPC TLS port.
        lenient::grpc_over_tls(&mut merged, &mut warnings);
    }
    let merged = std::sync::Arc::new(merged);
    let r = Reader::new(&merged);
    let config = parts::config(&r, merged.clone(), env, sources.flags.dev)?;
    warnings.extend(r.take_warnings());
    warnings.extend(auto_join::warnings(&config));
    Ok(Built { config, warnings })
}

fn merge_sources(sources: &Sources, warnings: &mut Vec<String>) -> Result<Settings, ConfigError> {
    let mut merged = Settings::default();
    if sources.flags.dev {
        merged.merge(dev_settings());
    }
    let mut before_files = sources.flags.before_files.clone();
    deprecated::rewrite(&mut before_files, warnings);
    merged.merge(before_files);
    for file in &sources.files {
        merged.merge(read_source(&file.name, &file.text, file.format, warnings)?);
    }
    let mut after_files = sources.flags.after_files.clone();
    deprecated::rewrite(&mut after_files, warnings);
    merged.merge(after_files);
    for (i, fragment) in sources.flags.fragments.iter().enumerate() {
        merged.merge(read_source(&format!("flags-{i}.hcl"), fragment, Format::Hcl, warnings)?);
    }
    Ok(merged)
}

fn read_source(
    name: &str,
    text: &str,
    format: Format,
    warnings: &mut Vec<String>,
) -> Result<Settings, ConfigError> {
    let root =
        text::read(text, format).map_err(|error| ConfigError::Syntax { name: name.to_owned(), error })?;
    let mut decoded = decode::decode_file(name, &root)
        .map_err(|error| ConfigError::Decode { name: name.to_owned(), error })?;
    warnings.append(&mut decoded.warnings);
    deprecated::rewrite(&mut decoded.settings, warnings);
    Ok(decoded.settings)
}

/// The `-dev` defaults, which all other sources override.
fn dev_settings() -> Settings {
    let mut s = Settings::default();
    for path in [
        "server",
        "ui_config.enabled",
        "enable_debug",
        "disable_anonymous_signature",
        "disable_keyring_file",
        "connect.enabled",
        "peering.enabled",
    ] {
        s.set(path, Value::Bool(true));
    }
    s.set("bind_addr", Value::Text(Str::new_static("127.0.0.1")));
    s.set("log_level", Value::Text(Str::new_static("DEBUG")));
    s.set("ports.grpc", Value::Int(8502));
    s.set("performance.raft_multiplier", Value::Int(1));
    for pool in ["gossip_lan", "gossip_wan"] {
        for key in ["gossip_interval", "probe_interval", "probe_timeout"] {
            s.set(&format!("{pool}.{key}"), Value::Text(Str::new_static("100ms")));
        }
        s.set(&format!("{pool}.suspicion_mult"), Value::Int(3));
    }
    s
}

#[cfg(test)]
mod tests;
