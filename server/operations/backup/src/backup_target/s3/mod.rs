//! Access to S3 buckets, through `object_store`. All requests pass `connector`, which adds what that library lacks.

mod checksum;
mod connector;
mod endpoint;
mod error;
mod retry;
mod upload;
mod xml;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;

use super::config::S3Config;
use super::purpose::Purpose;
use checksum::UploadSigner;
use connector::S3Connector;
pub(super) use error::describe;
pub(super) use upload::BucketUpload;

const DEFAULT_REGION: &str = "us-east-1";

/// Returns `true` for an S3 directory bucket. Its listings are not sorted, and it has no Object Lock.
pub(super) fn is_directory_bucket(name: &str) -> bool {
    name.ends_with("--x-s3")
}

/// Opens a bucket, in which only `folder` need be accessible. Blocks.
pub(super) fn open(
    name: &str,
    folder: &Path,
    config: Option<&S3Config>,
    purpose: Purpose,
) -> object_store::Result<AmazonS3> {
    let signer = Arc::new(OnceLock::new());
    let connector = S3Connector {
        ca: config.and_then(|config| config.ca.clone()),
        purpose,
        signer: Arc::clone(&signer),
    };
    // These retries resume a download, however long it has run. The connector repeats a request that has failed.
    let retry = RetryConfig {
        retry_timeout: Duration::from_secs(24 * 3600),
        ..RetryConfig::default()
    };

    let builder = builder(config)
        .with_bucket_name(name)
        .with_http_connector(connector)
        .with_retry(retry);
    let region = builder.get_config_value(&AmazonS3ConfigKey::Region);
    let bucket = endpoint::with_addressing_style(builder, name, folder)?.build()?;

    if !is_directory_bucket(name) {
        let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        signer.get_or_init(|| UploadSigner::new(&bucket, region));
    }
    Ok(bucket)
}

/// Access keys from the cluster settings are never combined with the environment.
fn builder(config: Option<&S3Config>) -> AmazonS3Builder {
    let account = config.and_then(|config| config.account.as_ref());
    let mut builder = account.map_or_else(AmazonS3Builder::from_env, |account| {
        AmazonS3Builder::new()
            .with_access_key_id(&account.access_key)
            .with_secret_access_key(account.secret_key.as_str())
    });

    if let Some(endpoint) = account.and_then(|account| account.endpoint.as_ref()) {
        builder = builder.with_endpoint(endpoint);
    }
    if let Some(region) = config.and_then(|config| config.region.as_ref()) {
        builder = builder.with_region(region);
    }
    builder
}
