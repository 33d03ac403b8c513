//! `config_entries.bootstrap`: entries that the leader creates. Each is validated individually at startup.

use super::{ConfigError, Reader, rule};
use crate::merge::Value;
use serde_json::Value as Json;

pub(super) fn bootstrap(r: &Reader<'_>) -> Result<Vec<Json>, ConfigError> {
    let Some(Value::List(list)) = r.get("config_entries.bootstrap") else { return Ok(Vec::new()) };
    let mut out = Vec::new();
    for (i, entry) in list.iter().enumerate() {
        let Value::Any(entry @ Json::Object(_)) = entry else { continue };
        let (_, warnings) = entries::read_bootstrap(entry).map_err(|e| {
            let error = r.located("config_entries.bootstrap", &format!("config_entries.bootstrap[{i}]: {e}"));
            rule([vec![error], entries::document::explain(entry)].concat().join("\n"))
        })?;
        for warning in warnings {
            r.warn(format!("config_entries.bootstrap[{i}]: {warning}"));
        }
        out.push(entry.clone());
    }
    Ok(out)
}
