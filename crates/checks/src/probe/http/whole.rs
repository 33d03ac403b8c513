//! A request whose whole answer counts.

use super::{Caller, Hop, TIMEOUT, one, verb};
use http::header;
use http_body_util::BodyExt as _;
use tokio::time::timeout;
use types::definition::CheckDefinition;

/// The whole answer to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Whole {
    /// Status code.
    pub status: u16,
    /// `Content-Type`, empty without one.
    pub content_type: String,
    /// `Location`, empty without one.
    pub location: String,
    /// What came.
    pub body: String,
}

impl Caller {
    /// Sends the HTTP request of a definition and takes the answer as it is; where a redirect leads, nobody is asked.
    ///
    /// # Errors
    /// There was no whole answer within the definition's timeout (10 s if it has none), it is longer than `limit` bytes, or it is no
    /// text in UTF-8. The text has no password of the URL.
    pub async fn whole(&self, c: &CheckDefinition, limit: usize) -> Result<Whole, String> {
        let hop = Hop::first(c)?;
        let failed = |e: String| format!("{} \"{}\": {e}", verb(hop.method.as_str()), hop.shown);
        let asked = async {
            let (head, mut body) = one(c, &self.0, &hop).await?.into_parts();
            let mut kept = Vec::new();
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|e| format!("the answer ends too early: {e}"))?;
                kept.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
                if kept.len() > limit {
                    return Err(format!("the answer is longer than {limit} bytes"));
                }
            }
            let body = String::from_utf8(kept).map_err(|_e| "the answer is no text in UTF-8")?;
            let text =
                |name| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
            let (content_type, location) =
                (text(header::CONTENT_TYPE).to_owned(), text(header::LOCATION).to_owned());
            Ok(Whole { status: head.status.as_u16(), content_type, location, body })
        };
        let wait = if c.timeout.is_zero() { TIMEOUT } else { c.timeout };
        let answer = timeout(wait, asked).await;
        answer.unwrap_or_else(|_elapsed| Err("context deadline exceeded".to_owned())).map_err(failed)
    }
}
