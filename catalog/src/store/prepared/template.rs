//! Prepared query templates: interpolates `${…}` using the requested name.
//!
//! `$${` escapes `${`. The braces hold a variable, `match(N)`, a number or a quoted string.

use pattern::{Dialect, Regex};
use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};
use types::{
    Str,
    prepared::{NAME_PREFIX_MATCH, PreparedQuery},
};

const RENDERED_BYTES_MAX: usize = 1 << 18;

/// Maximum characters of a string to quote in an error.
const SHOWN_MAX: usize = 200;

/// The regular expression of a template. It is compiled on first use, not while the log is applied or a snapshot is loaded.
#[derive(Clone, Debug)]
pub(super) struct Expression {
    text: Str,
    compiled: Arc<OnceLock<Result<Regex, pattern::Error>>>,
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Expression {
    pub(super) fn of(query: &PreparedQuery) -> Option<Self> {
        let text = &query.template.regexp;
        (query.is_template() && !text.is_empty())
            .then(|| Self { text: text.clone(), compiled: Arc::default() })
    }

    fn groups<'t>(&self, name: &'t str) -> Result<Vec<&'t str>, String> {
        let compiled = self.compiled.get_or_init(|| Regex::capturing(&self.text, Dialect::Stored));
        compiled.as_ref().map(|regex| regex.captures(name)).map_err(bad_regexp)
    }
}

fn bad_regexp(error: impl std::fmt::Display) -> String {
    format!("Bad Regexp: {error}")
}

struct Values<'a> {
    full: &'a str,
    prefix: &'a str,
    suffix: &'a str,
    segment: &'a str,
    /// Regex capture groups, starting with the whole match. Empty if there is no match.
    groups: Vec<&'a str>,
    /// Remaining output budget, in bytes.
    left: Cell<usize>,
}

/// Validates a template before it is proposed. Other queries always pass.
pub(super) fn check(query: &PreparedQuery) -> Result<(), String> {
    check_with(query, |text, name| Regex::capturing(text, Dialect::Re2).map(|regex| regex.captures(name)))
}

/// Validates a query template from a log entry in storage format 1. The result must match that of every earlier release.
pub(super) fn check_legacy(query: &PreparedQuery) -> Result<(), String> {
    check_with(query, |text, name| pattern::legacy::compile(text).map(|regex| regex.captures(name)))
}

fn check_with<'q>(
    query: &'q PreparedQuery,
    groups: impl FnOnce(&str, &'q str) -> Result<Vec<&'q str>, pattern::Error>,
) -> Result<(), String> {
    if query.template.kind.is_empty() {
        return Ok(());
    }
    let groups =
        Expression::of(query).map(|e| groups(&e.text, &query.name)).transpose().map_err(bad_regexp)?;
    substitute(query, groups.unwrap_or_default(), &query.name, "").map(drop)
}

pub(super) fn render(
    template: &PreparedQuery,
    expression: Option<&Expression>,
    name: &str,
    segment: &str,
) -> Result<PreparedQuery, String> {
    let groups = expression.map(|e| e.groups(name)).transpose()?;
    substitute(template, groups.unwrap_or_default(), name, segment)
}

fn substitute(
    template: &PreparedQuery,
    groups: Vec<&str>,
    name: &str,
    segment: &str,
) -> Result<PreparedQuery, String> {
    if template.template.kind != NAME_PREFIX_MATCH {
        return Err(format!("Bad Template.Type '{}'", template.template.kind));
    }
    // Slice with `get`, because the prefix matched case-insensitively and so its byte length in `name` may differ.
    let suffix = name.get(template.name.len()..).unwrap_or("");
    let left = Cell::new(RENDERED_BYTES_MAX);
    let values = Values { full: name, prefix: &template.name, suffix, segment, groups, left };
    let fill = |field: &dyn Fn() -> String, text: &mut Str| -> Result<(), String> {
        if text.contains('$') {
            *text = Str::from(interpolate(text, &values).map_err(|e| e.within(&field()))?);
        }
        Ok(())
    };
    let mut query = template.clone();
    let s = &mut query.service;
    for (field, text) in [
        ("Service", &mut s.service),
        ("SamenessGroup", &mut s.sameness_group),
        ("Near", &mut s.near),
        ("Peer", &mut s.peer),
        ("Partition", &mut s.partition),
        ("Namespace", &mut s.namespace),
    ] {
        fill(&|| format!("Service.{field}"), text)?;
    }
    for (field, list) in [
        ("Failover.Datacenters", &mut s.failover.datacenters),
        ("IgnoreCheckIDs", &mut s.ignore_check_ids),
        ("Tags", &mut s.tags),
    ] {
        for (i, text) in list.iter_mut().flatten().enumerate() {
            fill(&|| format!("Service.{field}[{i}]"), text)?;
        }
    }
    for (i, target) in s.failover.targets.iter_mut().flatten().enumerate() {
        fill(&|| format!("Service.Failover.Targets[{i}].Peer"), &mut target.peer)?;
        fill(&|| format!("Service.Failover.Targets[{i}].Partition"), &mut target.partition)?;
        fill(&|| format!("Service.Failover.Targets[{i}].Namespace"), &mut target.namespace)?;
        fill(&|| format!("Service.Failover.Targets[{i}].Datacenter"), &mut target.datacenter)?;
    }
    for (field, map) in [("NodeMeta", &mut s.node_meta), ("ServiceMeta", &mut s.service_meta)] {
        let map: Option<&mut BTreeMap<Str, Str>> = map.as_mut();
        for (key, text) in map.into_iter().flatten() {
            fill(&|| format!("Service.{field}[{key}]"), text)?;
        }
    }
    if query.template.remove_empty_tags {
        s.tags.get_or_insert_default().retain(|t| !t.is_empty());
    }
    Ok(query)
}

