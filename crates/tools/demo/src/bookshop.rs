//! The application: `frontpage` calls `details` and `reviews`, and two versions of `reviews` call `ratings`. It knows nothing of the
//! mesh but the ports of its sidecar.

use crate::{
    Error,
    client::{Failure, Http, ensure},
    layout::{APPLICATION_PORT, INSTANCES, Instance, TO_DETAILS, TO_RATINGS, TO_REVIEWS, Upstream},
    ports, server,
};
use http::StatusCode;
use http_endpoint::{Request, Response, TEXT, response};
use runtime::Tasks;
use serde_json::{Value, json};
use std::{collections::BTreeMap, convert::Infallible, time::Duration};
use tokio::time::timeout;

const NO_DETAILS: &str = "Details are unavailable.";
const NO_REVIEWS: &str = "Reviews are unavailable.";
pub(crate) const NO_RATINGS: &str = "Ratings are unavailable.";

/// Shorter than the timeout of a visit, so that a page arrives without the part that hangs.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn book() -> Value {
    json!({"title": "The Time Machine", "author": "H. G. Wells", "year": 1895})
}

pub(crate) fn served_by(version: &str) -> String {
    format!("Served by reviews {version}.")
}

/// Fetches the front page. Fails unless it has the details and the reviews; ratings fail now and then by design.
pub(crate) async fn visit(gateway: &Http) -> Result<String, Failure> {
    let page = gateway.text("/").await?;
    for gap in [NO_DETAILS, NO_REVIEWS] {
        ensure(!page.contains(gap), || format!("the page says \"{gap}\""))?;
    }
    Ok(page)
}

struct Application {
    instance: &'static Instance,
    /// The sidecar's listeners, by port.
    upstreams: BTreeMap<u16, Http>,
}

pub(crate) async fn serve(id: &str, tasks: &Tasks) -> Result<Infallible, Error> {
    let instance = INSTANCES.iter().find(|instance| instance.id == id);
    let instance = instance.ok_or_else(|| Error::Refused(format!("The bookshop has no instance {id:?}.")))?;
    let mut upstreams = BTreeMap::new();
    for upstream in instance.upstreams {
        upstreams.insert(upstream.port, Http::new(instance.host.at(upstream.port), None, tasks)?);
    }
    let application = Application { instance, upstreams };
    let listener = ports::listen(instance.host.at(APPLICATION_PORT)).await?;
    let serve =
        |stream| http_endpoint::serve_connection_async(stream, |request| application.respond(request));
    match server::accept(&listener, serve).await {}
}

impl Application {
    async fn respond(&self, request: Request) -> Response {
        let content = match self.instance.service {
            _ if request.uri().path() == "/health" => return response(StatusCode::OK, TEXT, "healthy\n"),
            "details" => book(),
            "ratings" => json!({"stars": 4}),
            "reviews" => self.reviews().await,
            _ => {
                let (book, reviews) = tokio::join!(self.fetch(TO_DETAILS), self.fetch(TO_REVIEWS));
                return response(StatusCode::OK, "text/html; charset=utf-8", page(book, reviews));
            }
        };
        response(StatusCode::OK, "application/json", format!("{content}\n"))
    }

    async fn reviews(&self) -> Value {
        let reviews = ["Short, and ahead of its time.", "The ending stays with you."];
        let mut content = json!({"version": self.instance.version, "reviews": reviews});
        if self.upstreams.contains_key(&TO_RATINGS.port) {
            content["rating"] = self.fetch(TO_RATINGS).await.into();
        }
        content
    }

    /// The response of another service, or `None` if the call fails.
    async fn fetch(&self, upstream: Upstream) -> Option<Value> {
        timeout(CALL_TIMEOUT, self.upstreams.get(&upstream.port)?.json(upstream.path)).await.ok()?.ok()
    }
}

/// The front page, with a notice in place of each part whose service has failed.
fn page(book: Option<Value>, reviews: Option<Value>) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().replace('&', "&amp;").replace('<', "&lt;");
    let mut parts = vec![match book {
        Some(book) => format!("{}, by {}", text(&book["title"]), text(&book["author"])),
        None => NO_DETAILS.to_owned(),
    }];
    match reviews {
        Some(found) => {
            parts.extend(found["reviews"].as_array().into_iter().flatten().map(text));
            parts.extend(found.get("rating").map(|rating| match rating["stars"].as_u64() {
                Some(stars) => format!("{stars} of 5 stars"),
                None => NO_RATINGS.to_owned(),
            }));
            parts.push(served_by(&text(&found["version"])));
        }
        None => parts.push(NO_REVIEWS.to_owned()),
    }
    let body: String = parts.iter().map(|part| format!("<p>{part}</p>\n")).collect();
    format!("<!doctype html>\n<title>Bookshop</title>\n<h1>Bookshop</h1>\n{body}")
}
