//! Suggestions for misspelt keys, values and commands.

/// Longer input gets no suggestion: it is not a misspelt word, and computing its edit distance would be slow.
const WORD_BYTES_MAX: usize = 64;

/// The known word with the smallest edit distance to `written`, if any is close enough. A transposition counts as one edit.
pub fn nearest<'a>(written: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if written.len() > WORD_BYTES_MAX {
        return None;
    }
    let written = plain(written);
    let ranked = known.into_iter().map(|word| {
        let letters = plain(word);
        (strsim::osa_distance(&written, &letters), letters.len(), word)
    });
    ranked.filter(|(distance, length, _)| *distance <= (length / 3).clamp(1, 4)).min().map(|(.., word)| word)
}

/// Lower-cases a word and strips separators, so that `LogLevel` and `log-level` match `log_level`.
fn plain(word: &str) -> String {
    word.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn only_a_near_word_is_suggested() {
        for (written, expected) in
            [("htpp", Some("http")), ("tpc", Some("tcp")), ("LogLevel", Some("log_level")), ("udp", None)]
        {
            assert_eq!(nearest(written, ["tcp", "http2", "http", "log_level"]), expected);
        }
    }
}