struct TemplateError {
    text: String,
    /// The 1-based byte position of the error.
    column: usize,
    what: String,
    /// Whether the expression parsed but could not be evaluated.
    is_semantic: bool,
}

impl TemplateError {
    fn within(self, field: &str) -> String {
        let Self { mut text, column, what, is_semantic } = self;
        if let Some((end, _)) = text.char_indices().nth(SHOWN_MAX) {
            text.truncate(end);
            text.push('…');
        }
        let kind = if is_semantic { "evaluation for" } else { "format" };
        format!("Bad {kind} '{text}' in {field}: 1:{column}: {what}")
    }
}

fn interpolate(text: &str, values: &Values<'_>) -> Result<String, TemplateError> {
    let mut out = String::with_capacity(text.len());
    let mut at = 0;
    while let Some(found) = text[at..].find("${") {
        let open = at + found;
        if text[at..open].ends_with('$') {
            out.push_str(&text[at..open]);
            out.push('{');
            at = open + 2;
            continue;
        }
        out.push_str(&text[at..open]);
        let fault = |offset: usize, what: String, is_semantic: bool| TemplateError {
            text: text.to_owned(),
            column: open + 3 + offset,
            what,
            is_semantic,
        };
        let rest = &text[open + 2..];
        let close =
            closing(rest).ok_or_else(|| fault(0, "expected \"}\" after the expression".to_owned(), false))?;
        let inner = &rest[..close];
        let offset = inner.len() - inner.trim_start().len();
        let value =
            evaluate(inner.trim(), values).map_err(|(what, is_semantic)| fault(offset, what, is_semantic))?;
        let left = values.left.get().checked_sub(value.len());
        let too_long =
            || fault(offset, format!("the result would be more than {RENDERED_BYTES_MAX} bytes"), true);
        values.left.set(left.ok_or_else(too_long)?);
        out.push_str(value);
        at = open + 2 + close + 1;
    }
    out.push_str(&text[at..]);
    Ok(out)
}

/// Finds the brace that closes an expression, ignoring quoted braces.
fn closing(rest: &str) -> Option<usize> {
    let mut quoted = false;
    rest.bytes().position(|b| {
        quoted ^= b == b'"';
        b == b'}' && !quoted
    })
}

