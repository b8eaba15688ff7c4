//! Decides whether an S3 endpoint already names the bucket, or expects it after its path.

use futures_util::StreamExt as _;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{Error, ObjectStore as _, ObjectStoreExt as _};
use url::Url;

/// Name that no file has.
const PROBE: &str = "kvorum-probe";

/// Returns the builder for the addressing style of its endpoint. Blocks.
///
/// Providers display endpoints that include the bucket, at the start of the host name or at the end of the path. Either may
/// be a coincidence, as for the bucket `backups` on the server `backups.example.com`. Appending the bucket to the path is
/// therefore tried first.
pub(super) fn with_addressing_style(
    builder: AmazonS3Builder,
    bucket: &str,
    folder: &Path,
) -> Result<AmazonS3Builder, Error> {
    let endpoint = builder
        .get_config_value(&AmazonS3ConfigKey::S3Endpoint)
        .or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
    let has_bucket = |endpoint: &String| {
        starts_with_bucket(endpoint, bucket) || ends_with_bucket(endpoint, bucket)
    };
    let Some(endpoint) = endpoint.filter(has_bucket) else {
        return Ok(builder);
    };

    // The caller may be in a runtime, which cannot run another one.
    let probe = folder.clone().join(PROBE);
    let probing = || is_bucket_in_path(builder.clone(), &probe);
    let result = std::thread::scope(|scope| scope.spawn(probing).join());
    if result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))? {
        return Ok(builder);
    }

    // In this style, the endpoint is the URL of the bucket, wherever it has the name.
    Ok(builder
        .with_config(
            AmazonS3ConfigKey::S3Endpoint,
            endpoint.trim_end_matches('/'),
        )
        .with_virtual_hosted_style_request(true))
}

fn starts_with_bucket(endpoint: &str, bucket: &str) -> bool {
    let url = Url::parse(endpoint).ok();
    let rest = url
        .as_ref()
        .and_then(|url| url.domain()?.strip_prefix(bucket));
    rest.is_some_and(|rest| rest.starts_with('.'))
}

fn ends_with_bucket(endpoint: &str, bucket: &str) -> bool {
    let url = Url::parse(endpoint).ok();
    url.is_some_and(|url| url.path().trim_end_matches('/').rsplit('/').next() == Some(bucket))
}

/// Lists with the bucket appended to the path. A server that takes the bucket from the endpoint sees a request for a
/// missing file instead.
fn is_bucket_in_path(builder: AmazonS3Builder, probe: &Path) -> Result<bool, Error> {
    let store = builder.build()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::Generic {
            store: "S3",
            source: error.into(),
        })?;

    runtime.block_on(async {
        let Some(Err(failure)) = store.list(Some(probe)).next().await else {
            return Ok(true);
        };

        // The error of a listing has no type, so another request shows whether the server is merely unavailable.
        match store.head(probe).await {
            Err(Error::NotFound { .. } | Error::PermissionDenied { .. }) => Ok(false),
            _ => Err(failure),
        }
    })
}
