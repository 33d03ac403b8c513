//! Parses templated policies from flags and files.

use super::Failure;
use crate::text::text_file;
use ::config::text::Format;
use serde_json::{Map, Value, json};

/// The keys that hold templated policies in a file, lowercased and without underscores.
const MEMBERS: [&str; 2] = ["templatedpolicies", "templatedpolicy"];

/// Builds a templated policy in API form. `variables` have the form `name:value`.
pub(super) fn of_flags(template: &str, variables: &[String]) -> Result<Value, Failure> {
    let mut object = Map::from_iter([("TemplateName".to_owned(), Value::from(template))]);
    if !variables.is_empty() {
        object.insert("TemplateVariables".to_owned(), variables_of(variables)?);
    }
    Ok(Value::Object(object))
}

pub(super) fn variables_of(given: &[String]) -> Result<Value, Failure> {
    let mut out = Map::new();
    for pair in given {
        let (name, value) = pair
            .split_once(':')
            .ok_or_else(|| Failure::new(format!("Malformed -var argument: {pair:?}; write name:value")))?;
        out.insert(name.to_ascii_lowercase(), Value::from(value));
    }
    Ok(Value::Object(out))
}

pub(super) fn of_file(path: &str) -> Result<Vec<Value>, Failure> {
    let refuse = |why: String| Failure::new(format!("Error reading templated policies of {path}: {why}"));
    let text = text_file(path).map_err(|e| refuse(e.to_string()))?;
    let value = ::config::free_value(&text, Format::Hcl).map_err(|e| refuse(e.to_string()))?;
    from_value(&value).map_err(refuse)
}

/// Accepts, in both HCL and JSON, a list of objects with `TemplateName` or blocks labelled with the template name.
fn from_value(file: &Value) -> Result<Vec<Value>, String> {
    let plain = |key: &str| key.replace('_', "").to_ascii_lowercase();
    let found =
        file.as_object().and_then(|all| all.iter().find(|(k, _)| MEMBERS.contains(&plain(k).as_str())));
    let Some((_, found)) = found else {
        return Err(
            "no TemplatedPolicies found; write TemplatedPolicies \"builtin/service\" { Name = \"web\" }"
                .to_owned(),
        );
    };
    let single = std::slice::from_ref(found);
    let mut out = Vec::new();
    for item in found.as_array().map_or(single, Vec::as_slice) {
        let item = item.as_object().ok_or("each templated policy must be a block or an object")?;
        let member = |name: &str| item.iter().find(|(k, _)| plain(k) == name).map(|(_, v)| v);
        if let Some(name) = member("templatename") {
            let name = name.as_str().ok_or("TemplateName must be a string")?;
            out.push(templated(name, member("templatevariables"), member("datacenters"))?);
            continue;
        }
        for (name, variables) in item {
            out.push(templated(name, Some(variables), None)?);
        }
    }
    Ok(out)
}

fn templated(name: &str, variables: Option<&Value>, datacenters: Option<&Value>) -> Result<Value, String> {
    let mut datacenters = datacenters;
    let mut own = Map::new();
    if let Some(given) = variables.filter(|v| !v.is_null()) {
        let given =
            given.as_object().ok_or_else(|| format!("the variables of {name:?} must be an object"))?;
        for (key, value) in given {
            match key.to_ascii_lowercase().as_str() {
                "datacenters" => datacenters = Some(value),
                key => {
                    own.insert(key.to_owned(), value.clone());
                }
            }
        }
    }
    let mut out = Map::from_iter([("TemplateName".to_owned(), Value::from(name))]);
    if !own.is_empty() {
        out.insert("TemplateVariables".to_owned(), Value::Object(own));
    }
    match datacenters {
        // The parser unwraps single-element lists, so wrap the value again.
        Some(Value::String(one)) => out.insert("Datacenters".to_owned(), json!([one])),
        Some(list) if !list.is_null() => out.insert("Datacenters".to_owned(), list.clone()),
        _ => None,
    };
    Ok(Value::Object(out))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<Value>, String> {
        from_value(&::config::free_value(text, Format::Hcl).unwrap())
    }

    #[test]
    fn files_hold_blocks_or_lists() {
        let web = json!({ "TemplateName": "builtin/service", "TemplateVariables": { "name": "web" } });
        let dns = json!({ "TemplateName": "builtin/dns", "Datacenters": ["dc1"] });
        for text in [
            "TemplatedPolicies \"builtin/service\" { Name = \"web\" }\nTemplatedPolicies \"builtin/dns\" { Datacenters = [\"dc1\"] }",
            "templated_policies = [{ TemplateName = \"builtin/service\", TemplateVariables = { Name = \"web\" } },\n\
             { TemplateName = \"builtin/dns\", Datacenters = [\"dc1\"] }]",
            r#"{"TemplatedPolicies": {"builtin/service": {"name": "web"}, "builtin/dns": {"datacenters": ["dc1"]}}}"#,
        ] {
            let mut found = read(text).unwrap();
            found.sort_by_key(|t| t["TemplateName"] != "builtin/service");
            assert_eq!(found, [web.clone(), dns.clone()], "{text}");
        }
        let one = "TemplatedPolicy \"builtin/service\" { Name = \"web\" }";
        assert_eq!(read(one).unwrap(), [web]);
        assert!(read("name = \"x\"").unwrap_err().starts_with("no TemplatedPolicies found"));
        assert!(read("TemplatedPolicies = 1").is_err());
    }
}
