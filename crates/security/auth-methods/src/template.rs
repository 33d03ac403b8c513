//! Interpolates identity attributes into `${…}` templates.

use types::record::Map;

/// Interpolates a template. Substituted values are lower-cased, so `Bob` binds to `bob`; literal text keeps its case. `$${` is an
/// escaped `${`.
///
/// # Errors
/// A syntax error or an unknown variable, with its line and column.
pub(crate) fn fill(template: &str, variables: &Map) -> Result<String, String> {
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
        let error_at = |skipped: usize, reason: &str| {
            let read = &template[..template.len() - after.len() + skipped];
            let line = read.matches('\n').count() + 1;
            let column = read.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
            format!("error interpreting template: {line}:{column}: {reason}")
        };
        let Some(end) = after.find('}') else { return Err(error_at(after.len(), "expected \"}\"")) };
        let name = after[..end].trim();
        let blanks = after.len() - after.trim_start().len();
        let is_name = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-' | b'/' | b':');
        if name.is_empty() || !name.bytes().all(is_name) {
            return Err(error_at(blanks.min(end), "expected the name of a variable"));
        }
        let value = variables
            .get(name)
            .ok_or_else(|| error_at(blanks, &format!("unknown variable accessed: {name}")))?;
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
    fn templates_interpolate_or_report_the_error_position() {
        let variables = Map::from([("value.name".into(), "BoB".into()), ("a".into(), "".into())]);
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
            assert_eq!(fill(template, &variables), wanted, "{template}");
        }
    }
}
