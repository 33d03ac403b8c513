use super::*;

fn ask(store: &Store, path: &str, query: &str, more: &str) -> Result<Value, String> {
    let query: String = url::form_urlencoded::byte_serialize(query.as_bytes()).collect();
    answer(store, &format!("/api/v1/{path}?query={query}{more}").parse().unwrap())
        .map(|data| data["result"].clone())
}

fn values(store: &Store, query: &str) -> Vec<String> {
    let result = ask(store, "query", query, "").unwrap();
    result.as_array().unwrap().iter().map(|sample| sample["value"][1].as_str().unwrap().to_owned()).collect()
}

/// Two proxies, scraped at 100 s and 110 s.
fn two_scrapes() -> Store {
    let text = |n: u32| {
        format!(
            "# TYPE rq counter\nrq{{to=\"a\",class=\"2\"}} {}\nrq{{to=\"a\",class=\"5\"}} {}\nrq{{to=\"b c\",class=\"2\"}} 7\n\
             ms{{to=\"a\",le=\"10\"}} {}\nms{{to=\"a\",le=\"100\"}} {}\nms{{to=\"a\",le=\"+Inf\"}} {}\nms{{to=\"b\",le=\"+Inf\"}} 0\n",
            30 * n,
            10 * n,
            20 * n,
            60 * n,
            80 * n
        )
    };
    let mut store = Store::default();
    store.record(100.0, [("one", text(5).as_str()), ("two", &text(0))]);
    assert!(values(&store, r#"rate(rq{to="a"}[1m])"#).is_empty(), "one scrape gives no rate");
    store.record(110.0, [("one", text(6).as_str()), ("two", &text(1))]);
    store
}

#[test]
fn queries_of_the_web_ui_are_evaluated() {
    let store = two_scrapes();
    let sum = |selector: &str| format!("sum(rate(rq{{{selector}}}[5m])) by (to)");
    let quantile = |q| format!(r#"histogram_quantile({q}, sum(rate(ms{{to!=""}}[1m])) by (le,to))"#);
    for (query, expected) in [
        (sum(r#"to!="""#), &["8", "0"][..]),
        (sum(r#"to=~"b.*",other="""#), &["0"]),
        (sum(r#"to=~"b""#), &[]),
        (format!("{} / {}", sum(r#"class="5""#), sum(r#"to!="""#)), &["0.25"]),
        (format!("{0} + {0} / {0}", sum(r#"to="a""#)), &["9"]),
        (r#"sum(rate(rq{class="5"}[1m]) or rate(rq{to="a"}[1m])) by (to)"#.to_owned(), &["8"]),
        (quantile(0.5), &["55", "NaN"]),
        (quantile(0.99), &["100", "NaN"]),
    ] {
        assert_eq!(values(&store, &query), expected, "{query}");
    }
    let range = ask(&store, "query_range", &sum(r#"to="a""#), "&start=90&end=120&step=10");
    assert_eq!(range.unwrap(), json!([{"metric": {"to": "a"}, "values": [[110.0, "8"], [120.0, "8"]]}]));
}

#[test]
fn a_rate_covers_its_window_and_survives_a_restart() {
    let mut store = Store::default();
    for (time, count) in [(0, 0), (4000, 500), (4010, 600), (4020, 20), (4030, 20)] {
        store.record(time.into(), [("one", format!("rq{{to=\"a\"}} {count}").as_str())]);
    }
    for (window, rate) in [("10s", "0"), ("20s", "1"), ("30s", "4"), ("2h", "4")] {
        assert_eq!(values(&store, &format!("rate(rq{{to=\"a\"}}[{window}])")), [rate], "{window}");
    }
}

#[test]
fn other_queries_are_refused() {
    let store = two_scrapes();
    let valid = r#"histogram_quantile(0.9, sum(rate(ms{to=~"é|a"}[1m])) by (le))"#;
    let truncated = valid.char_indices().map(|(end, _)| valid[..end].to_owned());
    let others = [
        "up".to_owned(),
        format!("{valid})"),
        "sum(".repeat(1000),
        format!("{valid} + ").repeat(200) + valid,
    ];
    for query in truncated.chain(others) {
        assert!(ask(&store, "query", &query, "").is_err(), "{query}");
    }
    for range in ["&start=0&end=1&step=0", "&start=0&end=1&step=-1", "&start=0&end=inf&step=1", "&start=0"] {
        assert!(ask(&store, "query_range", valid, range).is_err(), "{range}");
    }
}
