//! Stands in for Prometheus, which the web UI's graph needs: scrapes the bookshop's proxies, and answers the UI's queries.

mod evaluate;
mod query;
mod store;
#[cfg(test)]
mod tests;

use crate::{
    client::{Clients, Http},
    layout::{self, ADMIN_PORT, Kind},
};
use evaluate::evaluate;
use futures_util::future::join_all;
use http::StatusCode;
use http_endpoint::{Response, response};
use parking_lot::Mutex;
use runtime::{SystemClock, Tasks, WallClock as _};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use store::Store;
use tokio::net::TcpListener;

const SCRAPE_INTERVAL: Duration = Duration::from_secs(2);
/// Selects the counters and histograms that the UI reads.
const SCRAPE: &str =
    "/stats/prometheus?filter=stream_(rq(_completed|_[0-9x]{3}|_time)|cx_[rt]x_bytes_total)$";
const POINTS_MAX: usize = 250;

pub(crate) fn start(listener: TcpListener, clients: &Clients, tasks: &Tasks) {
    let proxies =
        layout::processes().into_iter().filter(|p| matches!(p.kind, Kind::Sidecar(_) | Kind::ApiGateway));
    let targets = proxies.map(|proxy| (proxy.name, clients.at(proxy.host.at(ADMIN_PORT)).clone())).collect();
    let store = Arc::new(Mutex::new(Store::default()));
    tasks.spawn_cancellable("scrape", scrape(targets, store.clone()));
    tasks.spawn_cancellable("metrics", async move {
        http_endpoint::serve_until(&listener, |request| respond(&store.lock(), request.uri()), || false)
            .await;
    });
}

async fn scrape(targets: Vec<(String, Http)>, store: Arc<Mutex<Store>>) {
    // Times are Unix times, as in queries, but follow the monotonic clock.
    let (epoch, started) = (Duration::from_millis(SystemClock.unix_ms()), tokio::time::Instant::now());
    loop {
        let time = (epoch + started.elapsed()).as_secs_f64();
        let texts = join_all(targets.iter().map(|(_, admin)| admin.text(SCRAPE))).await;
        // A proxy that is down has no samples.
        let scraped = targets
            .iter()
            .zip(&texts)
            .filter_map(|((name, _), text)| Some((name.as_str(), text.as_deref().ok()?)));
        store.lock().record(time, scraped);
        tokio::time::sleep(SCRAPE_INTERVAL).await;
    }
}

/// Answers `/api/v1/query` and `/api/v1/query_range` of Prometheus's HTTP API.
fn respond(store: &Store, uri: &http::Uri) -> Response {
    let (status, body) = match answer(store, uri) {
        Ok(data) => (StatusCode::OK, json!({"status": "success", "data": data})),
        Err(error) => {
            (StatusCode::BAD_REQUEST, json!({"status": "error", "errorType": "bad_data", "error": error}))
        }
    };
    response(status, "application/json", body.to_string())
}

fn answer(store: &Store, uri: &http::Uri) -> Result<Value, String> {
    let parameters: BTreeMap<_, _> =
        url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).collect();
    let parameter =
        |name: &str| parameters.get(name).ok_or_else(|| format!("the parameter {name} is missing"));
    let number = |name: &str| parameter(name)?.parse::<f64>().map_err(|error| format!("{name}: {error}"));
    let expression = query::parse(parameter("query")?)?;
    let point = |time: f64, value: f64| json!([time, value.to_string()]);
    match uri.path() {
        "/api/v1/query" => {
            let time = store.latest();
            let samples = evaluate(&expression, store, time).into_iter();
            let result =
                samples.map(|(labels, value)| json!({"metric": *labels, "value": point(time, value)}));
            Ok(json!({"resultType": "vector", "result": Value::from_iter(result)}))
        }
        "/api/v1/query_range" => {
            let (end, step) = (number("end")?, number("step")?);
            let times = std::iter::successors(Some(number("start")?), |time| Some(time + step));
            let times: Vec<_> = times.take_while(|time| *time <= end).take(POINTS_MAX + 1).collect();
            if times.len() > POINTS_MAX {
                return Err(format!("the range has more than {POINTS_MAX} steps"));
            }
            let mut series = BTreeMap::<_, Vec<_>>::new();
            for time in times {
                for (labels, value) in evaluate(&expression, store, time) {
                    series.entry(labels).or_default().push(point(time, value));
                }
            }
            let result =
                series.into_iter().map(|(labels, values)| json!({"metric": *labels, "values": values}));
            Ok(json!({"resultType": "matrix", "result": Value::from_iter(result)}))
        }
        other => Err(format!("the demo does not serve {other}")),
    }
}
