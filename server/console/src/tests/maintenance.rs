//! Compactions, alarms and snapshots of a running member.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use futures_util::future::{BoxFuture, ready};
use kvorum_console_api::space::{Benefit, Remedy, advise};
use kvorum_console_api::{
    AuditPage, CompactionPlan, DiskReport, ErrorCode, KeptHistory, LogPage, MemberReport,
    SnapshotSummary,
};
use kvorum_member::peer::{PeerOptions, Peers};
use kvorum_member::{
    AuthInfo, Error, Member, MemberHandle, MemberOptions, SnapshotError, SnapshotStream,
    SnapshotUpload, SnapshotUploadError,
};
use kvorum_proto::etcdserverpb::{AlarmMember, PutRequest};
use kvorum_proto::kvorumpb::{UserAdd, UserRole, auth_op};
use serde_json::json;

use super::login::{ConsoleWithLogin, refused};
use super::memory_store::InMemoryStore;
use crate::members::program_access::ProcessInfo;
use crate::members::queries::ClusterQueries;
use crate::store::access::MaintenanceAccess;
use crate::store::member::MemberStoreAccess;

const COMPACTIONS: &str = "/admin/v1/compactions";
const CLEAR: &str = "/admin/v1/alarms/clear";

/// A store in memory needs no maintenance.
impl MaintenanceAccess for InMemoryStore {
    fn plan_compactions(
        &self,
        _: Vec<KeptHistory>,
    ) -> BoxFuture<'_, Result<Vec<CompactionPlan>, Error>> {
        Box::pin(ready(Err(Error::Stopped)))
    }

    fn compact(&self, _: AuthInfo, _: i64) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(ready(Err(Error::Stopped)))
    }

    fn clear_alarm(&self, _: AuthInfo, _: AlarmMember) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(ready(Err(Error::Stopped)))
    }

    fn snapshot(&self, _: AuthInfo) -> BoxFuture<'_, Result<SnapshotStream, SnapshotError>> {
        Box::pin(ready(Err(SnapshotError::TooMany)))
    }

    fn receive_snapshot(&self, _: &AuthInfo) -> Result<SnapshotUpload, SnapshotUploadError> {
        Err(SnapshotError::TooMany.into())
    }
}

/// Running member, stopped on drop.
struct Running {
    member: Option<Member>,
    handle: MemberHandle,
    directory: PathBuf,
}

impl Running {
    async fn start(name: &str, quota_backend_bytes: i64) -> Self {
        let name = format!("kvorum-maintenance-{name}-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        let options = MemberOptions {
            data_dir: directory.clone(),
            log_segment_bytes: 1 << 20,
            quota_backend_bytes,
            ..Default::default()
        };

        let peers = Peers::start(PeerOptions::default()).expect("a thread");
        let member = Member::start(options, peers).expect("a member starts");
        let handle = member.spawn_handle().expect("a port");
        member.ready().await;

        // The user with whom the tests sign in, whose permissions this store checks, too.
        let add = auth_op::Op::UserAdd(UserAdd {
            name: "ada".into(),
            ..Default::default()
        });
        let grant = auth_op::Op::UserGrantRole(UserRole {
            user: "ada".into(),
            role: "root".into(),
        });
        for change in [add, grant] {
            let changed = handle.auth_change(&AuthInfo::internal(), change).await;
            changed.expect("nobody is there yet");
        }

        Self {
            member: Some(member),
            handle,
            directory,
        }
    }

    fn console(&self) -> ConsoleWithLogin {
        let source = MemberStoreAccess::new(self.handle.clone(), "shop".into());
        let program = ProcessInfo {
            settings: tokio::sync::watch::channel(Arc::default()).1,
            read_log: |_| LogPage::default(),
            backups: tokio::sync::watch::channel(None).1,
        };
        let members = ClusterQueries::new(self.handle.clone(), program);
        ConsoleWithLogin::over(Arc::new(source), Arc::new(members))
    }

