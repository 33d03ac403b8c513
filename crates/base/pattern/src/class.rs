//! Escapes and character classes. Each function consumes what it parses from the front of `rest`.

use crate::{Budget, Error, invalid};
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};
use std::sync::LazyLock;

/// The POSIX classes, such as `[:alpha:]`. Each pair of characters in the second string is an inclusive range.
const POSIX: [(&str, &str); 14] = [
    ("alnum", "09AZaz"),
    ("alpha", "AZaz"),
    ("ascii", "\0\x7f"),
    ("blank", "\t\t  "),
    ("cntrl", "\0\x1f\x7f\x7f"),
    ("digit", "09"),
    ("graph", "!~"),
    ("lower", "az"),
    ("print", " ~"),
    ("punct", "!/:@[`{~"),
    ("space", "\t\r  "),
    ("upper", "AZ"),
    ("word", "09AZ__az"),
    ("xdigit", "09AFaf"),
];
/// The Unicode categories, by the exact names that RE2 accepts. `regex-syntax` also takes aliases, which Envoy would reject.
const CATEGORIES: &str =
    "Cc Cf Co L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm So Z Zl Zp Zs";
/// The scripts of Unicode 15.0.
const SCRIPTS: &str = include_str!("scripts.txt");

/// The compiled size of a class. A non-ASCII range counts extra, because decoding it takes several automaton states.
pub(crate) fn size(class: &ClassUnicode) -> u64 {
    class.ranges().len().max(1) as u64 + if class.is_ascii() { 0 } else { 10 }
}

/// The code points from `first` to `last`, without the surrogates, which no text contains.
pub(crate) fn range(first: u32, last: u32) -> ClassUnicode {
    let first = char::from_u32(first).unwrap_or('\u{e000}');
    let last = char::from_u32(last).unwrap_or('\u{d7ff}');
    ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last)))
}

fn ascii(pairs: &str) -> ClassUnicode {
    ClassUnicode::new(pairs.as_bytes().chunks(2).map(|p| ClassUnicodeRange::new(p[0].into(), p[1].into())))
}

/// Looks a class up in the Unicode tables of `regex-syntax`.
fn lookup(class: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(class).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        HirKind::Literal(only) => {
            str::from_utf8(&only.0).ok()?.chars().next().map(|c| range(c.into(), c.into()))
        }
        _ => None,
    }
}

/// Whether `c` is a letter, ASCII digit or `_`. `char::is_alphabetic` would also accept `Ⓐ` and letters newer than RE2's Unicode tables.
pub(crate) fn allowed_in_group_name(c: char) -> bool {
    static LETTERS: LazyLock<Option<ClassUnicode>> = LazyLock::new(|| lookup(r"[\pL&&\p{age=15.0}]"));
    if c.is_ascii() {
        return c.is_ascii_alphanumeric() || c == '_';
    }
    let ranges = LETTERS.as_ref().map_or(&[][..], ClassUnicode::ranges);
    ranges.get(ranges.partition_point(|r| r.end() < c)).is_some_and(|r| r.start() <= c)
}

fn unicode(name: &str) -> Option<ClassUnicode> {
    let among = |names: &str| names.split_ascii_whitespace().any(|known| known == name);
    match name {
        "Any" => Some(range(0, char::MAX.into())),
        "C" => lookup(r"[\p{gc=Cc}\p{gc=Cf}\p{gc=Co}]"),
        "Cs" => Some(ClassUnicode::empty()),
        _ if among(CATEGORIES) => lookup(&format!(r"\p{{gc={name}}}")),
        _ if among(SCRIPTS) => lookup(&format!(r"\p{{sc={name}}}")),
        _ => None,
    }
}

pub(crate) fn fold_case(class: &mut ClassUnicode, budget: &mut Budget) -> Result<(), Error> {
    static CASED: LazyLock<ClassUnicode> =
        LazyLock::new(|| lookup(r"\p{Changes_When_Casemapped}").unwrap_or_else(ClassUnicode::empty));
    if class.is_ascii() {
        class.case_fold_simple();
        return Ok(());
    }
    // Fold only the code points that have another case (under 3,000). Folding a wide range directly would visit a million.
    let mut cased = class.clone();
    cased.intersect(&CASED);
    budget.spend(cased.iter().map(|r| r.len() as u64).sum::<u64>() / 4)?;
    cased.case_fold_simple();
    class.union(&cased);
    Ok(())
}

fn finish(
    mut class: ClassUnicode,
    fold: bool,
    negate: bool,
    budget: &mut Budget,
) -> Result<ClassUnicode, Error> {
    if fold {
        fold_case(&mut class, budget)?;
    }
    if negate {
        class.negate();
    }
    Ok(class)
}

