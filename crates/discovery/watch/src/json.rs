//! Reformats JSON whitespace. Unlike a parse and re-encode, this preserves member order and number formatting.

/// Removes insignificant whitespace.
pub fn compact(json: &str) -> String {
    write(json, None)
}

/// Pretty-prints with an indent of `width` spaces. Empty objects and arrays stay on one line.
pub fn indent(json: &str, width: usize) -> String {
    write(json, Some(width))
}

fn write(json: &str, width: Option<usize>) -> String {
    let mut out = String::with_capacity(json.len());
    let (mut depth, mut quoted, mut escaped, mut opened) = (0usize, false, false, false);
    let line = |out: &mut String, depth: usize| {
        if let Some(width) = width {
            out.push('\n');
            out.extend(std::iter::repeat_n(' ', width * depth));
        }
    };
    for c in json.chars() {
        if quoted {
            out.push(c);
            (quoted, escaped) = (escaped || c != '"', !escaped && c == '\\');
            continue;
        }
        if c.is_ascii_whitespace() {
            continue;
        }
        let closes = matches!(c, '}' | ']');
        if closes {
            depth = depth.saturating_sub(1);
        }
        if opened != closes {
            // Break the line before a container's first value and before its closing bracket.
            line(&mut out, depth);
        }
        opened = matches!(c, '{' | '[');
        out.push(c);
        match c {
            '"' => quoted = true,
            '{' | '[' => depth += 1,
            ',' => line(&mut out, depth),
            ':' if width.is_some() => out.push(' '),
            _ => {}
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const RAW: &str = r#"{ "b":[ ],"a" :[1, {"x":"q\" {,"}],"o":{} , "n":1.50}"#;

    #[test]
    fn compacts_and_indents() {
        assert_eq!(compact(RAW), r#"{"b":[],"a":[1,{"x":"q\" {,"}],"o":{},"n":1.50}"#);
        let shown = "{\n  \"b\": [],\n  \"a\": [\n    1,\n    {\n      \"x\": \"q\\\" {,\"\n    }\n  ],\n  \"o\": {},\n  \"n\": 1.50\n}";
        assert_eq!(indent(RAW, 2), shown);
        assert_eq!(indent("[[],[[]]]", 1), "[\n [],\n [\n  []\n ]\n]");
        assert_eq!((indent("null", 4), compact("[]")), ("null".to_owned(), "[]".to_owned()));
    }
}
