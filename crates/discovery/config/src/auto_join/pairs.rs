//! The syntax of a query: `key=value` or `key="value"`, separated by white space. Quoted values have Go's escapes.

const PAIRS_MAX: usize = 32;

/// A query's key-value pairs in order, with lowercased keys.
pub(super) struct Pairs(Vec<(String, String)>);

/// Whether a word looks like the name of a key or provider, and not like a piece of a generated secret.
pub(super) fn is_name(word: &str) -> bool {
    (1..=24).contains(&word.len())
        && word.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-'))
        && word.bytes().filter(u8::is_ascii_digit).count() <= 1
}

/// Whether a key's value must be redacted. This includes the keys of providers that only Consul supports.
pub(super) fn is_sensitive(key: &str) -> bool {
    !matches!(key, "tag_key" | "label_key")
        && ["secret", "token", "pass", "key", "credentials"].iter().any(|word| key.contains(word))
}

impl Pairs {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (mut pairs, mut rest) = (Self(Vec::new()), text.trim());
        while !rest.is_empty() {
            let at = pairs.0.len();
            if at == PAIRS_MAX {
                return Err(format!("more than {PAIRS_MAX} keys"));
            }
            let (key, after) = word(rest);
            let Some(after) = after.trim_start().strip_prefix('=').filter(|_| !key.is_empty()) else {
                return Err(format!(
                    "item {} is not key=value; put a value with spaces in double quotes",
                    at + 1
                ));
            };
            let key = key.to_ascii_lowercase();
            let (value, after) =
                value(after.trim_start()).map_err(|e| format!("{} {e}", pairs.describe(at, &key)))?;
            if pairs.0.iter().any(|(earlier, _)| *earlier == key) {
                return Err(format!("{} is set twice", pairs.describe(at, &key)));
            }
            pairs.0.push((key, value));
            rest = after.trim_start();
        }
        Ok(pairs)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// The value of a key, unless it is missing or empty.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(name, value)| *name == key && !value.is_empty()).map(|(_, value)| value)
    }

    /// Returns the values of `keys`. Warns about any other key except `provider`.
    pub(super) fn read<const N: usize>(
        &self,
        keys: [&str; N],
        warnings: &mut Vec<String>,
    ) -> [Option<String>; N] {
        let unknown =
            self.iter().enumerate().filter(|(_, (key, _))| *key != "provider" && !keys.contains(key));
        warnings.extend(unknown.map(|(at, (key, _))| {
            format!("{} is unknown and ignored; the keys are {}", self.describe(at, key), keys.join(", "))
        }));
        keys.map(|key| self.get(key).map(str::to_owned))
    }

    /// Describes a key for an error message. Its name is withheld if it could be part of an unquoted secret.
    fn describe(&self, at: usize, key: &str) -> String {
        let follows_secret = self.0[..at].iter().any(|(previous, _)| is_sensitive(previous));
        if is_name(key) && !follows_secret {
            format!("the key {key}")
        } else {
            format!("the key of item {}", at + 1)
        }
    }
}

/// Splits at the first white space or `=`.
fn word(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| c.is_whitespace() || c == '=').unwrap_or(text.len()))
}

fn value(text: &str) -> Result<(String, &str), &'static str> {
    if let Some(quoted) = text.strip_prefix('"') {
        return unquote(quoted);
    }
    match word(text) {
        (_, rest) if rest.trim_start().starts_with('=') => {
            Err("has no value, or one with \"=\", which needs double quotes")
        }
        ("", _) => Err("has no value"),
        (value, rest) => Ok((value.to_owned(), rest)),
    }
}

/// Unescapes a quoted value up to its closing quote. Returns the value and the remaining input.
fn unquote(mut rest: &str) -> Result<(String, &str), &'static str> {
    const BAD_ESCAPE: &str = "has an invalid escape in its value";
    let mut bytes = Vec::new();
    loop {
        let (plain, special) = rest.split_at(rest.find(['"', '\\']).ok_or("has no closing quote")?);
        bytes.extend_from_slice(plain.as_bytes());
        if let Some(after) = special.strip_prefix('"') {
            return Ok((String::from_utf8(bytes).or(Err(BAD_ESCAPE))?, after));
        }
        rest = unescape(&special[1..], &mut bytes).ok_or(BAD_ESCAPE)?;
    }
}

/// Decodes the escape sequence at the start of `text` (after the backslash) into `bytes`, and returns the rest.
fn unescape<'a>(text: &'a str, bytes: &mut Vec<u8>) -> Option<&'a str> {
    let kind = *text.as_bytes().first()?;
    let (digits, radix) = match kind {
        b'0'..=b'7' => (0..3, 8),
        b'x' => (1..3, 16),
        b'u' => (1..5, 16),
        b'U' => (1..9, 16),
        _ => {
            bytes.push(b"\x07\x08\x0c\n\r\t\x0b\\\""[b"abfnrtv\\\"".iter().position(|b| *b == kind)?]);
            return text.get(1..);
        }
    };
    let code =
        text.get(digits.clone())?.chars().try_fold(0, |code, c| Some(code * radix + c.to_digit(radix)?))?;
    match kind {
        b'u' | b'U' => bytes.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes()),
        _ => bytes.push(u8::try_from(code).ok()?),
    }
    text.get(digits.end..)
}
