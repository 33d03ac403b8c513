//! Counts the items of a list or map without parsing them, so that an oversized collection is rejected early.
//!
//! For valid YAML a count is never too high. It may be too low, so the parser enforces the item limit as well.

/// How many times the text's length may be scanned in total. Nested collections are scanned once per nesting level.
const PASSES_MAX: usize = 4;

/// The YAML style in which a list or map is written.
#[derive(Clone, Copy)]
pub(super) enum Style {
    BlockList,
    BlockMap,
    Flow,
}

pub(super) struct Lookahead<'a> {
    text: &'a str,
    is_json: bool,
    /// How many more bytes all lookahead scans together may read.
    allowance: usize,
}

impl<'a> Lookahead<'a> {
    /// `is_json` means that the text is known to be valid JSON.
    pub fn new(text: &'a str, is_json: bool) -> Self {
        Self { text, is_json, allowance: PASSES_MAX * text.len() }
    }

    /// Whether the collection that the parser reported at byte `start` is known to have more than `limit` items.
    pub fn exceeds(&mut self, start: usize, style: Style, limit: usize) -> bool {
        let Some((before, rest)) = self.text.split_at_checked(start) else { return false };
        // An item takes at least two bytes, so a short remainder cannot exceed `limit` items.
        if self.allowance == 0 || rest.len() / 2 < limit {
            return false;
        }
        let prefix = before.rsplit('\n').next().unwrap_or_default();
        let (items, scanned) = match style {
            Style::Flow if self.is_json => json_items(rest, limit),
            Style::Flow => return false,
            // For a list that is not indented under its key, the parser reports a position after the first dash.
            Style::BlockList if !is_list_item(rest) => block_items(rest, indentation(prefix), style, limit),
            Style::BlockList | Style::BlockMap => block_items(rest, prefix.len(), style, limit),
        };
        self.allowance = self.allowance.saturating_sub(prefix.len() + scanned);
        items > limit
    }
}

fn indentation(line: &str) -> usize {
    line.bytes().take_while(|byte| *byte == b' ').count()
}

fn is_list_item(text: &str) -> bool {
    matches!(text.as_bytes(), [b'-'] | [b'-', b' ' | b'\t' | b'\r' | b'\n', ..])
}

/// Counts the items of a block collection that starts on the first line of `text`. Also returns the bytes scanned.
fn block_items(text: &str, column: usize, style: Style, limit: usize) -> (usize, usize) {
    let mut lines = text.split_inclusive('\n');
    let (mut items, mut scanned) = (1, lines.next().map_or(0, str::len));
    for line in lines {
        scanned += line.len();
        let indent = indentation(line);
        let content = &line[indent..];
        match (style, content.as_bytes()) {
            (_, [] | [b'#' | b'\r' | b'\n', ..]) => {}
            _ if indent > column => {}
            _ if indent < column => break,
            (Style::BlockList, _) if is_list_item(content) => items += 1,
            (Style::BlockMap, [b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'"' | b'\'', ..]) => {
                items += 1;
            }
            (Style::BlockMap, _) if is_list_item(content) => {}
            _ => break,
        }
        if items > limit {
            break;
        }
    }
    (items, scanned)
}

/// Counts the items of the non-empty JSON array or object at the start of `text`. Also returns the bytes scanned.
fn json_items(text: &str, limit: usize) -> (usize, usize) {
    let (bytes, mut scanned) = (text.as_bytes(), 0);
    let (mut items, mut depth, mut in_string) = (1, 0_isize, false);
    while scanned < bytes.len() && items <= limit {
        match (in_string, bytes[scanned]) {
            (_, b'"') => in_string = !in_string,
            (true, b'\\') => scanned += 1,
            (false, b'[' | b'{') => depth += 1,
            (false, b']' | b'}') if depth == 1 => break,
            (false, b']' | b'}') => depth -= 1,
            (false, b',') if depth == 1 => items += 1,
            _ => {}
        }
        scanned += 1;
    }
    (items, scanned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_saphyr::granit_parser::{Event, Parser};

    /// Asserts the item count of each list and map in `text`, in document order.
    fn assert_counts(text: &str, is_json: bool, wanted: &[usize]) {
        let padded = text.to_owned() + &"\n".repeat(20);
        let count = |(event, span): (Event<'_>, serde_saphyr::granit_parser::Span)| {
            let (start, style) = (span.start.byte_offset()?, super::super::style(&event)?);
            (1..).find(|limit| !Lookahead::new(&padded, is_json).exceeds(start, style, *limit))
        };
        let counts: Vec<_> = Parser::new_from_str(&padded).map(Result::unwrap).filter_map(count).collect();
        assert_eq!(counts, wanted, "{text}");
    }

    #[test]
    fn only_the_items_of_the_collection_itself_are_counted() {
        assert_counts("a:\n- é\n\n# c\n- |\n  - x\n  - y\n-\n  z\nb:\n- 1\n- 2\n", false, &[2, 3, 2]);
        assert_counts("- - 1\n  - 2\n  - 3\n- a: 1\n  'b': 2\n---\n- 1\n", false, &[2, 3, 2, 1]);
        assert_counts("a: &x\r\n  - 1\r\n\r\n  - 2\r\nb: >\r\n  c: 1\r\n---\r\nd: 1\r\n", false, &[2, 2, 1]);
        assert_counts("a:\n-\n  b: 1\n- 2\n-c: 1\n", false, &[1, 2, 1]);
        assert_counts("['a,b,c']", false, &[1]);
        assert_counts(r#"{"a": ["\",]", "\\", [1, 2]], "b,": {"c": 1}}"#, true, &[2, 3, 2, 1]);
    }

    #[test]
    fn scanning_is_linear_in_the_text() {
        let text = "- 1\n".repeat(10);
        let mut lookahead = Lookahead::new(&text, false);
        let answers = (0..100).filter(|_| lookahead.exceeds(0, Style::BlockList, 9));
        assert_eq!(answers.count(), PASSES_MAX);
    }
}
