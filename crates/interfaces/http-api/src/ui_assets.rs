//! Serves the embedded web UI.
//!
//! All assets except the index page are under a content-versioned path, so that browsers can cache them indefinitely. URLs in the UI
//! are relative, so it works behind a reverse proxy with a different base path.

use crate::{
    HttpConfig,
    reply::{Content, Reply},
    respond::compress,
};
use bytes::Bytes;
use http::{HeaderMap, StatusCode, header};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{LazyLock, OnceLock},
};

const ASSETS: &str = "assets/";
const PAGE: &str = include_str!("../../../../ui/index.html");

macro_rules! files {
    ($($name:literal),+ $(,)?) => { &[$(($name, include_bytes!(concat!("../../../../ui/", $name)))),+] };
}

/// The embedded files of the web UI, as (name, content) pairs.
const FILES: &[(&str, &[u8])] = files![
    "address.js",
    "api.js",
    "dom.js",
    "editor-hcl.js",
    "editor-syntax.js",
    "editor-view.js",
    "editor.js",
    "entries.js",
    "entry-hcl.js",
    "entry-status.js",
    "graph-layout.js",
    "graph-model.js",
    "graph-view.js",
    "icon.svg",
    "list.js",
    "main.js",
    "metrics.js",
    "pages/access.js",
    "pages/config-editor.js",
    "pages/config-plan.js",
    "pages/config.js",
    "pages/datacenters.js",
    "pages/doctor.js",
    "pages/events.js",
    "pages/gateway.js",
    "pages/intentions.js",
    "pages/key-history.js",
    "pages/keys.js",
    "pages/mesh.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/owners.js",
    "pages/peers.js",
    "pages/service.js",
    "pages/services.js",
    "pages/top-callers.js",
    "provider.js",
    "replica.js",
    "style.css",
    "vendor/codemirror.js",
];

struct Files {
    /// A content hash over all files.
    version: String,
    /// Each file is compressed on first use, because some files, such as the editor, are rarely loaded.
    compressed: BTreeMap<&'static str, OnceLock<Bytes>>,
}

static READY: LazyLock<Files> = LazyLock::new(|| {
    let hasher = ahash::RandomState::with_seeds(1, 2, 3, 4);
    Files {
        version: format!("{:016x}", hasher.hash_one((PAGE, FILES))),
        compressed: FILES.iter().map(|(name, _)| (*name, OnceLock::new())).collect(),
    }
});

/// The Content Security Policy: the UI may only load its own assets and connect to the agent.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      font-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

fn kind(name: &str) -> Content {
    Content::Other(match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    })
}

/// The bundle of the operator's custom metrics provider scripts. Consul's UI uses the same file name.
const PROVIDERS: &str = "compiled-metrics-providers.js";

/// Serves `path`, which is relative to the UI's base path.
pub(crate) async fn answer(config: &HttpConfig, path: &str, headers: &HeaderMap, gzip: bool) -> Reply {
    let reply = match path.strip_prefix(ASSETS) {
        Some(PROVIDERS) => providers(&config.ui_provider_files, gzip).await,
        Some(asset) => file(asset, gzip),
        None if path == "robots.txt" => {
            Reply::new(StatusCode::OK, Content::Text, "User-agent: *\nDisallow: /\n")
        }
        None => page(config, path, headers, gzip),
    };
    reply
        .with("content-security-policy", POLICY)
        .with("x-content-type-options", "nosniff")
        .with("referrer-policy", "no-referrer")
        .with("cross-origin-opener-policy", "same-origin")
}

fn body(content: Content, plain: Bytes, compressed: Option<Bytes>) -> Reply {
    let reply = |bytes| Reply::new(StatusCode::OK, content, bytes).with("vary", "Accept-Encoding");
    match compressed {
        Some(bytes) => reply(bytes).with("content-encoding", "gzip"),
        None => reply(plain),
    }
}

fn file(asset: &str, gzip: bool) -> Reply {
    let (version, name) = asset.split_once('/').unwrap_or((asset, ""));
    let Some((name, bytes)) = FILES.iter().find(|(known, _)| *known == name) else {
        return Reply::new(StatusCode::NOT_FOUND, Content::Text, "There is no such file\n");
    };
    let compressed =
        READY.compressed.get(name).filter(|_| gzip).map(|cell| cell.get_or_init(|| compress(bytes)).clone());
    // A page opened before an upgrade still requests the old version's path. Serve it the new files, but do not let it cache them.
    let keep = if version == READY.version { "public, max-age=31536000, immutable" } else { "no-cache" };
    body(kind(name), Bytes::from_static(bytes), compressed).with("cache-control", keep)
}

