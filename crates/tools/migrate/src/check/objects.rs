//! Validates a cluster's objects as Praetor's servers would.

use super::{Finding, Severity};
use crate::{
    carry::Route,
    object::{Hold, Id, Kind, Listing, Object},
};
use api::request;
use auth_methods::Logins;
use catalog::{ApplyCtx, ChangeSet, Store};
use std::fmt::Display;
use types::{
    Tenancy,
    acl::{ANONYMOUS, AclCommand, TokenPurpose},
    command::{Command, CommandResponse},
};

/// The default of `limits.kv_max_value_size`.
const KV_VALUE_BYTES: usize = 512 << 10;

fn message(error: impl Display) -> String {
    error.to_string()
}

pub(super) fn check(listing: &Listing, route: &Route<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut entries = Vec::new();
    for (id, object) in listing.objects.iter().filter(|(_, object)| !crate::shape::is_agent(object)) {
        let mut report = |severity, text: &str| findings.push(Finding::new(severity, id, text));
        match object.hold.clone().or_else(|| route.hold(id, object)) {
            Some(Hold::Skip(reason)) => report(Severity::Info, &format!("`migrate copy` skips it: {reason}")),
            Some(Hold::Refuse(reason)) => report(Severity::Error, &reason),
            None => match validate(id, object, listing, &mut entries) {
                Ok(warnings) => warnings.iter().for_each(|warning| report(Severity::Warning, warning)),
                Err(reason) => report(Severity::Error, &reason),
            },
        }
    }
    // Skip cross-entry validation if ACLs hid some entries, because valid entries would appear to lack their dependencies.
    if !listing.filtered {
        findings.extend(validate_together(entries));
    }
    findings
}

/// Validates an object and returns its warnings. A valid config entry is added to `entries` for cross-entry validation.
fn validate<'a>(
    id: &'a Id,
    object: &Object,
    listing: &Listing,
    entries: &mut Vec<(&'a Id, Command)>,
) -> Result<Vec<String>, String> {
    let tenancy = Tenancy::new(&id.scope.partition, &id.scope.namespace);
    let bytes = |object: &Object| object.body.to_string().into_bytes();
    let acl = |mut command| acl::objects::prepare(&mut command, 0).map_err(message);
    let method = |object| request::auth_method(&bytes(object), &tenancy).map_err(message);
    match id.kind {
        Kind::Partition | Kind::Namespace => {
            types::validate::owner_name(id.kind.name(), object.text("Name")).map_err(message)?;
        }
        Kind::Policy => {
            let policy = request::acl_policy(&bytes(object), &tenancy).map_err(message)?;
            let rules = acl::rules::read(&policy.rules, &tenancy).map_err(message)?;
            acl(AclCommand::PolicySet { policy: policy.into(), create: true })?;
            return Ok(rules.warnings);
        }
        Kind::Role => {
            let role = request::acl_role(&bytes(object), &tenancy).map_err(message)?;
            acl(AclCommand::RoleSet { role: role.into(), create: true })?;
        }
        Kind::Token => {
            let mut write = request::acl_token(&bytes(object), &tenancy).map_err(message)?;
            write.purpose = if id.name == ANONYMOUS { TokenPurpose::Update } else { TokenPurpose::Create };
            acl(AclCommand::TokenSet(write.into()))?;
        }
        Kind::AuthMethod => Logins::check_stored(&method(object)?, &[]).map_err(message)?,
        Kind::BindingRule => {
            let rule = request::binding_rule(&bytes(object), &tenancy).map_err(message)?;
            let parent = object.needs.first().and_then(|need| listing.objects.get(need));
            // Validate the binding rule only if its auth method is valid. An invalid auth method is reported separately.
            let parent = parent.and_then(|parent| method(parent).ok());
            if let Some(parent) = parent.filter(|parent| Logins::check_stored(parent, &[]).is_ok()) {
                Logins::check_stored(&parent, &[rule]).map_err(message)?;
            }
        }
        Kind::Config => {
            let mut entry = api::entry::decode_for(&object.body, &tenancy).map_err(message)?;
            entries::prepare(&mut entry).map_err(message)?;
            let warnings = entries::warnings(&entry);
            let write = Command::ConfigEntrySet { entry: entry.into(), cas: None };
            entries.push((id, Command::Revised(write.into())));
            return Ok(warnings);
        }
        Kind::Query => {
            let decoded = request::prepared_query(&bytes(object)).map_err(message)?;
            decoded.query.check(decoded.bad_ttl.as_deref()).map_err(message)?;
            let command = Command::PreparedQuerySet { query: decoded.query.into(), create: true };
            Store::new().admit(&command).and_then(|()| catalog::prepare(command)).map_err(message)?;
        }
        Kind::Node | Kind::Service => {
            types::validate::limits::register(&request::register(&bytes(object)).map_err(message)?)
                .map_err(message)?;
        }
        Kind::Kv => {
            let size = object.body[1].as_str().unwrap_or_default().trim_end_matches('=').len() * 3 / 4;
            if size > KV_VALUE_BYTES {
                return Ok(vec![format!(
                    "its value has {size} bytes; set limits.kv_max_value_size to at least that"
                )]);
            }
        }
    }
    Ok(Vec::new())
}