/// Parses `\d`, `\s`, `\w`, `\p…` or a negated form, if the input starts with such a class.
pub(crate) fn named(rest: &mut &str, fold: bool, budget: &mut Budget) -> Result<Option<ClassUnicode>, Error> {
    let start = *rest;
    let [b'\\', letter @ (b'd' | b'D' | b's' | b'S' | b'w' | b'W' | b'p' | b'P'), ..] = start.as_bytes()
    else {
        return Ok(None);
    };
    *rest = &start[2..];
    let mut negate = letter.is_ascii_uppercase();
    let class = match letter.to_ascii_lowercase() {
        b'd' => ascii("09"),
        b's' => ascii("\t\n\x0c\r  "),
        b'w' => ascii("09AZ__az"),
        _ => {
            let unknown = || invalid("invalid Unicode class", start);
            let name = rest.strip_prefix('{').map_or(rest.split_at_checked(1), |r| r.split_once('}'));
            let (name, after) = name.ok_or_else(unknown)?;
            *rest = after;
            negate ^= name.starts_with('^');
            unicode(name.strip_prefix('^').unwrap_or(name)).ok_or_else(unknown)?
        }
    };
    finish(class, fold, negate, budget).map(Some)
}

/// Parses one literal or escaped code point. `rest` can be empty here only inside an unterminated class.
pub(crate) fn code_point(rest: &mut &str) -> Result<u32, Error> {
    let start = *rest;
    let mut chars = start.chars();
    let first = chars.next().ok_or_else(|| Error::Syntax("missing ]".into()))?;
    let found = if first == '\\' { escape(chars.as_str()) } else { Some((first.into(), chars.as_str())) };
    let (code, after) = found.ok_or_else(|| invalid("invalid escape sequence", start))?;
    *rest = after;
    Ok(code)
}

fn escape(text: &str) -> Option<(u32, &str)> {
    let (first, after) = (*text.as_bytes().first()?, text.get(1..)?);
    let code = match first {
        b'0'..=b'7' => {
            let digits = text.bytes().take(3).take_while(|b| matches!(b, b'0'..=b'7')).count();
            let backreference = first != b'0' && digits == 1;
            let code = u32::from_str_radix(&text[..digits], 8).ok()?;
            return (!backreference).then_some((code, &text[digits..]));
        }
        b'x' => {
            let (digits, after) =
                after.strip_prefix('{').map_or(after.split_at_checked(2), |r| r.split_once('}'))?;
            let code = u32::from_str_radix(digits, 16).ok()?;
            return (!digits.starts_with('+') && code <= char::MAX.into()).then_some((code, after));
        }
        b'a' => 0x07,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        _ if first.is_ascii_alphanumeric() => return None,
        _ => first,
    };
    Some((code.into(), after))
}

fn posix(rest: &mut &str, fold: bool, budget: &mut Budget) -> Result<Option<ClassUnicode>, Error> {
    let Some(inner) = rest.strip_prefix("[:") else { return Ok(None) };
    let Some((name, after)) = inner.split_once(":]") else {
        // Charge the budget for the failed search for `:]`, which scanned all remaining input. Repeated scans would take quadratic time.
        budget.spend(inner.len() as u64 / 64)?;
        return Ok(None);
    };
    let known = POSIX.iter().find(|(known, _)| *known == name.strip_prefix('^').unwrap_or(name));
    let (_, pairs) = known.ok_or_else(|| invalid("invalid character class", rest))?;
    *rest = after;
    finish(ascii(pairs), fold, name.starts_with('^'), budget).map(Some)
}

/// Parses a bracketed class whose `[` has been consumed.
pub(crate) fn bracketed(rest: &mut &str, fold: bool, budget: &mut Budget) -> Result<ClassUnicode, Error> {
    let negate = eat(rest, "^");
    let mut ranges = Vec::new();
    // Parse one item before looking for `]`, which is a literal at the start of a class.
    loop {
        let item = if let Some(class) = posix(rest, fold, budget)? {
            class
        } else if let Some(class) = named(rest, fold, budget)? {
            class
        } else {
            let start = *rest;
            let first = code_point(rest)?;
            let last = if !rest.starts_with("-]") && eat(rest, "-") { code_point(rest)? } else { first };
            if last < first {
                return Err(invalid("invalid character class range", &start[..start.len() - rest.len()]));
            }
            finish(range(first, last), fold, false, budget)?
        };
        budget.spend(item.ranges().len() as u64)?;
        ranges.extend_from_slice(item.ranges());
        if eat(rest, "]") {
            return finish(ClassUnicode::new(ranges), false, negate, budget);
        }
    }
}

/// Consumes `prefix` if it comes next.
pub(crate) fn eat(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix).map(|after| *rest = after).is_some()
}
