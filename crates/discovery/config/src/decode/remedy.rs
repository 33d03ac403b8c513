//! Hints for fixing a value of the wrong type.

use crate::{hint, schema::Kind, text::Data};

pub(super) fn type_name(data: &Data) -> &'static str {
    match data {
        Data::Float(_) => "number",
        Data::List(_) => "list",
        other => other.type_name(),
    }
}

pub(super) fn for_scalar(kind: Kind, got: &Data) -> &'static str {
    match (kind, got) {
        (Kind::Duration, _) => hint::DURATION,
        (_, Data::List(_) | Data::Object(_)) => "write a single value",
        (Kind::Bool, _) => "write true or false, without quotes",
        (Kind::Text, _) => "put the value in quotes",
        (Kind::Whole, _) => "write a whole number, without quotes",
        _ => "write a number, without quotes",
    }
}

pub(super) fn for_block(path: &str, got: &Data) -> String {
    let is_repeated =
        matches!(got, Data::List(items) if items.iter().any(|item| matches!(item.data, Data::Object(_))));
    match path.rsplit('.').next() {
        Some(key @ ("service" | "check")) if is_repeated => format!("for more than one, use the key {key}s"),
        _ if is_repeated => "merge these blocks into one".to_owned(),
        _ => "write keys and values in braces".to_owned(),
    }
}
