//! Names with `${…}`, where what is known of somebody comes in.

use types::record::Map;

/// Fills in a template. What comes in is lower-cased, so that `Bob` gets what is for `bob`; what stands there already stays.
/// `$${` is a `${` that means itself.
///
/// # Errors
/// Where it cannot be read, or names something that is not known, with line and column.
pub(crate) fn fill(template: &str, known: &Map) -> Result<String, String> {
    let mut out = String::with_capacity(template.len());
    let mut rest = template;
    while let Some(at) = rest.find("${") {
        let (before, after) = (&rest[..at], &rest[at + 2..]);
        if let Some(before) = before.strip_suffix('$') {
            out.push_str(before);
            out.push_str("${");
            rest = after;
            continue;
        }
        out.push_str(before);
        let wrong = |skipped: usize, what: &str| {
            let read = &template[..template.len() - after.len() + skipped];
            let line = read.matches('\n').count() + 1;
            let column = read.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
            format!("error interpreting template: {line}:{column}: {what}")
        };
        let Some(end) = after.find('}') else { return Err(wrong(after.len(), "expected \"}\"")) };
        let name = after[..end].trim();
        let blanks = after.len() - after.trim_start().len();
        let is_name = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-' | b'/' | b':');
        if name.is_empty() || !name.bytes().all(is_name) {
            return Err(wrong(blanks.min(end), "expected the name of a variable"));
        }
        let value =
            known.get(name).ok_or_else(|| wrong(blanks, &format!("unknown variable accessed: {name}")))?;
        out.push_str(&value.to_lowercase());
        rest = &after[end + 1..];
    }
    out.push_str(rest);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_are_filled_in_or_say_where_they_are_wrong() {
        let known = Map::from([("value.name".into(), "BoB".into()), ("a".into(), "".into())]);
        for (template, wanted) in [
            ("Plain", Ok("Plain")),
            ("svc-${value.name}-X", Ok("svc-bob-X")),
            ("${ value.name }${a}$", Ok("bob$")),
            ("$${value.name}", Ok("${value.name}")),
            ("${value.nope}", Err("1:3: unknown variable accessed: value.nope")),
            ("a\nb${ x}", Err("2:5: unknown variable accessed: x")),
            ("${", Err("1:3: expected \"}\"")),
            ("ü${a", Err("1:5: expected \"}\"")),
            ("${}", Err("1:3: expected the name of a variable")),
            ("${a + 1}", Err("1:3: expected the name of a variable")),
        ] {
            let wanted = wanted.map(str::to_owned).map_err(|e| format!("error interpreting template: {e}"));
            assert_eq!(fill(template, &known), wanted, "{template}");
        }
    }
}
