//! Selects the objects to copy according to `-include` and `-exclude`.

use crate::object::{Group, Id, KINDS, Kind};

/// The KV prefix for migration metadata. Its keys are specific to one cluster and are never copied.
pub(crate) const OWN_PREFIX: &str = "praetor-migrate/";

/// Which objects a copy covers. The default covers all.
#[derive(Clone, Default, Debug)]
pub struct Selection {
    include: Vec<Selector>,
    exclude: Vec<Selector>,
    /// Whether the tokens of logins are copied, as ordinary tokens.
    pub(crate) has_logins: bool,
    /// Whether global tokens are ignored in both clusters, because those replicate them.
    pub(crate) is_local: bool,
}

#[derive(Clone, Debug)]
struct Selector {
    kind: Kind,
    name: String,
    is_prefix: bool,
}

impl Selector {
    /// Parses `KIND` or `KIND:PATTERN`. A name for several kinds yields one selector per kind.
    fn parse(text: &str) -> Result<Vec<Self>, String> {
        let (word, pattern) = text.split_once(':').unwrap_or((text, "*"));
        let kinds = match word.to_lowercase().as_str() {
            "acl" => Kind::ACL.to_vec(),
            "catalog" => vec![Kind::Node, Kind::Service],
            word => KINDS.iter().filter(|row| row.1 == word).map(|row| row.0).collect(),
        };
        if kinds.is_empty() {
            let known = KINDS.map(|row| row.1).join(", ");
            return Err(format!("{text:?}: unknown kind {word:?}; the kinds are {known}, acl and catalog"));
        }
        let (name, is_prefix) = pattern.strip_suffix('*').map_or((pattern, false), |name| (name, true));
        if name.contains('*') || pattern.is_empty() {
            return Err(format!("{text:?}: the pattern must be a name, or a prefix that ends with *"));
        }
        // Reject a pattern that looks like a prefix but lacks `*`. As an exact name it would match almost nothing, so an exclusion would
        // silently have no effect.
        if !is_prefix && (name.ends_with('/') || (kinds == [Kind::Config] && !name.contains('/'))) {
            return Err(format!("{text:?}: for all names below it, write {}/*", text.trim_end_matches('/')));
        }
        let name = |kind| if kind == Kind::Kv { name.to_owned() } else { name.to_lowercase() };
        Ok(kinds.into_iter().map(|kind| Self { kind, name: name(kind), is_prefix }).collect())
    }

    fn matches(&self, id: &Id) -> bool {
        self.kind == id.kind
            && if self.is_prefix { id.name.starts_with(&self.name) } else { id.name == self.name }
    }
}

/// An invalid value of `-include` or `-exclude`.
#[derive(Debug, thiserror::Error)]
#[error("Invalid -{flag} {reason}")]
pub struct InvalidSelector {
    flag: &'static str,
    reason: String,
}

impl Selection {
    /// Parses `-include` and `-exclude`. Without `-include` everything is included, and exclusions take precedence.
    ///
    /// # Errors
    /// A selector is invalid.
    pub fn parse(include: &[String], exclude: &[String]) -> Result<Self, InvalidSelector> {
        let all = |flag, texts: &[String]| {
            let parsed: Result<Vec<_>, _> = texts.iter().map(|text| Selector::parse(text)).collect();
            parsed.map(|lists| lists.concat()).map_err(|reason| InvalidSelector { flag, reason })
        };
        Ok(Self { include: all("include", include)?, exclude: all("exclude", exclude)?, ..Self::default() })
    }

    pub(crate) fn exclude_acls(&mut self) {
        self.exclude_kinds(&Kind::ACL);
    }

    pub(crate) fn exclude_kinds(&mut self, kinds: &[Kind]) {
        self.exclude.extend(kinds.iter().map(|&kind| Selector {
            kind,
            name: String::new(),
            is_prefix: true,
        }));
    }

    pub(crate) fn covers(&self, id: &Id) -> bool {
        (self.include.is_empty() || self.include.iter().any(|s| s.matches(id)))
            && !self.exclude.iter().any(|s| s.matches(id))
            && !(id.kind == Kind::Kv && id.name.starts_with(OWN_PREFIX))
    }

    fn covers_kind(&self, kind: Kind) -> bool {
        (self.include.is_empty() || self.include.iter().any(|s| s.kind == kind))
            && !self.exclude.iter().any(|s| s.kind == kind && s.is_prefix && s.name.is_empty())
    }

    pub(crate) fn covers_acls(&self) -> bool {
        Kind::ACL.into_iter().any(|kind| self.covers_kind(kind))
    }

    pub(crate) fn covers_group(&self, group: Group) -> bool {
        KINDS.iter().any(|row| row.2 == group && self.covers_kind(row.0))
    }

    /// The KV prefixes that must be listed to find every selected key.
    pub(crate) fn prefixes(&self) -> Vec<&str> {
        if self.include.is_empty() {
            return vec![""];
        }
        let mut all: Vec<_> = self.include.iter().filter(|s| s.kind == Kind::Kv).map(|s| &*s.name).collect();
        all.sort_unstable();
        all.dedup_by(|later, earlier| later.starts_with(*earlier));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::Scope;

    fn parse(include: &str, exclude: &str) -> Result<Selection, String> {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        Selection::parse(&words(include), &words(exclude)).map_err(|e| e.to_string())
    }

    #[test]
    fn exclusions_win_and_only_keys_are_case_sensitive() {
        let selection = parse("kv:App/* kv:App/x/* kv:b config", "kv:App/secret config:Mesh/*").unwrap();
        let covers = |kind, name| selection.covers(&Id::new(kind, &Scope::default(), name));
        assert!(covers(Kind::Kv, "App/a") && covers(Kind::Kv, "App/secret2") && covers(Kind::Kv, "b"));
        assert!(!covers(Kind::Kv, "app/a") && !covers(Kind::Kv, "App/secret") && !covers(Kind::Kv, "bb"));
        assert!(covers(Kind::Config, "service-router/web") && !covers(Kind::Config, "mesh/mesh"));
        assert!(!selection.covers_acls() && !selection.covers_group(Group::Catalog));
        assert_eq!(selection.prefixes(), ["App/", "b"]);
    }

    #[test]
    fn selectors_that_would_match_nothing_are_errors() {
        for bad in ["keys", "kv:", "kv:app/", "kv:a*b", "config:exported-services"] {
            assert!(parse("", bad).unwrap_err().contains(bad), "{bad}");
        }
    }
}
