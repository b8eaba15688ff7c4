//! A multipart upload whose ID is known, so that another process can abort it. That of `object_store` hides its ID.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use object_store::aws::AmazonS3;
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path;
use object_store::{MultipartUpload, PutPayload, PutResult, Result, UploadPart};
use parking_lot::Mutex;

#[derive(Clone, Debug)]
pub(crate) struct BucketUpload {
    bucket: AmazonS3,
    path: Path,
    pub(crate) id: String,
    next_part: usize,
    uploaded: Arc<Mutex<BTreeMap<usize, PartId>>>,
}

impl BucketUpload {
    pub(crate) async fn start(bucket: AmazonS3, path: Path) -> Result<Self> {
        Ok(Self {
            id: bucket.create_multipart(&path).await?,
            bucket,
            path,
            next_part: 0,
            uploaded: Arc::default(),
        })
    }
}

#[async_trait]
impl MultipartUpload for BucketUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let (upload, index) = (self.clone(), self.next_part);
        self.next_part += 1;

        Box::pin(async move {
            let sending = upload
                .bucket
                .put_part(&upload.path, &upload.id, index, data);
            let part = sending.await?;
            upload.uploaded.lock().insert(index, part);
            Ok(())
        })
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let parts = self.uploaded.lock().values().cloned().collect();
        self.bucket
            .complete_multipart(&self.path, &self.id, parts)
            .await
    }

    async fn abort(&mut self) -> Result<()> {
        self.bucket.abort_multipart(&self.path, &self.id).await
    }
}