/// Applies config entries to an empty store repeatedly until no more are accepted, and reports the rest.
fn validate_together(mut entries: Vec<(&Id, Command)>) -> Vec<Finding> {
    // Skip the check if any entry is outside the default namespace, because the empty store has no other namespaces.
    if entries.iter().any(|(id, _)| !id.scope.is_default()) {
        return Vec::new();
    }
    let (mut store, mut index) = (Store::new(), 0);
    loop {
        let (before, mut findings) = (entries.len(), Vec::new());
        entries.retain(|(id, command)| {
            index += 1;
            let context = ApplyCtx { index, proposed_at_ms: 0 };
            let response =
                store.admit(command).map(|()| store.apply(&context, command, &mut ChangeSet::default()));
            let (Err(reason) | Ok(CommandResponse::Refused(reason))) = response else { return false };
            findings.push(Finding::new(Severity::Error, id, reason));
            true
        });
        if entries.len() == before {
            return findings;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{carry::Profile, object::Scope, shape};
    use serde_json::json;

    #[test]
    fn objects_are_checked_by_the_servers_validators() {
        let splitter = |name| json!({"Kind": "service-splitter", "Name": name, "Splits": [{"Weight": 100}]});
        let rows = [
            (Kind::Policy, json!({"Name": "fine", "Rules": "operator = \"read\""})),
            (Kind::Policy, json!({"Name": "odd", "Rules": "servise \"a\" { policy = \"read\" }"})),
            (
                Kind::Policy,
                json!({"Name": "sentinel", "Rules": "key \"a\" { policy = \"write\" sentinel {} }"}),
            ),
            (Kind::AuthMethod, json!({"Name": "m", "Type": "jwt"})),
            (Kind::Token, json!({"AccessorID": "t", "SecretID": "<hidden>"})),
            (Kind::Config, splitter("http")),
            (Kind::Config, splitter("tcp")),
            (
                Kind::Config,
                json!({"Kind": "service-splitter", "Name": "virtual", "Splits": [{"Weight": 100, "Service": "http"}]}),
            ),
            (Kind::Config, json!({"Kind": "service-defaults", "Name": "http", "Protocol": "http"})),
            (
                Kind::Query,
                json!({"Name": "q", "Template": {"Type": "name_prefix_match"}, "Service": {"Service": "${1+2}"}}),
            ),
        ];
        let mut listing = Listing::default();
        for (kind, row) in rows {
            listing.add(shape::object(kind, &Scope::default(), row).unwrap());
        }
        let profile = Profile::default();
        let findings = check(&listing, &Route { source: &profile, dest: &profile, acls: true, now_ms: 0 });
        let report: Vec<_> = findings.iter().map(|f| format!("{:?} {}", f.severity, f.subject)).collect();
        let expected = [
            "Warning policy odd",
            "Error policy sentinel",
            "Error auth-method m",
            "Error token t",
            "Error query q",
            "Error config service-splitter/tcp",
        ];
        assert_eq!(report, expected, "{findings:?}");
    }
}
