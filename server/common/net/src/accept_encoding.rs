//! The encodings in which an HTTP client accepts a response.

use hyper::HeaderMap;
use hyper::header::ACCEPT_ENCODING;

/// Returns `true` if a request lists `encoding`, and does not exclude it with `q=0`.
#[must_use]
pub fn accepts_encoding(request: &HeaderMap, encoding: &str) -> bool {
    let is_match = |item: &str| {
        let mut parts = item.split(';').map(str::trim);
        let is_named = (parts.next()).is_some_and(|name| name.eq_ignore_ascii_case(encoding));
        let quality = parts.find_map(|part| part.strip_prefix("q="));
        is_named && !matches!(quality.map(str::parse::<f32>), Some(Ok(0.0)))
    };

    let lists = request.get_all(ACCEPT_ENCODING).iter();
    let lists = lists.filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(is_match)
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    #[test]
    fn finds_an_encoding_unless_it_is_excluded() {
        for (list, is_accepted) in [
            ("gzip", true),
            ("zstd, deflate;q=0.5, GZIP;q=0.1", true),
            ("br, gzip;q=0", false),
            ("gzip;q=0.0", false),
            ("gzipped", false),
            ("", false),
        ] {
            let request = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(list))]);
            assert_eq!(accepts_encoding(&request, "gzip"), is_accepted, "{list}");
        }
    }
}
