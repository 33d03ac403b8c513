//! Checks the limits and defaults that the manual states in its text.
//!
//! A marker follows the value: `30 s<!--crates/x/src/y.rs:TIMEOUT-->` for a constant, or `200<!--default:limits.key-->` for a setting.

use crate::limits;
use anyhow::{Context, Result, ensure};
use std::{fs, path::Path};

/// It is generated, and tested against the resolver.
const SETTINGS: &str = "docs/reference/configuration.md";

/// Fails with each statement that differs from the code.
pub(crate) fn check(root: &Path) -> Result<()> {
    let read =
        |path: &str| fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"));
    let mut problems = Vec::new();
    for part in ["concepts", "how-to", "reference", "tutorials"] {
        for entry in fs::read_dir(root.join("docs").join(part))? {
            let page = format!("docs/{part}/{}", entry?.file_name().display());
            if Path::new(&page).extension().is_some_and(|extension| extension == "md") {
                problems
                    .extend(differences(&read(&page)?, &read).into_iter().map(|one| format!("{page}:{one}")));
            }
        }
    }
    ensure!(problems.is_empty(), "the manual differs from the code:\n{}", problems.join("\n"));
    Ok(())
}

fn differences(page: &str, read: &dyn Fn(&str) -> Result<String>) -> Vec<String> {
    let mut found = Vec::new();
    for (number, line) in (1..).zip(page.lines()) {
        for (at, opening) in line.match_indices("<!--") {
            let marker = line[at + opening.len()..].split("-->").next().unwrap_or_default();
            let Some((place, name)) = marker.split_once(':').filter(|_| !marker.contains(' ')) else {
                continue;
            };
            let actual = match place {
                "results" => continue,
                "default" => {
                    read(SETTINGS).and_then(|page| default_of(&page, name).context("no numeric default"))
                }
                _ => read(place)
                    .and_then(|source| limits::constant(&source, name).context("no numeric constant")),
            };
            match (trailing_value(&line[..at]), actual) {
                (_, Err(error)) => found.push(format!("{number}: {marker}: {error}")),
                (None, _) => found.push(format!("{number}: {marker} follows no value")),
                (Some(stated), Ok(actual)) if !stated.equals(actual) => {
                    found.push(format!("{number}: {marker} is {actual:?}, not {stated:?}"));
                }
                (Some(_), Ok(_)) => {}
            }
        }
    }
    found
}

/// A value of the manual or the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    /// A count, bytes, or a time that its type does not show.
    Number(u64),
    Millis(u64),
}

impl Value {
    /// A number in the code may stand for seconds or milliseconds.
    fn equals(self, actual: Self) -> bool {
        match (self, actual) {
            (Self::Millis(millis), Self::Number(number)) => millis == number || millis == number * 1000,
            _ => self == actual,
        }
    }
}

fn default_of(settings: &str, key: &str) -> Option<Value> {
    let row = settings.lines().find(|row| row.starts_with(&format!("| `{key}` |")))?;
    trailing_value(row.split(" | ").nth(2)?)
}

/// The number at the end of `text`, with its unit.
fn trailing_value(text: &str) -> Option<Value> {
    let text = text.trim_end_matches(['`', '"']);
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic() || c == '%');
    let unit = &text[number.len()..];
    let number = number.trim_end();
    let digits = &number[number.trim_end_matches(|c: char| c.is_ascii_digit() || ",.".contains(c)).len()..];
    let digits = digits.replace(',', "");
    let (whole, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
    let (mantissa, scale) =
        (format!("{whole}{fraction}").parse::<u64>().ok()?, 10_u64.pow(fraction.len().try_into().ok()?));
    let times =
        |size: u64| Some(mantissa * size).filter(|all| all.is_multiple_of(scale)).map(|all| all / scale);
    match unit {
        "" | "%" | "B" | "bytes" => times(1).map(Value::Number),
        "KiB" => times(1 << 10).map(Value::Number),
        "MiB" => times(1 << 20).map(Value::Number),
        "GiB" => times(1 << 30).map(Value::Number),
        "ms" => times(1).map(Value::Millis),
        "s" | "second" | "seconds" => times(1000).map(Value::Millis),
        "m" | "min" | "minute" | "minutes" => times(60_000).map(Value::Millis),
        "h" | "hour" | "hours" => times(3_600_000).map(Value::Millis),
        "day" | "days" => times(86_400_000).map(Value::Millis),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_statement_that_matches_passes() {
        let read = |path: &str| match path {
            SETTINGS => {
                Ok("| `wait` | duration | `\"2m\"` | | Text |\n| `name` | string | | | Text |".to_owned())
            }
            "a.rs" => {
                Ok("const T: Duration = Duration::from_millis(1_500); const B: u64 = 2 << 20;".to_owned())
            }
            _ => anyhow::bail!("cannot read"),
        };
        for (line, is_true) in [
            ("After 1.5 s<!--a.rs:T--> or 120 seconds<!--default:wait-->, <!-- a note: no marker -->", true),
            ("`2,048 KiB`<!--a.rs:B-->", true),
            ("2 MiB<!--a.rs:B--> and 2 s<!--a.rs:T-->", false),
            ("1,500<!--a.rs:T-->", false),
            ("2 h<!--default:wait-->", false),
            ("two minutes<!--default:wait-->", false),
            ("0<!--default:name-->", false),
            ("1<!--a.rs:GONE-->", false),
            ("1<!--gone.rs:T-->", false),
        ] {
            assert_eq!(differences(line, &read).is_empty(), is_true, "{line}");
        }
    }
}