fn evaluate<'a>(expression: &'a str, values: &Values<'a>) -> Result<&'a str, (String, bool)> {
    let is_name = |s: &str| {
        s.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'))
            && s.as_bytes().first().is_some_and(|b| b.is_ascii_alphabetic() || *b == b'_')
    };
    if let Some(inner) = expression.strip_prefix('"').and_then(|s| s.strip_suffix('"')) {
        return Ok(inner);
    }
    if !expression.is_empty() && expression.bytes().all(|b| b.is_ascii_digit()) {
        return Ok(expression);
    }
    if let Some((function, arguments)) = expression.strip_suffix(')').and_then(|s| s.split_once('(')) {
        let function = function.trim_end();
        if !is_name(function) {
            return Err((format!("expected an expression, got {expression:?}"), false));
        }
        if function != "match" {
            return Err((format!("unknown function called: {function}"), true));
        }
        let number = arguments.trim();
        let digits = number.strip_prefix('-').unwrap_or(number);
        if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
            return Err((format!("match needs one number, got {number:?}"), true));
        }
        let group = number.parse::<usize>().ok().and_then(|n| values.groups.get(n));
        return Ok(group.copied().unwrap_or(""));
    }
    let value = match expression {
        "name.full" => values.full,
        "name.prefix" => values.prefix,
        "name.suffix" => values.suffix,
        "agent.segment" => values.segment,
        name if is_name(name) => return Err((format!("unknown variable accessed: {name}"), true)),
        other => return Err((format!("expected an expression, got {other:?}"), false)),
    };
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::prepared::{QueryService, QueryTemplate};

    fn template(service: &str, regexp: &str) -> PreparedQuery {
        PreparedQuery {
            name: "geo-".into(),
            template: QueryTemplate {
                kind: NAME_PREFIX_MATCH.into(),
                regexp: regexp.into(),
                remove_empty_tags: true,
                ..Default::default()
            },
            service: QueryService {
                service: service.into(),
                tags: Some(vec!["${match(2)}".into(), "fixed".into()]),
                ..QueryService::default()
            },
            ..PreparedQuery::default()
        }
    }

    fn rendered(service: &str, regexp: &str, name: &str) -> Result<String, String> {
        let template = template(service, regexp);
        render(&template, Expression::of(&template).as_ref(), name, "seg")
            .map(|q| format!("{} {}", q.service.service, q.service.tags.unwrap_or_default().join(",")))
    }

    #[test]
    fn variables_and_groups_are_filled_in() {
        assert_eq!(rendered("${name.suffix}", "", "GEO-db").unwrap(), "db fixed");
        assert_eq!(rendered("${name.full}.${name.prefix}x", "", "geo-db").unwrap(), "geo-db.geo-x fixed");
        let regexp = "^geo-(.+?)-(.+)$";
        assert_eq!(rendered("${match(1)}", regexp, "geo-db-master").unwrap(), "db master,fixed");
        assert_eq!(
            rendered("a${match(0)}${match(9)}${match(-1)}", regexp, "geo-db-m").unwrap(),
            "ageo-db-m m,fixed"
        );
        assert_eq!(rendered("${match(1)}", regexp, "geo-x").unwrap(), " fixed", "no match, no groups");
        assert_eq!(rendered("${ agent.segment }$${x}${\"}\"}$", "", "geo-").unwrap(), "seg${x}}$ fixed");
    }

    /// Templates are rendered during log apply, so an oversized one must not crash the server.
    #[test]
    fn rendered_output_is_bounded() {
        let mut long = template(&"${name.full}".repeat(1000), "");
        long.name = "x".repeat(300).into();
        let why = check(&long).unwrap_err();
        assert!(why.ends_with("more than 262144 bytes") && why.len() < 400, "{why}");
        // The limit applies to the total of all strings.
        let mut many = template("${name.full}", "");
        many.name = "x".repeat(1000).into();
        many.service.tags = Some(vec!["${name.full}".into(); 300]);
        assert!(check(&many).unwrap_err().contains("in Service.Tags[261]: "));
        many.service.tags = Some(vec!["${name.full}".into(); 200]);
        assert_eq!(check(&many), Ok(()));
    }

    #[test]
    fn template_errors_give_the_cause_and_position() {
        let why = |service: &str, regexp: &str| check(&template(service, regexp)).unwrap_err();
        assert_eq!(
            why("${bogus}", ""),
            "Bad evaluation for '${bogus}' in Service.Service: 1:3: unknown variable accessed: bogus"
        );
        assert!(why("a ${nope(1)}", "").ends_with("in Service.Service: 1:5: unknown function called: nope"));
        assert!(why("${name.full", "").starts_with("Bad format '${name.full' in Service.Service: 1:3: "));
        assert!(why("${}", "").starts_with("Bad format"));
        assert!(why("${match(x)}", "").starts_with("Bad evaluation"));
        assert!(why("x", "(").starts_with("Bad Regexp: "));
        assert!(why("x", "(?:a{1000}){1000}").starts_with("Bad Regexp: "));
        let mut other = template("x", "");
        other.template.kind = "bogus".into();
        assert_eq!(check(&other).unwrap_err(), "Bad Template.Type 'bogus'");
        let mut tag = template("x", "");
        tag.service.tags = Some(vec!["ok".into(), "${z}".into()]);
        assert!(check(&tag).unwrap_err().contains("in Service.Tags[1]: "));
        assert!(
            check(&PreparedQuery { service: template("${", "").service, ..PreparedQuery::default() }).is_ok()
        );
    }
}
