//! Cache of checked response header blocks.
//!
//! A server's header blocks hardly ever differ between responses. So each distinct block is decoded once, and later
//! ones are compared by their bytes.

use anyhow::{Result, ensure};

use super::hpack::{self, Header};

/// A server that sends a date header produces a new block every second, so old blocks are evicted.
const CACHED_MAX: usize = 4;

/// Result of a call from its trailers.
pub(crate) type Outcome = Result<(), String>;

#[derive(Default)]
pub(super) struct HeaderCache {
    headers: BlockCache,
    trailers: BlockCache,
}

#[derive(Default)]
struct BlockCache {
    blocks: Vec<Vec<u8>>,
    oldest: usize,
}

impl BlockCache {
    fn contains(&self, block: &[u8]) -> bool {
        self.blocks.iter().any(|cached| cached == block)
    }

    fn insert(&mut self, block: &[u8]) {
        if self.blocks.len() < CACHED_MAX {
            self.blocks.push(block.to_vec());
        } else {
            self.blocks[self.oldest] = block.to_vec();
            self.oldest = (self.oldest + 1) % CACHED_MAX;
        }
    }
}

impl HeaderCache {
    /// Checks the headers that open a response.
    pub(super) fn check_headers(&mut self, block: &[u8]) -> Result<()> {
        if self.headers.contains(block) {
            return Ok(());
        }
        let headers = hpack::decode(block)?;
        ensure!(is_grpc(&headers), "response is not gRPC: {headers:?}");
        self.headers.insert(block);
        Ok(())
    }

    /// Reads the headers that end a response.
    pub(super) fn check_trailers(&mut self, block: &[u8]) -> Result<Outcome> {
        if self.trailers.contains(block) {
            return Ok(Ok(()));
        }

        let headers = hpack::decode(block)?;
        let text = |name| value(&headers, name).unwrap_or_default();
        match value(&headers, "grpc-status") {
            Some("0") => {
                self.trailers.insert(block);
                Ok(Ok(()))
            }
            Some(code) => Ok(Err(format!("grpc-status {code}: {}", text("grpc-message")))),
            None => Ok(Err(format!(
                "response ended without a grpc-status: {headers:?}"
            ))),
        }
    }
}

fn is_grpc(headers: &[Header]) -> bool {
    value(headers, ":status") == Some("200")
        && value(headers, "content-type").is_some_and(|kind| kind.starts_with("application/grpc"))
}

fn value<'a>(headers: &'a [Header], name: &str) -> Option<&'a str> {
    headers
        .iter()
        .find(|header| header.0 == name)
        .map(|header| header.1.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_status_zero_succeeds() {
        let mut replies = HeaderCache::default();
        let good = hpack::encode(&[("grpc-status", "0"), ("grpc-message", "")]);
        let bad = hpack::encode(&[("grpc-status", "8"), ("grpc-message", "too many requests")]);
        for _ in 0..2 {
            assert_eq!(replies.check_trailers(&good).expect("valid block"), Ok(()));
            let error = replies
                .check_trailers(&bad)
                .expect("valid block")
                .expect_err("status 8");
            assert_eq!(error, "grpc-status 8: too many requests");
        }

        assert!(
            replies.check_trailers(&[]).expect("valid block").is_err(),
            "no status is no success"
        );
    }

    #[test]
    fn rejects_non_grpc_response() {
        let mut replies = HeaderCache::default();
        let good = hpack::encode(&[(":status", "200"), ("content-type", "application/grpc")]);
        assert!(replies.check_headers(&good).is_ok());
        assert!(
            replies
                .check_headers(&hpack::encode(&[(":status", "404")]))
                .is_err()
        );
        let html = hpack::encode(&[(":status", "200"), ("content-type", "text/html")]);
        assert!(replies.check_headers(&html).is_err());
    }

    #[test]
    fn cache_is_bounded() {
        let mut replies = HeaderCache::default();
        for second in 0..100 {
            let date = second.to_string();
            let block = hpack::encode(&[("grpc-status", "0"), ("date", &date)]);
            assert_eq!(replies.check_trailers(&block).expect("valid block"), Ok(()));
        }
        assert_eq!(replies.trailers.blocks.len(), CACHED_MAX);
    }
}
