//! Go's flag syntax: `-x v`, `-x=v`, `--x=v`; booleans take a value only after `=`; the first argument ends the flags.

use crate::text::quote;
use api_client::parse_bool;
use std::collections::BTreeMap;

/// What a flag takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Bool,
    Text,
    Int,
    Uint,
    /// May be repeated.
    List,
    /// `key=value`, may be repeated.
    Map,
}

impl Kind {
    /// The name of the value in help; `None` for a boolean.
    pub(crate) fn placeholder(self) -> Option<&'static str> {
        match self {
            Self::Bool => None,
            Self::Text | Self::List => Some("text"),
            Self::Int | Self::Uint => Some("number"),
            Self::Map => Some("key=value"),
        }
    }
}

/// One flag of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flag {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) help: &'static str,
}

impl Flag {
    pub(crate) const fn new(name: &'static str, kind: Kind, help: &'static str) -> Self {
        Self { name, kind, help }
    }
}

/// What was given.
#[derive(Default, Debug)]
pub(crate) struct Parsed {
    values: BTreeMap<&'static str, Vec<String>>,
    /// Arguments after the flags.
    pub(crate) args: Vec<String>,
}

/// Why the flags cannot be read.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum FlagError {
    /// `-h`, `-help`.
    Help,
    /// The command has no flag of this name.
    Unknown(String),
    /// Another mistake, in words.
    Bad(String),
}

impl Parsed {
    /// Takes all words as arguments.
    pub(crate) fn positional(args: &[String]) -> Self {
        Self { args: args.to_vec(), ..Self::default() }
    }

    pub(crate) fn parse(flags: &[Flag], args: &[String]) -> Result<Self, FlagError> {
        Self::read(flags, args, false)
    }

    /// As [`Self::parse`], but flags may also follow arguments.
    pub(crate) fn parse_anywhere(flags: &[Flag], args: &[String]) -> Result<Self, FlagError> {
        Self::read(flags, args, true)
    }

    fn read(flags: &[Flag], args: &[String], anywhere: bool) -> Result<Self, FlagError> {
        let mut out = Self::default();
        let mut rest = args.iter();
        while let Some(word) = rest.as_slice().first() {
            let Some(body) = word.strip_prefix('-').filter(|b| !b.is_empty()) else {
                if !anywhere {
                    break;
                }
                out.args.extend(rest.next().cloned());
                continue;
            };
            rest.next();
            let body = body.strip_prefix('-').unwrap_or(body);
            if body.is_empty() {
                break;
            }
            if body.starts_with('-') || body.starts_with('=') {
                return Err(FlagError::Bad(format!("bad flag syntax: {word}")));
            }
            let (name, given) = body.split_once('=').map_or((body, None), |(n, v)| (n, Some(v)));
            let Some(flag) = flags.iter().find(|f| f.name == name) else {
                return Err(match name {
                    "h" | "help" => FlagError::Help,
                    _ => FlagError::Unknown(name.to_owned()),
                });
            };
            let value = match (flag.kind, given) {
                (Kind::Bool, None) => "true",
                (_, Some(value)) => value,
                (_, None) => {
                    rest.next().ok_or_else(|| FlagError::Bad(format!("flag needs an argument: -{name}")))?
                }
            };
            out.put(flag, value).map_err(FlagError::Bad)?;
        }
        out.args.extend(rest.cloned());
        Ok(out)
    }

    fn put(&mut self, flag: &Flag, value: &str) -> Result<(), String> {
        let invalid = |why: &str| {
            let what = if flag.kind == Kind::Bool { "boolean value" } else { "value" };
            let link = if flag.kind == Kind::Bool { "for" } else { "for flag" };
            format!("invalid {what} {} {link} -{}: {why}", quote(value), flag.name)
        };
        match flag.kind {
            Kind::Bool => {
                parse_bool(value).ok_or_else(|| invalid("parse error; write true or false"))?;
            }
            Kind::Int => {
                value.parse::<i64>().map_err(|_why| invalid("parse error; write a whole number"))?;
            }
            Kind::Uint => {
                value
                    .parse::<u64>()
                    .map_err(|_why| invalid("parse error; write a whole number, 0 or more"))?;
            }
            Kind::Map if !value.contains('=') => {
                return Err(invalid(&format!("Missing \"=\" value in argument: {value}")));
            }
            Kind::Text | Kind::List | Kind::Map => {}
        }
        let slot = self.values.entry(flag.name).or_default();
        if !matches!(flag.kind, Kind::List | Kind::Map) {
            slot.clear();
        }
        slot.push(value.to_owned());
        Ok(())
    }

    pub(crate) fn given(&self, name: &str) -> Option<&str> {
        self.values.get(name).and_then(|v| v.last()).map(String::as_str)
    }

    /// The text of `name`, `""` if not given.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.given(name).unwrap_or_default()
    }

    pub(crate) fn bool(&self, name: &str) -> bool {
        self.given(name).and_then(parse_bool).unwrap_or(false)
    }

    /// A number that [`Parsed::parse`] has checked.
    pub(crate) fn number<N: std::str::FromStr>(&self, name: &str) -> Option<N> {
        self.given(name).and_then(|v| v.parse().ok())
    }

    pub(crate) fn list(&self, name: &str) -> &[String] {
        self.values.get(name).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn map(&self, name: &str) -> BTreeMap<&str, &str> {
        self.list(name).iter().filter_map(|pair| pair.split_once('=')).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLAGS: [Flag; 5] = [
        Flag::new("wan", Kind::Bool, ""),
        Flag::new("status", Kind::Text, ""),
        Flag::new("port", Kind::Int, ""),
        Flag::new("tag", Kind::List, ""),
        Flag::new("meta", Kind::Map, ""),
    ];

    fn parse(line: &str) -> Result<Parsed, FlagError> {
        Parsed::parse(&FLAGS, &line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn all_spellings() {
        let p = parse("-wan --status=x -port 5 --tag a -tag=b -meta k=v=w rest -wan").unwrap();
        assert!(p.bool("wan"));
        assert_eq!((p.text("status"), p.number::<i64>("port")), ("x", Some(5)));
        assert_eq!(p.list("tag"), ["a", "b"]);
        assert_eq!(p.map("meta").get("k"), Some(&"v=w"));
        assert_eq!(p.args, ["rest", "-wan"]);
        assert_eq!(parse("-- -wan").unwrap().args, ["-wan"]);
        assert_eq!(parse("-").unwrap().args, ["-"]);
        assert!(!parse("-wan=false").unwrap().bool("wan"));
        assert_eq!(parse("-wan false").unwrap().args, ["false"]);
    }

    #[test]
    fn mistakes_are_worded_as_in_go() {
        for (line, text) in [
            ("-status", "flag needs an argument: -status"),
            ("-wan=maybe", "invalid boolean value \"maybe\" for -wan: parse error; write true or false"),
            ("-port x", "invalid value \"x\" for flag -port: parse error; write a whole number"),
            ("-meta kv", "invalid value \"kv\" for flag -meta: Missing \"=\" value in argument: kv"),
            ("---x", "bad flag syntax: ---x"),
        ] {
            assert_eq!(parse(line).unwrap_err(), FlagError::Bad(text.to_owned()));
        }
        assert_eq!(parse("-nope").unwrap_err(), FlagError::Unknown("nope".to_owned()));
        assert_eq!(parse("--help").unwrap_err(), FlagError::Help);
    }
}
