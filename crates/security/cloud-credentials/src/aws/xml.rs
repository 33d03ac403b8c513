//! The XML responses of STS and IAM.

use super::error::AwsError;
use roxmltree::{Document, Node};

/// Parses a response.
///
/// # Errors
/// [`AwsError::Xml`].
pub fn parse(text: &str) -> Result<Document<'_>, AwsError> {
    // `roxmltree` rejects DTDs, so entity expansion attacks are not possible.
    Document::parse(text).map_err(AwsError::Xml)
}

/// Returns the first descendant at the given path of element names.
pub fn find<'a, 'i>(from: Node<'a, 'i>, path: &[&str]) -> Option<Node<'a, 'i>> {
    path.iter().try_fold(from, |node, name| node.children().find(|child| child.tag_name().name() == *name))
}

/// The text of the first child of this name; empty if there is none.
pub fn text<'a>(node: Node<'a, '_>, name: &str) -> &'a str {
    find(node, &[name]).and_then(|found| found.text()).unwrap_or_default()
}
