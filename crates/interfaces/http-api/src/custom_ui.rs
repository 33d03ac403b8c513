//! Serves a custom web UI from a directory (`ui_config.dir`).

use crate::{
    reply::{Content, Reply},
    respond::compress,
};
use bytes::Bytes;
use http::StatusCode;
use std::path::{Component, Path, PathBuf};

const INDEX: &str = "index.html";

/// Maps a URL path to a file path. Returns `None` for a path that would escape `dir`.
fn file_path(dir: &Path, path: &str) -> Option<PathBuf> {
    let path = Path::new(path);
    path.components().all(|part| matches!(part, Component::Normal(_))).then(|| dir.join(path))
}

fn kind(name: &Path) -> (&'static str, bool) {
    match name.extension().and_then(|end| end.to_str()).unwrap_or_default().to_ascii_lowercase().as_str() {
        "html" | "htm" => ("text/html; charset=utf-8", true),
        "js" | "mjs" => ("text/javascript; charset=utf-8", true),
        "css" => ("text/css; charset=utf-8", true),
        "json" | "map" => ("application/json", true),
        "svg" => ("image/svg+xml", true),
        "txt" => ("text/plain; charset=utf-8", true),
        "png" => ("image/png", false),
        "jpg" | "jpeg" => ("image/jpeg", false),
        "ico" => ("image/x-icon", false),
        "woff2" => ("font/woff2", false),
        "wasm" => ("application/wasm", true),
        _ => ("application/octet-stream", false),
    }
}

async fn file(path: PathBuf) -> Option<(PathBuf, Vec<u8>)> {
    // Serve only regular files. On Windows, device names such as CON exist in every directory, and reading them never ends.
    tokio::fs::metadata(&path).await.ok().filter(std::fs::Metadata::is_file)?;
    let bytes = tokio::fs::read(&path).await.ok()?;
    Some((path, bytes))
}

/// Serves a path under the UI's base path. A path that matches no file gets the index page, for client-side routing.
pub(crate) async fn answer(dir: &Path, path: &str, gzip: bool) -> Reply {
    let found = match file_path(dir, path) {
        Some(wanted) if !path.is_empty() => file(wanted).await,
        _ => None,
    };
    let found = match found {
        Some(found) => Some(found),
        None => file(dir.join(INDEX)).await,
    };
    let Some((name, bytes)) = found else {
        let text = format!("There is no {INDEX} in ui_config.dir\n");
        return Reply::new(StatusCode::NOT_FOUND, Content::Text, text);
    };
    let (kind, shrinks) = kind(&name);
    let (bytes, packed) = match gzip && shrinks {
        true => (compress(&bytes), true),
        false => (Bytes::from(bytes), false),
    };
    let reply = Reply::new(StatusCode::OK, Content::Other(kind), bytes)
        .with("vary", "Accept-Encoding")
        .with("cache-control", "no-cache")
        .with("x-content-type-options", "nosniff");
    if packed { reply.with("content-encoding", "gzip") } else { reply }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_files_of_the_directory_are_served() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("ui");
        std::fs::create_dir_all(dir.join("assets")).unwrap();
        std::fs::write(root.path().join("secret"), "secret").unwrap();
        std::fs::write(dir.join("assets/app.JS"), "run()").unwrap();
        let missing = answer(&dir, "", false).await;
        assert_eq!(missing.status, StatusCode::NOT_FOUND);
        std::fs::write(dir.join(INDEX), "<p>own</p>").unwrap();
        let text = async |path: &str| {
            let reply = answer(&dir, path, false).await;
            let crate::reply::ReplyBody::Bytes(body) = reply.body else { panic!("no text") };
            String::from_utf8(body.to_vec()).unwrap()
        };
        assert_eq!(text("assets/app.JS").await, "run()");
        for page in ["", "dc1/services", "assets", "../secret", "assets/../../secret", "/etc/hostname"] {
            assert_eq!(text(page).await, "<p>own</p>", "{page}");
        }
    }
}
