//! Suggestions for misspelt keys, values and commands.

/// A longer text is not a misspelt word, and comparing it would take long.
const WORD_BYTES_MAX: usize = 64;

/// The known word that is nearest to `written`, if any is near enough. Swapping two adjacent letters is one mistake.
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

/// Lower case without separators, so that `LogLevel` and `log-level` are near to `log_level`.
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