/// Reads and concatenates the metrics provider scripts on each request.
async fn providers(files: &[PathBuf], gzip: bool) -> Reply {
    let mut text = String::new();
    for path in files {
        let read = tokio::fs::read(path).await;
        match read.and_then(|bytes| Ok(types::text::decode(&bytes)?.into_owned())) {
            // A script may lack its final semicolon or newline.
            Ok(script) => text.extend([script.as_str(), "\n;\n"]),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to read a file of ui_config.metrics_provider_files");
                let text = "the agent cannot read a file of ui_config.metrics_provider_files; see its log\n";
                return Reply::new(StatusCode::INTERNAL_SERVER_ERROR, Content::Text, text);
            }
        }
    }
    let text = Bytes::from(text);
    let compressed = gzip.then(|| compress(&text));
    body(kind(PROVIDERS), text, compressed).with("cache-control", "no-cache")
}

fn page(config: &HttpConfig, path: &str, headers: &HeaderMap, gzip: bool) -> Reply {
    let up = "../".repeat(path.matches('/').count());
    let assets = format!("{up}{ASSETS}{}/", READY.version);
    // Escape `<`, the only character that could close the enclosing script element.
    let settings = config.ui_settings.replace('<', "\\u003c");
    let text = PAGE.replace("{{assets}}", &assets).replace("{{settings}}", &settings);
    let tag = format!("\"{:016x}\"", ahash::RandomState::with_seeds(1, 2, 3, 4).hash_one(&text));
    let known = headers.get(header::IF_NONE_MATCH).and_then(|t| t.to_str().ok());
    let reply = match known.is_some_and(|known| known.contains(&tag)) {
        true => Reply::new(StatusCode::NOT_MODIFIED, Content::None, ""),
        false => {
            let text = Bytes::from(text);
            let compressed = gzip.then(|| compress(&text));
            body(Content::Other("text/html; charset=utf-8"), text, compressed)
        }
    };
    reply.with("cache-control", "no-cache").with("etag", &tag)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, path::Path};

    #[test]
    fn every_file_is_brought_along() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../ui");
        let in_dir = |sub: &str| -> Vec<String> {
            let files = fs::read_dir(dir.join(sub)).unwrap().map(|e| e.unwrap());
            let names = files
                .filter(|e| e.file_type().unwrap().is_file())
                .map(|e| e.file_name().into_string().unwrap());
            names
                .filter(|n| [".js", ".css", ".svg"].iter().any(|end| n.ends_with(end)))
                .map(|n| format!("{sub}{n}"))
                .collect()
        };
        let mut found = [in_dir(""), in_dir("pages/"), in_dir("vendor/")].concat();
        found.sort();
        assert_eq!(found, FILES.iter().map(|(name, _)| (*name).to_owned()).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn the_page_finds_its_files_from_anywhere() {
        let config = HttpConfig { ui_settings: r#"{"a":"</script>"}"#.into(), ..HttpConfig::default() };
        let text = async |path: &str| {
            let reply = answer(&config, path, &HeaderMap::new(), false).await;
            let crate::reply::ReplyBody::Bytes(bytes) = reply.body else { panic!("a stream") };
            String::from_utf8(bytes.to_vec()).unwrap()
        };
        assert!(text("").await.contains("src=\"assets/"));
        assert!(text("dc1/kv/a/b/edit").await.contains("src=\"../../../../assets/"));
        assert_eq!(text("").await.matches("</script>").count(), 2);
        let version = &READY.version;
        assert_eq!(
            answer(&config, &format!("assets/{version}/none.js"), &HeaderMap::new(), false).await.status,
            404
        );
        assert!(text(&format!("assets/{version}/main.js")).await.starts_with("// @ts-check"));
    }
    #[tokio::test]
    async fn provider_scripts_are_concatenated() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = HttpConfig::default();
        for (name, bytes) in [("a.js", &b"\xef\xbb\xbfa()\r\n// end"[..]), ("b.js", b"b()")] {
            fs::write(dir.path().join(name), bytes).unwrap();
            config.ui_provider_files.push(dir.path().join(name));
        }
        let ask = async |config: &HttpConfig| {
            let reply =
                answer(config, "assets/compiled-metrics-providers.js", &HeaderMap::new(), false).await;
            let crate::reply::ReplyBody::Bytes(bytes) = reply.body else { panic!("a stream") };
            (reply.status, String::from_utf8(bytes.to_vec()).unwrap())
        };
        assert_eq!(ask(&config).await, (StatusCode::OK, "a()\n// end\n;\nb()\n;\n".to_owned()));
        config.ui_provider_files.push(dir.path().join("none.js"));
        let (status, text) = ask(&config).await;
        assert!(status == 500 && !text.contains("none.js"), "{text}");
    }
}
