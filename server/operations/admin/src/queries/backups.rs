//! Requests to the backup service of a member, which may be the local one.

use std::ops::RangeInclusive;
use std::time::Duration;

use kvorum_admin_api::backups::BackupState;
use kvorum_admin_api::base64;
use kvorum_backup::{
    BackupError, BackupFile, BackupService, BackupTarget, CheckError, FindRequest, FoundFiles,
    RestorePoint, Selection, TargetError,
};
use kvorum_member::MemberHandle;
use kvorum_member::settings::PreparedUpdate;
use kvorum_types::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::query::{Query, queries};

/// Size of the parts in which files are read.
const PART_BYTES: u64 = 1 << 20;
/// Size of the first part. It is small, so that a reader can open many files concurrently.
const FIRST_PART_BYTES: u64 = 64 << 10;
/// Timeout for one step of the connection test.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for listing the target or reading a part of a file.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for reading a part of a spooled file.
const SPOOL_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for looking up which changes a member has.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which a member starts to copy no further spooled file for one request.
const COPY_TIME: Duration = Duration::from_secs(5);

queries! {
    /// Request to the backup service, as it is sent.
    enum BackupRequest {}

    without_fields {
        pub State -> Option<BackupState>;
        /// Requests a snapshot. The response is `false` if the member is not saving backups.
        pub Snapshot -> bool;
    }

    with_fields {
        /// Selects the files for a time or a revision.
        pub Plan {
            pub unix_ms: Option<i64>,
            pub revision: Option<i64>,
            pub timeline: Option<String>,
            /// Leaves out the files that an excerpt does not need. Release 0.6.0 ignores it.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub selection: Option<Selection>,
        } -> PlannedFiles;
        /// Reads a part of a file.
        pub Read { pub file: String, pub offset: u64 } -> FilePart;
        /// Reads a part of the spooled file that has a revision. The response is `None` if the member will never have one.
        pub Spooled { pub revision: i64, pub offset: u64 } -> Option<SpooledPart>;
        /// Returns the first and last revision that the backups may lack, and that the member could not save. With
        /// `should_copy`, it first copies them from other members for a while.
        pub Unsaved { pub should_copy: bool } -> Option<(i64, i64)>;
        /// Runs one step of a connection test. The response is `false` if the member would not take backups.
        pub Test {
            /// Result of `PreparedUpdate::encode`; `None` to test the current settings.
            pub update: Option<String>,
            /// Random ID of the test.
            pub test: u64,
            pub step: TestStep,
        } -> bool;
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TestStep {
    /// Writes this member's probe and reads it back.
    Write,
    /// Looks for the probe of the member with this ID and name.
    Find(u64, String),
    /// Deletes this member's probe.
    Delete,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PlannedFiles {
    pub timeline: String,
    /// Set if the requested point is not in the backups, and this is the last revision before it.
    pub revision: Option<i64>,
    /// Keys that decrypt the files. The other member may lack those of a cluster without a cluster key.
    pub readers: kvorum_admin_api::Secret,
    /// Names of the entries of the snapshot and the change logs.
    pub files: Vec<String>,
    /// Number of change logs at the start that precede the snapshot.
    pub earlier_files: usize,
    /// Oldest revision in the backups.
    pub oldest_revision: i64,
    /// Number of change logs at the end that form the window of the selection; `None` from release 0.6.0.
    #[serde(default)]
    pub window_files: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct FilePart {
    pub base64: String,
    /// Size of the whole file.
    pub file_bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SpooledPart {
    /// First and last revision of the file.
    pub revisions: (i64, i64),
    pub part: FilePart,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupRequestError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Check(#[from] CheckError),
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Spool(std::io::Error),
    #[error("the backup target did not respond within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("no running member can read the backups now; try again")]
    NotResponsible,
    #[error("invalid {0}")]
    Invalid(&'static str),
    #[error(
        "it does not see the files of member {0}, so the target is not shared: use a network share, or choose one \
         backup member"
    )]
    NotShared(String),
}

impl BackupRequest {
    /// Returns how long the member may wait for the backup target.
    pub(crate) const fn timeout(&self) -> Duration {
        match self {
            Self::State | Self::Snapshot => Duration::ZERO,
            Self::Unsaved(Unsaved { should_copy: false }) => LOOKUP_TIMEOUT,
            Self::Plan(_) | Self::Read(_) | Self::Unsaved(_) => READ_TIMEOUT,
            Self::Spooled(_) => SPOOL_TIMEOUT,
            Self::Test(_) => TEST_TIMEOUT,
        }
    }

    /// Serves the request on this member.
    pub(crate) async fn serve(
        self,
        handle: &MemberHandle,
        service: &BackupService,
    ) -> Result<Value, BackupRequestError> {
        let timeout = self.timeout();
        let folder = || service.folder().ok_or(BackupRequestError::NotResponsible);

        let response = async {
            Ok::<_, BackupRequestError>(match self {
                Self::State => State::reply(service.state()),
                Self::Snapshot => Snapshot::reply(service.request_snapshot()),
                Self::Plan(Plan {
                    unix_ms,
                    revision,
                    timeline,
                    selection,
                }) => {
                    let timeline = timeline
                        .map(|id| id.parse())
                        .transpose()
                        .map_err(|_| BackupRequestError::Invalid("timeline"))?;
                    folder()?;

                    let request = FindRequest {
                        timeline,
                        point: restore_point(unix_ms.map(Timestamp::from_unix_ms), revision),
                        selection,
                        now: handle.time().now,
                    };
                    Plan::reply(planned_files(service.find_files(handle, request).await?))
                }
                Self::Read(Read { file, offset }) => {
                    Read::reply(read(&folder()?, &file, offset).await?)
                }
                Self::Spooled(query) => Spooled::reply(read_spooled(handle, service, query).await?),
                Self::Unsaved(Unsaved { should_copy }) => {
                    let copy_time = COPY_TIME * u32::from(should_copy);
                    let lacking = service.collect_unsaved(copy_time).await?;
                    Unsaved::reply(lacking.map(RangeInclusive::into_inner))
                }
                Self::Test(Test { update, test, step }) => {
                    Test::reply(run_test(handle, service, update, test, step).await?)
                }
            })
        };
        let response = tokio::time::timeout(timeout, response).await;
        response.unwrap_or(Err(BackupRequestError::Timeout(timeout)))
    }
}

pub fn restore_point(time: Option<Timestamp>, revision: Option<i64>) -> RestorePoint {
    let revision = revision.map(RestorePoint::Revision);
    let point = revision.or(time.map(RestorePoint::Time));
    point.unwrap_or(RestorePoint::Latest)
}

fn planned_files(found: FoundFiles) -> PlannedFiles {
    let plan = found.plan;
    let entries = [&plan.snapshot].into_iter().chain(&plan.earlier);

    PlannedFiles {
        timeline: plan.timeline.to_string(),
        revision: found.fallback,
        readers: kvorum_admin_api::Secret(plan.readers.to_text().to_string()),
        files: entries
            .chain(&plan.changes)
            .map(ToString::to_string)
            .collect(),
        earlier_files: plan.earlier.len(),
        oldest_revision: found.oldest_revision,
        window_files: Some(plan.window_files),
    }
}

async fn read_spooled(
    handle: &MemberHandle,
    service: &BackupService,
    Spooled { revision, offset }: Spooled,
) -> Result<Option<SpooledPart>, BackupRequestError> {
    let (handle, data_dir) = (handle.clone(), service.host().data_dir().to_owned());
    let read = move || kvorum_backup::read_spool(&handle, &data_dir, revision, offset);
    let found = tokio::task::spawn_blocking(read).await?;

    Ok(found
        .map_err(BackupRequestError::Spool)?
        .map(|found| SpooledPart {
            revisions: found.revisions,
            part: FilePart {
                base64: base64::encode(&found.content),
                file_bytes: found.file_bytes,
            },
        }))
}

async fn read(
    folder: &BackupTarget,
    name: &str,
    offset: u64,
) -> Result<FilePart, BackupRequestError> {
    let file = BackupFile::parse(name).ok_or(BackupRequestError::Invalid("file name"))?;
    let bytes = if offset == 0 {
        FIRST_PART_BYTES
    } else {
        PART_BYTES
    };
    let range = offset..offset.saturating_add(bytes);

    let (content, file_bytes) = folder.get_part(file, range).await?;
    Ok(FilePart {
        base64: base64::encode(&content),
        file_bytes,
    })
}

async fn run_test(
    handle: &MemberHandle,
    service: &BackupService,
    update: Option<String>,
    test: u64,
    step: TestStep,
) -> Result<bool, BackupRequestError> {
    let settings = handle.settings();
    let view = match update.as_deref().map(PreparedUpdate::decode) {
        Some(Some(update)) => settings.preview(&update).await,
        Some(None) => return Err(BackupRequestError::Invalid("settings")),
        None => settings.view_with_secrets().await,
    };

    // This comes first, because the next check would create a directory below a bare mount point.
    service.check_folder(handle, &view).await?;
    let Some(config) = service.check(handle, &view).await? else {
        return Ok(false);
    };

    let target = tokio::task::spawn_blocking(move || BackupTarget::open_with(&config)).await??;
    let own = handle.identity().member_id.0;
    match step {
        TestStep::Write => target.write_probe(test, own).await?,
        TestStep::Find(member, name) => {
            if !target.has_probe(test, member).await? {
                return Err(BackupRequestError::NotShared(name));
            }
        }
        TestStep::Delete => target.delete_probe(test, own).await?,
    }
    Ok(true)
}
