//! Adds `Content-MD5` to uploads, which a bucket with Object Lock requires.
//!
//! `object_store` offers only the `x-amz-checksum-*` headers, which not every provider accepts in a multipart upload. It has
//! signed a request by the time that we see it, so the request is signed again with the new header.

use std::sync::{Arc, Weak};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXLOWER;
use http_body_util::BodyExt as _;
use hyper::Method;
use hyper::header::{AUTHORIZATION, HeaderValue};
use md5::{Digest as _, Md5};
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3, AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;

#[derive(Debug)]
pub(super) struct UploadSigner {
    /// Weak, because the provider owns a client that owns this signer.
    credentials: Weak<dyn CredentialProvider<Credential = AwsCredential>>,
    region: String,
}

impl UploadSigner {
    pub(super) fn new(bucket: &AmazonS3, region: String) -> Self {
        Self {
            credentials: Arc::downgrade(bucket.credentials()),
            region,
        }
    }

    /// Changes only uploads. The `PUT` that requests a token from the metadata service is not signed.
    pub(super) async fn add_checksum(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let is_upload =
            request.method() == Method::PUT && request.headers().contains_key(AUTHORIZATION);
        let Some(credentials) = self.credentials.upgrade().filter(|_| is_upload) else {
            return Ok(());
        };

        let mut md5 = Md5::new();
        let mut body = request.body().clone();
        while let Some(Ok(frame)) = body.frame().await {
            md5.update(frame.into_data().unwrap_or_default());
        }
        let checksum = HeaderValue::try_from(STANDARD.encode(md5.finalize()));
        let checksum = checksum.expect("base64 is valid in a header");
        request.headers_mut().insert("content-md5", checksum);

        // If the payload is not signed, this header has a keyword instead of a digest.
        let sha256 = request.headers().get("x-amz-content-sha256");
        let sha256 = sha256.and_then(|hex| HEXLOWER.decode(hex.as_bytes()).ok());
        let credential = credentials.get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .with_sign_payload(sha256.is_some())
            .try_authorize(request, sha256.as_deref())
    }
}
