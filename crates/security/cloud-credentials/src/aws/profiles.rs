//! The shared AWS files `~/.aws/config` and `~/.aws/credentials`.

use super::error::AwsError;
use std::collections::BTreeMap;

/// The settings of a profile or an SSO session.
#[derive(Default)]
pub(super) struct Section(BTreeMap<String, String>);

impl Section {
    /// A setting, unless it is missing or empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(super) fn require(&self, name: &'static str) -> Result<&str, AwsError> {
        self.get(name).ok_or(AwsError::MissingSetting(name))
    }
}

/// The sections of the AWS config and credentials files, by section kind and name.
#[derive(Default)]
pub(super) struct Profiles(BTreeMap<(String, String), Section>);

impl Profiles {
    /// Parses and merges the AWS config and credentials files. The credentials file takes precedence.
    pub(super) fn parse(config: &str, credentials: &str) -> Self {
        let mut all = Self::default();
        all.add(config, |header| match header {
            "default" => ("profile", header),
            _ => header.split_once(char::is_whitespace).unwrap_or(("", header)),
        });
        all.add(credentials, |header| ("profile", header));
        all
    }

    fn add(&mut self, file: &str, identify: fn(&str) -> (&str, &str)) {
        let mut section = None;
        // A setting without a value starts a nested block, which contains the following lines with deeper indentation.
        let mut setting_indent = usize::MAX;
        for raw in file.lines() {
            let (line, indent) = (raw.trim(), raw.len() - raw.trim_start().len());
            if let Some((header, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                let (kind, name) = identify(header.trim());
                let key = (kind.to_owned(), name.trim().trim_matches('"').to_owned());
                (section, setting_indent) = (Some(self.0.entry(key).or_default()), usize::MAX);
            } else if let (Some(section), Some((name, value))) = (&mut section, line.split_once('='))
                && !line.starts_with(['#', ';'])
                && indent <= setting_indent
            {
                let value = value.split(" #").next().unwrap_or_default().trim();
                section.0.insert(name.trim().to_ascii_lowercase(), value.to_owned());
                setting_indent = if value.is_empty() { indent } else { usize::MAX };
            }
        }
    }

    pub(super) fn profile(&self, name: &str) -> Option<&Section> {
        self.0.get(&("profile".to_owned(), name.to_owned()))
    }

    pub(super) fn sso_session(&self, name: &str) -> Option<&Section> {
        self.0.get(&("sso-session".to_owned(), name.to_owned()))
    }
}