    async fn put(&self, key: &str) -> Result<(), Error> {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: vec![b'x'; 1000].into(),
            ..Default::default()
        };
        let written = self.handle.put(&AuthInfo::internal(), request).await;
        written.map(drop)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(member) = self.member.take() {
            member.stop();
            // Each test has its own directory.
            let _left = std::fs::remove_dir_all(&self.directory);
        }
    }
}

#[tokio::test]
async fn a_full_store_gets_the_remedy_that_helps_and_its_alarm_is_cleared() {
    let running = Running::start("full", 200 << 10).await;
    let console = running.console();
    let mut browser = console.sign_up_ada().await;
    while running.put("k").await.is_ok() {}
    let member_id = format!("{:x}", running.handle.identity().member_id.0);
    let alarm = json!({"kind": "NOSPACE", "member_id": member_id});
    refused(
        &browser.post(CLEAR, alarm).await,
        ErrorCode::Conflict,
        "could raise the alarm again",
    );

    let plans = browser.get(&format!("{COMPACTIONS}?keep=10")).await;
    let plans: Vec<CompactionPlan> = plans.json();
    let kept: Vec<_> = plans.iter().map(|plan| plan.kept).collect();

    // The member has not run for an hour.
    assert_eq!(
        kept,
        [KeptHistory::Revisions(10), KeptHistory::Revisions(0)]
    );
    assert_eq!(plans[0].versions + 10, plans[1].versions);

    let disks: Vec<MemberReport<DiskReport>> = browser.get("/admin/v1/disk").await.json();
    let advice = advise(&disks, plans[1].bytes);
    assert_eq!(
        (advice[0].remedy, advice[0].benefit),
        (Remedy::Compact, Benefit::Enough),
        "{advice:?}"
    );

    let wish = json!({"revision": plans[0].revision, "clear_alarm": true});
    let done = browser.post(COMPACTIONS, wish.clone()).await;
    assert_eq!(done.status, StatusCode::OK);

    while !running.handle.status().alarms.is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    running.put("k").await.expect("there is room again");
    let size = running.handle.status().db_size;
    assert!(size < 50_000, "{size} bytes are left of ten versions");

    let again = browser.post(COMPACTIONS, wish).await;
    refused(&again, ErrorCode::Conflict, "compacted up to this revision");
    let log: AuditPage = browser.get("/admin/v1/audit").await.json();
    let recorded = log.events.iter().map(|it| (&*it.what, it.result == "ok"));
    let recorded: Vec<_> = recorded.take(4).collect();
    assert_eq!(
        recorded,
        [
            ("history compacted", false),
            ("alarm cleared", true),
            ("history compacted", true),
            ("alarm cleared", false),
        ]
    );
}

#[tokio::test]
async fn a_downloaded_snapshot_is_intact_and_one_flipped_bit_is_found() {
    let running = Running::start("snapshot", 0).await;
    let console = running.console();
    let mut browser = console.sign_up_ada().await;
    for key in ["a", "b", "a"] {
        running.put(key).await.expect("there is room");
    }

    let mut file = browser.get("/admin/v1/snapshot").await;
    assert_eq!(file.status, StatusCode::OK);
    assert_eq!(file.header("content-length"), file.body.len().to_string());

    let name = file.header("content-disposition").to_owned();
    assert!(name.contains("\"shop-revision-4-"), "{name}");

    let checked = browser
        .post_file("/admin/v1/snapshot/check", file.body.clone())
        .await;
    let summary: SnapshotSummary = checked.json();
    assert_eq!((summary.revision, summary.keys), (4, Some(2)));

    let middle = file.body.len() / 2;
    file.body[middle] ^= 1;
    let cut = file.body[..middle].to_vec();
    for damaged in [file.body, cut, Vec::new()] {
        let answer = browser.post_file("/admin/v1/snapshot/check", damaged).await;
        refused(&answer, ErrorCode::Unprocessable, "take another snapshot");
    }

    let log: AuditPage = browser.get("/admin/v1/audit").await.json();
    let newest = &log.events[0];
    assert_eq!(
        (&*newest.what, &*newest.detail),
        ("snapshot downloaded", "at revision 4")
    );
}
