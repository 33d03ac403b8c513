//! Keeps the values in `docs/reference/limits.md` equal to the constants in the code.
//!
//! A row of that page ends with a value and a link to its constant: `| … | 128 KiB | [NAME](../../path.rs) |`.

use crate::stated::Value;
use anyhow::{Context, Result, ensure};
use std::{fs, path::Path};

const PAGE: &str = "docs/reference/limits.md";

/// Rewrites the values in `docs/reference/limits.md` from the constants in the code.
pub(crate) fn update(root: &Path) -> Result<()> {
    let page = fs::read_to_string(root.join(PAGE))?;
    let lines = page.lines().map(|line| current(root, line)).collect::<Result<Vec<_>>>()?;
    Ok(fs::write(root.join(PAGE), lines.join("\n") + "\n")?)
}

/// Fails if a value in `docs/reference/limits.md` differs from its constant.
pub(crate) fn check(root: &Path) -> Result<()> {
    for line in fs::read_to_string(root.join(PAGE))?.lines() {
        ensure!(current(root, line)? == line, "{PAGE} is out of date; run `cargo xtask limits`:\n{line}");
    }
    Ok(())
}

fn current(root: &Path, line: &str) -> Result<String> {
    let Some((cells, link)) = line.strip_suffix(".rs) |").and_then(|row| row.rsplit_once(" | [")) else {
        return Ok(line.to_owned());
    };
    let malformed = || format!("{PAGE}: malformed row: {line}");
    let (what, old) = cells.rsplit_once(" | ").with_context(malformed)?;
    let (name, path) = link.split_once("](../../").with_context(malformed)?;
    let source =
        fs::read_to_string(root.join(format!("{path}.rs"))).with_context(|| format!("{PAGE}: {path}.rs"))?;
    let value =
        shown(&source, name, old).with_context(|| format!("{PAGE}: no numeric {name} in {path}.rs"))?;
    Ok(format!("{what} | {value} | [{link}.rs) |"))
}

/// A constant as the page shows it in place of `old`.
fn shown(source: &str, name: &str, old: &str) -> Option<String> {
    Some(match constant(source, name)? {
        Value::Millis(millis) if old.ends_with("ms") || !millis.is_multiple_of(1000) => {
            format!("{millis} ms")
        }
        Value::Millis(millis) => format_like(old, millis / 1000),
        Value::Number(number) => format_like(old, number),
    })
}

fn definition<'a>(source: &'a str, name: &str) -> Option<&'a str> {
    Some(source.split_once(&format!("const {name}: "))?.1.split_once('=')?.1.split_once(';')?.0.trim())
}

/// The value of a constant made of numbers, `*`, `<<` and other constants of its file, or of a duration of that.
pub(crate) fn constant(source: &str, name: &str) -> Option<Value> {
    let text = definition(source, name)?;
    let Some(call) = text.strip_prefix("Duration::from_") else {
        return number(source, text).map(Value::Number);
    };
    let (unit, argument) = call.strip_suffix(')')?.split_once('(')?;
    let units = [("millis", 1), ("secs", 1000), ("mins", 60_000), ("hours", 3_600_000)];
    Some(Value::Millis(units.iter().find(|(name, _)| *name == unit)?.1 * number(source, argument)?))
}

fn number(source: &str, text: &str) -> Option<u64> {
    let (product, shift) = text.split_once("<<").unwrap_or((text, "0"));
    let factor = |text: &str| {
        let literal = text.trim().trim_end_matches(".0").replace('_', "").parse().ok();
        literal.or_else(|| number(source, definition(source, text.trim())?))
    };
    Some(product.split('*').map(factor).product::<Option<u64>>()? << factor(shift)?)
}

/// Formats a value in the same kind of unit as `old`: bytes, seconds or a count.
fn format_like(old: &str, value: u64) -> String {
    let units: &[(u64, &str)] = match old.chars().last() {
        Some('B') => &[(1 << 30, " GiB"), (1 << 20, " MiB"), (1 << 10, " KiB"), (1, " B")],
        Some('s' | 'h') => &[(3600, " h"), (1, " s")],
        _ => &[],
    };
    let (size, unit) = units.iter().find(|(size, _)| value.is_multiple_of(*size)).unwrap_or(&(1, ""));
    let mut digits = (value / size).to_string();
    for at in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
        digits.insert(at, ',');
    }
    digits + unit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_are_evaluated_and_formatted() {
        let source = "const A: u64 = 1_000; pub const B: usize = 2 * A << 10; const T: Duration = Duration::from_secs(90);";
        assert_eq!(
            shown("const T: Duration = Duration::from_millis(20);", "T", "1 s").as_deref(),
            Some("20 ms")
        );
        let shown = |name, old| shown(source, name, old);
        assert_eq!(shown("B", "1 B").as_deref(), Some("2,000 KiB"));
        assert_eq!(shown("B", "7").as_deref(), Some("2,048,000"));
        assert_eq!(shown("T", "1 h").as_deref(), Some("90 s"));
        assert_eq!(shown("C", "7"), None);
    }
}
