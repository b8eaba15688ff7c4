//! Serves the console and the manual, with precompressed variants and cache headers. Client-side routes return the
//! app's page.
//!
//! `build.rs` embeds the files in a release build, and a development build reads them in `from_disk`.

#[cfg(not(embedded_files))]
mod from_disk;
#[cfg(not(embedded_files))]
mod manual;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

use kvorum_net::accepts_encoding;

#[cfg(not(embedded_files))]
use from_disk::{MANUAL, console_files};

#[cfg(embedded_files)]
include!(concat!(env!("OUT_DIR"), "/assets.rs"));

#[cfg(embedded_files)]
const fn console_files() -> &'static [Asset] {
    ASSETS
}

/// Cache header for files with a hash in their name, whose content never changes.
const IMMUTABLE: &str = "public, max-age=31536000, immutable";
/// Cache header for the page itself, which browsers must revalidate.
const REVALIDATE: &str = "no-cache";
const PAGE: &str = "index.html";

/// File of the console or the manual.
struct Asset {
    name: &'static str,
    etag: &'static str,
    plain: &'static [u8],
    brotli: Option<&'static [u8]>,
    gzip: Option<&'static [u8]>,
}

/// Serves everything except for the API: files by name, and the page for any other path without a dot.
pub(crate) async fn serve(uri: Uri, headers: HeaderMap) -> Response {
    if let Some(page) = manual_page(uri.path()) {
        return serve_manual(page, headers);
    }

    let name = uri.path().trim_start_matches('/');
    let files = console_files();
    let named = files
        .iter()
        .find(|asset| asset.name == name && name != PAGE);
    let page = || files.iter().find(|asset| asset.name == PAGE);
    let is_route = !name.rsplit('/').next().unwrap_or_default().contains('.') || name == PAGE;

    match named {
        Some(asset) => asset.respond(&headers, IMMUTABLE),
        None if is_route => match page() {
            Some(page) => page.respond(&headers, REVALIDATE),
            None => StatusCode::NOT_FOUND.into_response(),
        },
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Returns the part of a path after `/manual/`; `None` outside of the manual.
fn manual_page(path: &str) -> Option<&str> {
    let page = path.strip_prefix("/manual")?;
    if page.is_empty() {
        Some(page)
    } else {
        page.strip_prefix('/')
    }
}

/// Serves a page or a file of the manual. Unknown names get status 404 and the list of pages.
fn serve_manual(name: &str, mut headers: HeaderMap) -> Response {
    let find = |name: &str| MANUAL.iter().find(|asset| asset.name == name);
    let found = match name {
        "" => find(PAGE),
        _ if name.contains('.') => find(name),
        _ => find(&format!("{name}.html")),
    };
    if let Some(asset) = found {
        return asset.respond(&headers, REVALIDATE);
    }

    headers.remove(header::IF_NONE_MATCH);
    let mut response = match find("404.html") {
        Some(asset) => asset.respond(&headers, REVALIDATE),
        None => Response::default(),
    };
    *response.status_mut() = StatusCode::NOT_FOUND;
    response
}

impl Asset {
    fn respond(&self, request: &HeaderMap, caching: &'static str) -> Response {
        let (bytes, encoding) = self.best_encoding(request);
        let client_tags = request
            .get(header::IF_NONE_MATCH)
            .and_then(|tags| tags.to_str().ok());
        let unchanged = client_tags.is_some_and(|tags| {
            tags.split(',')
                .any(|tag| tag.trim().trim_start_matches("W/") == self.etag || tag.trim() == "*")
        });
        let mut response = if unchanged {
            StatusCode::NOT_MODIFIED.into_response()
        } else {
            Response::new(Body::from(bytes))
        };
        let mut set = |name: HeaderName, value: &'static str| {
            response
                .headers_mut()
                .insert(name, HeaderValue::from_static(value));
        };

        // All encodings of the content share one tag.
        set(header::ETAG, self.etag);
        set(header::CACHE_CONTROL, caching);
        set(header::VARY, "accept-encoding");
        if !unchanged {
            set(header::CONTENT_TYPE, content_type(self.name));
            if let Some(encoding) = encoding {
                set(header::CONTENT_ENCODING, encoding);
            }
        }

        response
    }

    /// Returns the smallest copy that the client accepts.
    fn best_encoding(&self, request: &HeaderMap) -> (&'static [u8], Option<&'static str>) {
        match (self.brotli, self.gzip) {
            (Some(bytes), _) if accepts_encoding(request, "br") => (bytes, Some("br")),
            (_, Some(bytes)) if accepts_encoding(request, "gzip") => (bytes, Some("gzip")),
            _ => (self.plain, None),
        }
    }
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next().unwrap_or_default() {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "tsv" => "text/tab-separated-values; charset=utf-8",
        "wasm" => "application/wasm",
        "svg" => "image/svg+xml",
        "woff2" => "font/woff2",
        "png" => "image/png",
        _ => "application/octet-stream",
    }
}
