//! Small texts that several commands share.

use crate::io::Io;
use api_client::text::as_text;
pub(crate) use api_client::text::{os_error, os_words, text_file};

/// `text` in double quotes, with what would break them escaped.
pub(crate) fn quote(text: &str) -> String {
    format!("{text:?}")
}

/// Escapes control characters, so that what others have written stays on its line and cannot command the terminal.
pub(crate) fn printable(text: &str) -> String {
    escaped(text, |_| false)
}

/// As [`printable`], but leaves the control characters that `keeps` accepts.
pub(crate) fn escaped(text: &str, keeps: fn(char) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        // These reorder the text around them.
        let is_directional = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        match (character.is_control() || is_directional) && !keeps(character) {
            true => out.extend(character.escape_default()),
            false => out.push(character),
        }
    }
    out
}

/// JSON, indented by tabs.
pub(crate) fn json_with_tabs(value: &impl serde::Serialize) -> Result<String, String> {
    let mut out = Vec::new();
    let format = serde_json::ser::PrettyFormatter::with_indent(b"\t");
    value
        .serialize(&mut serde_json::Serializer::with_formatter(&mut out, format))
        .map_err(|e| e.to_string())?;
    String::from_utf8(out).map_err(|e| e.to_string())
}

/// Reads an argument that may be `@file` or `-` for stdin, byte for byte.
pub(crate) fn argument_or_file(arg: &str, io: &mut Io<'_>) -> Result<Vec<u8>, String> {
    if arg == "-" {
        return io.0.read_stdin().map_err(|e| format!("Failed to read stdin: {}", os_words(&e)));
    }
    match arg.strip_prefix('@') {
        Some(path) => std::fs::read(path)
            .map_err(|e| format!("Failed to read file: {}", os_error(&format!("open {path}"), &e))),
        None => Ok(arg.as_bytes().to_vec()),
    }
}

/// The text of an argument that may be `@file` or `-` for stdin, however it was saved.
pub(crate) fn text_argument(arg: &str, io: &mut Io<'_>) -> Result<String, String> {
    let bytes = argument_or_file(arg, io)?;
    let shown = match arg.strip_prefix('@') {
        Some(path) => path,
        None if arg == "-" => "stdin",
        None => "the argument",
    };
    as_text(shown, &bytes).map_err(|e| e.to_string())
}

/// The valid values, after the one that is nearest to `written`.
pub(crate) fn choices(written: &str, valid: &[&str]) -> String {
    let nearest =
        syntax::nearest(written, valid.iter().copied()).map(|word| format!("Did you mean {word:?}? "));
    format!("{}Valid values: {}.", nearest.unwrap_or_default(), valid.join(", "))
}

/// A hint for an argument that could not be parsed as content, if it looks like the name of a file.
pub(crate) fn missing_at_sign(arg: &str) -> Option<String> {
    let path = std::path::Path::new(arg);
    let is_name =
        path.is_file() || path.extension().is_some_and(|suffix| suffix == "hcl" || suffix == "json");
    (is_name && !arg.starts_with('@') && !arg.contains(['{', '=']))
        .then(|| format!("To read a file, put @ before its name: @{arg}"))
}
