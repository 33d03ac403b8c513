//! Builds JSON schemas from the type expressions in the YAML sources, and from the field types of config entries.

use super::{
    entry_fields,
    source::{Member, Sources, Typed},
};
use serde_json::{Map, Value, json};
use types::entry::{EntryKind, Field, Shape};

pub(super) const PREFIX: &str = "#/components/schemas/";

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("{PREFIX}{name}") })
}

fn nullable(mut schema: Value) -> Value {
    if let Some(Value::Array(alternatives)) = schema.get_mut("oneOf") {
        alternatives.push(json!({ "type": "null" }));
        return schema;
    }
    match schema.get_mut("type") {
        Some(Value::Array(kinds)) if kinds.contains(&json!("null")) => {}
        Some(Value::Array(kinds)) => kinds.push(json!("null")),
        Some(kind) => *kind = json!([kind, "null"]),
        None => return json!({ "anyOf": [schema, { "type": "null" }] }),
    }
    schema
}

fn list(item: &Value) -> Value {
    json!({ "type": "array", "items": item })
}

fn map(value: &Value) -> Value {
    json!({ "type": "object", "additionalProperties": value })
}

/// The schema of a type such as `Node[]?`.
pub(super) fn of(kind: &str) -> Value {
    if kind.contains(" or ") {
        // Write a union of lists as a list of a union, because OpenAPI Generator emits Java that does not compile for the former.
        if let Some(items) = kind.split(" or ").map(|one| one.strip_suffix("[]")).collect::<Option<Vec<_>>>()
        {
            return list(&of(&items.join(" or ")));
        }
        // Use `oneOf`: OpenAPI Generator's TypeScript merges `anyOf` alternatives into one object, which loses scalars.
        return json!({ "oneOf": kind.split(" or ").map(of).collect::<Value>() });
    } else if let Some(inner) = kind.strip_suffix('?') {
        return nullable(of(inner));
    } else if let Some(inner) = kind.strip_suffix("[]") {
        return list(&of(inner));
    } else if let Some(inner) = kind.strip_suffix("{}") {
        return map(&of(inner));
    } else if let Some(words) = kind.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        return json!({ "type": "string", "enum": words.split(',').collect::<Value>() });
    }
    match kind {
        "string" | "boolean" | "number" => json!({ "type": kind }),
        "integer" => json!({ "type": "integer", "format": "int64" }),
        // Declare `int64`, because OpenAPI Generator maps any other format to 32 bits. `x-go-type` keeps the field unsigned in Go clients.
        "uint64" => json!({ "type": "integer", "format": "int64", "minimum": 0, "x-go-type": "uint64" }),
        "any" => json!({}),
        "flag" => json!({ "type": "boolean", "enum": [true] }),
        "duration" => json!({ "type": "string", "examples": ["10s"] }),
        "time" => json!({ "type": "string", "format": "date-time" }),
        "base64" => json!({ "type": "string", "contentEncoding": "base64" }),
        "object" => map(&json!(true)),
        name => reference(name),
    }
}

pub(super) fn described(typed: &Typed) -> Value {
    let mut schema = of(&typed.kind);
    schema["description"] = json!(typed.about);
    schema
}

fn object(about: &str, fields: &[Member<'_>]) -> Value {
    let properties: Map<_, _> =
        fields.iter().map(|field| (field.name.to_owned(), described(field.typed))).collect();
    let required: Vec<_> = fields.iter().filter(|field| field.required).map(|field| field.name).collect();
    let mut schema = json!({ "type": "object", "description": about, "properties": properties });
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    schema
}

fn add(all: &mut Map<String, Value>, name: &str, schema: &Value) {
    let earlier = all.insert(name.to_owned(), schema.clone());
    assert!(earlier.is_none_or(|earlier| earlier == *schema), "two schemas are named {name}");
}

fn properties(all: &mut Map<String, Value>, record: &str, fields: &[Field]) -> Map<String, Value> {
    let property = |field: &Field| {
        let (mut schema, text) = (of_shape(all, &field.shape), entry_fields::description(record, field));
        schema["description"] = match schema["description"].as_str() {
            Some(of_type) => json!(format!("{text} {of_type}")),
            None => json!(text),
        };
        (field.name.to_owned(), schema)
    };
    fields.iter().map(property).collect()
}

fn of_shape(all: &mut Map<String, Value>, shape: &Shape) -> Value {
    match shape {
        Shape::Text => of("string"),
        Shape::Bool => of("boolean"),
        Shape::Int => of("integer"),
        Shape::Uint => json!({ "type": "integer", "format": "int64", "minimum": 0, "maximum": u32::MAX }),
        Shape::Number => of("number"),
        Shape::Nanos => {
            json!({ "oneOf": [of("integer"), of("string")], "description": "A duration. Responses have nanoseconds." })
        }
        Shape::Span => of("duration"),
        Shape::Free => of("object?"),
        Shape::Optional(inner) => nullable(of_shape(all, inner)),
        Shape::List(inner) => nullable(list(&of_shape(all, inner))),
        Shape::Map(inner) => nullable(map(&of_shape(all, inner))),
        Shape::Record(name, fields) => {
            let (name, schema) = (
                format!("Entry{name}"),
                json!({ "type": "object", "properties": properties(all, name, fields) }),
            );
            add(all, &name, &schema);
            reference(&name)
        }
    }
}

/// Adds a schema for each kind of config entry, and `ConfigEntry` for any of them.
fn add_entries(all: &mut Map<String, Value>) {
    let mut mapping = Map::new();
    for kind in EntryKind::ALL {
        let word = kind.as_str();
        let mut schema = all["ConfigEntryBase"].clone();
        schema["description"] =
            json!(format!("A `{word}` config entry. See reference/config-entries/{word}.md in the manual."));
        schema["properties"]["Kind"]["enum"] = json!([word]);
        let Shape::Record(record, fields) = kind.shape() else { panic!("{word} is not a record") };
        for (name, field) in properties(all, record, &fields) {
            schema["properties"][name] = field;
        }
        let name = format!("{kind:?}Entry");
        add(all, &name, &schema);
        mapping.insert(word.to_owned(), json!(format!("{PREFIX}{name}")));
    }
    let kinds: Value = mapping.values().map(|target| json!({ "$ref": target })).collect();
    add(
        all,
        "ConfigEntry",
        &json!({ "oneOf": kinds, "discriminator": { "propertyName": "Kind", "mapping": mapping } }),
    );
}

fn collect(value: &Value, all: &Map<String, Value>, used: &mut Map<String, Value>) {
    if let Some(name) =
        value.get("$ref").and_then(Value::as_str).and_then(|target| target.strip_prefix(PREFIX))
    {
        let schema = all.get(name).unwrap_or_else(|| panic!("no object {name}"));
        if used.insert(name.to_owned(), schema.clone()).is_none() {
            collect(schema, all, used);
        }
    }
    let members = value.as_object().into_iter().flat_map(Map::values);
    members.chain(value.as_array().into_iter().flatten()).for_each(|inner| collect(inner, all, used));
}

/// The schemas that `paths` refers to, directly or not.
pub(super) fn used_by(sources: &Sources, paths: &Value) -> Map<String, Value> {
    let (mut all, mut used) = (Map::new(), Map::new());
    for (name, source) in sources.objects() {
        add(&mut all, name, &object(&source.about, &sources.fields(source)));
    }
    add_entries(&mut all);
    collect(paths, &all, &mut used);
    used
}
