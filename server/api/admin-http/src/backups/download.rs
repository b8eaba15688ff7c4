//! Downloads backup files, several at a time, for a reader that blocks.

use std::io;
use std::pin::pin;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use kvorum_admin::audit::run_to_completion;
use kvorum_backup::{BackupFile, FileSource};
use kvorum_member::AdminError;
use kvorum_member::request_memory::{self, RequestMemory};
use tokio::sync::mpsc;

use super::source::BackupSource;

/// Number of files that are opened concurrently. Most change logs are tiny, and each costs a round trip to S3.
const FILES_IN_FLIGHT: usize = 16;
/// Number of those files whose second, larger part is read concurrently.
const PARTS_IN_FLIGHT: usize = 3;
/// Memory for those parts and a large record, in bytes.
const READING_BYTES: usize = 8 << 20;

/// Part of a file, or `None` at its end.
type Part = Result<Option<Bytes>, AdminError>;

/// Starts a download, which ends when the result is dropped.
pub(super) fn start(
    source: BackupSource,
    files: Vec<BackupFile>,
    is_needed: &Arc<()>,
) -> Box<dyn FileSource> {
    // A small file and its end pass together.
    let (sender, receiver) = mpsc::channel(2);
    let memory = request_memory::current();

    tokio::spawn(async move {
        tokio::select! {
            () = sender.closed() => {}
            Err(error) = send_files(source, files, &sender, memory) => {
                let _ = sender.send(Err(error)).await;
            }
        }
    });
    Box::new(Download {
        receiver,
        is_needed: Arc::downgrade(is_needed),
    })
}

/// Sends the parts of all files, until the receiver is dropped. Each waits until the request has the `memory` for it.
async fn send_files(
    source: BackupSource,
    files: Vec<BackupFile>,
    sender: &mpsc::Sender<Part>,
    memory: Option<RequestMemory>,
) -> Result<(), AdminError> {
    // Spawned, so that their timeouts do not expire while a large file is being sent.
    let (opener, reader) = (source.clone(), source.clone());
    let mut opened = stream::iter(files)
        .map(move |file| run_to_completion(opener.clone().open(file)))
        .buffered(FILES_IN_FLIGHT)
        .map(move |open| {
            let reader = reader.clone();
            run_to_completion(async move { reader.read_ahead(open?).await })
        })
        .buffered(PARTS_IN_FLIGHT);

    while let Some(file) = opened.next().await {
        let mut parts = pin!(source.clone().parts(file?));
        loop {
            if let Some(memory) = &memory {
                // A change log is collected, and then decrypted and decoded as a whole.
                let bytes = READING_BYTES + 2 * memory.measured_bytes();
                memory.reserve_ahead(bytes).await?;
            }

            let part = parts.next().await.transpose()?;
            let is_last = part.is_none();
            if sender.send(Ok(part)).await.is_err() {
                return Ok(());
            }
            if is_last {
                break;
            }
        }
    }
    Ok(())
}

/// Receiving end of [`send_files`].
struct Download {
    receiver: mpsc::Receiver<Part>,
    is_needed: Weak<()>,
}

impl FileSource for Download {
    fn next_part(&mut self) -> io::Result<Option<Bytes>> {
        let copy = |received: &Option<Part>| match received {
            Some(Ok(Some(part))) => Some(Ok(Some(Bytes::copy_from_slice(part)))),
            other => other.clone(),
        };
        request_memory::copy_in(|| self.receiver.blocking_recv(), copy)
            .filter(|_| !self.is_canceled())
            .ok_or_else(|| io::Error::other("canceled"))?
            .map_err(|error| io::Error::other(error.message))
    }

    fn is_canceled(&self) -> bool {
        self.is_needed.strong_count() == 0
    }
}
