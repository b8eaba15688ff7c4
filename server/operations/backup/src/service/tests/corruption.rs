//! Corrupts files of the backups, and checks what the writer offers and what a restore reaches.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::{Duration, Instant};

use kvorum_admin_api::backups::BackupInventory;
use kvorum_test_support::TempDir;

use super::reports::Host;
use super::{Fixture, SITE, commit, put, restore_options, target_in};
use crate::format::{Entry, EntryKind};
use crate::service::BackupTask;
use crate::service::rereading::{FAILURES_MAX, Rereading};
use crate::{AccessOptions, BackupTarget, PreparedRestore, RestoreError, RestorePoint, Site};

#[derive(Clone, Copy, Debug)]
enum Fault {
    Empty,
    Truncated,
    BitFlip,
}

impl Fault {
    /// Returns the intact content.
    fn apply(self, path: &str) -> Vec<u8> {
        let intact = fs::read(path).expect("exists");
        let mut content = intact.clone();
        match self {
            Self::Empty => content.clear(),
            Self::Truncated => content.truncate(intact.len() / 2),
            Self::BitFlip => content[intact.len() / 2] ^= 1,
        }
        fs::write(path, content).expect("writes");
        intact
    }
}

fn inventory(host: &Host) -> BackupInventory {
    let state = host.service.state();
    state.and_then(|state| state.inventory).unwrap_or_default()
}

fn latest_files(task: &BackupTask) -> Vec<Entry> {
    let timeline = task.timeline.as_ref();
    timeline.map_or_else(Vec::new, |timeline| timeline.writer.latest_files())
}

/// Returns `true` if the task has ended a round of reading.
fn has_read(task: &BackupTask) -> bool {
    task.last_round.is_some() && task.inspection.is_idle()
}

async fn save_change(host: &Host, task: &mut BackupTask) {
    commit(&host.handle, vec![put("key", 100)]).await;
    task.next_changes = Instant::now();
    let revision = host.handle.status().revision;
    host.tick_until(task, |report| report.archived_revision == revision)
        .await;
}

/// Ticks, without the pauses between inspections, until the task meets a condition.
async fn inspect_until(task: &mut BackupTask, condition: impl Fn(&BackupTask) -> bool) {
    for _ in 0..3000 {
        task.collect_inspection().await;
        if condition(task) {
            return;
        }
        task.inspection.skip_wait();
        task.tick().await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{:?}", task.service.state());
}

/// Restores a point as a dry run does, and returns its revision.
async fn dry_run(host: &Host, dir: &TempDir, point: RestorePoint) -> Result<i64, RestoreError> {
    let (target, key, data_dir) = (target_in(dir), host.key.clone(), dir.join("restored"));
    let verify = move || {
        let prepared = PreparedRestore::open(&target, &key, None, point)?;
        Ok(prepared.verify(&data_dir, |_| {})?.revision)
    };
    tokio::task::spawn_blocking(verify).await.expect("runs")
}

async fn assert_offers_only_what_restores(host: &Host, dir: &TempDir, case: &str) {
    let latest = dry_run(host, dir, RestorePoint::Latest).await;
    assert_eq!(latest.expect(case), host.handle.status().revision, "{case}");

    for range in inventory(host).ranges {
        for revision in range.from_revision..=range.to_revision {
            let reached = dry_run(host, dir, RestorePoint::Revision(revision)).await;
            assert_eq!(reached.expect(case), revision, "{case}");
        }
    }
}

/// Corrupts a file that the latest restore needs while no task runs. `choose` selects it.
async fn assert_repairs(fault: Fault, choose: fn(&[Entry]) -> Option<&Entry>) {
    let dir = TempDir::new();
    let host = Host::start(&dir).await;
    let mut task = host.back_up().await;
    for _ in 0..3 {
        save_change(&host, &mut task).await;
    }

    let corrupt = *choose(&latest_files(&task)).expect("exists");
    let folder = host.service.folder().expect("is open");
    drop(task);
    fault.apply(&folder.location(corrupt.content()));

    let revision = host.handle.status().revision;
    let is_repaired = |task: &BackupTask| {
        let files = latest_files(task);
        let is_complete = host.report().archived_revision == revision;
        has_read(task) && is_complete && !files.is_empty() && !files.contains(&corrupt)
    };
    let case = format!("{fault:?} {corrupt}");

    // The second task is that of the next leader.
    inspect_until(&mut host.new_task(), is_repaired).await;
    let mut task = host.new_task();
    inspect_until(&mut task, is_repaired).await;
    assert_offers_only_what_restores(&host, &dir, &case).await;
    host.member.stop();
}

const FAULTS: [Fault; 3] = [Fault::Empty, Fault::Truncated, Fault::BitFlip];

fn is_changes(entry: &&Entry) -> bool {
    entry.kind == EntryKind::Changes
}

#[tokio::test]
async fn corrupt_snapshot_is_replaced() {
    for fault in FAULTS {
        assert_repairs(fault, <[Entry]>::first).await;
    }
}

#[tokio::test]
async fn corrupt_change_log_ends_its_period() {
    for fault in FAULTS {
        assert_repairs(fault, |files| files.iter().find(is_changes)).await;
    }
}

#[tokio::test]
async fn corrupt_last_change_log_is_repaired() {
    for fault in FAULTS {
        assert_repairs(fault, |files| files.iter().rfind(is_changes)).await;
    }
}

#[tokio::test]
async fn corrupt_state_is_repaired() {
    for fault in FAULTS {
        assert_repairs(fault, |files| {
            files.iter().find(|entry| entry.kind == EntryKind::State)
        })
        .await;
    }
}

#[tokio::test]
async fn corrupt_file_counts_again_once_it_is_put_back_and_expires_otherwise() {
    let dir = TempDir::new();
    let mut host = Host::start(&dir).await;
    let mut task = host.back_up().await;
    save_change(&host, &mut task).await;

    let snapshot = latest_files(&task)[0];
    let folder = host.service.folder().expect("is open");
    let path = folder.location(snapshot.content());
    let is_offered = |host: &Host| {
        let name = snapshot.content().to_string();
        let mut snapshots = inventory(host).snapshots.into_iter();
        snapshots.any(|listed| listed.name == name)
    };

    let intact = Fault::BitFlip.apply(&path);
    drop(task);
    let mut task = host.new_task();
    let is_replaced = |task: &BackupTask| latest_files(task).first() > Some(&snapshot);
    inspect_until(&mut task, is_replaced).await;
    assert!(!is_offered(&host) && host.report().recent_loss.is_some());

    fs::write(&path, intact).expect("writes");
    assert!(host.service.request_snapshot());
    inspect_until(&mut task, |_| is_offered(&host)).await;
    assert_eq!(inventory(&host).lost, []);
    drop(task);

    Fault::Truncated.apply(&path);
    host.config.retention = Duration::ZERO;
    let mut task = host.new_task();
    inspect_until(&mut task, |task| task.timeline.is_some()).await;
    assert!(!is_offered(&host), "its size has changed");

    assert!(host.service.request_snapshot());
    inspect_until(&mut task, |_| fs::metadata(&path).is_err()).await;
    host.member.stop();
}

#[tokio::test]
async fn change_log_after_the_last_round_is_read_within_an_hour() {
    let dir = TempDir::new();
    let host = Host::start(&dir).await;
    let mut task = host.back_up().await;
    inspect_until(&mut task, has_read).await;
    let last_round = task.last_round;
    save_change(&host, &mut task).await;

    let files = latest_files(&task);
    let file = files.iter().rfind(is_changes).expect("exists").content();
    let folder = host.service.folder().expect("is open");
    Fault::BitFlip.apply(&folder.location(file));

    task.inspection.skip_to(false);
    inspect_until(&mut task, |_| folder.known().has_fault(file)).await;
    assert_eq!(task.last_round, last_round);
    host.member.stop();
}

#[tokio::test]
async fn unreadable_file_counts_again_after_the_daily_listing() {
    let dir = TempDir::new();
    let host = Host::start(&dir).await;
    let mut task = host.back_up().await;
    inspect_until(&mut task, has_read).await;

    let file = latest_files(&task)[0].content();
    let folder = host.service.folder().expect("is open");
    folder.known().set_unreadable(file);

    task.inspection.skip_to(true);
    inspect_until(&mut task, |_| !folder.known().has_fault(file)).await;
    assert!(fs::exists(folder.location(file)).expect("can tell"));
    host.member.stop();
}

#[tokio::test]
async fn only_snapshot_is_not_deleted_while_it_is_corrupt() {
    let dir = TempDir::new();
    let mut host = Host::start(&dir).await;
    let task = host.back_up().await;
    let folder = host.service.folder().expect("is open");
    let path = folder.location(latest_files(&task)[0].content());
    drop(task);

    Fault::Truncated.apply(&path);
    host.config.retention = Duration::ZERO;
    let mut task = host.new_task();
    task.connect().await;
    let writer = &task.timeline.as_ref().expect("is open").writer;
    assert_eq!(writer.site.corrupt.len(), 1);

    task.prune().await;
    assert!(fs::exists(&path).expect("can tell"));
    host.member.stop();
}

#[tokio::test]
async fn only_a_file_that_keeps_failing_alone_counts_as_corrupt() {
    let dir = TempDir::new();
    let host = Host::start(&dir).await;
    let task = host.back_up().await;
    let entries = latest_files(&task);
    let files = Vec::from_iter(entries.iter().map(Entry::content));
    let folder = host.service.folder().expect("is open");
    host.member.stop();

    // Not even root can read a link to itself.
    let paths = Vec::from_iter(files.iter().map(|file| folder.location(*file)));
    let hide = |path: &String| {
        fs::rename(path, format!("{path}.away")).expect("exists");
        symlink(path, path).expect("writes");
    };
    let put_back = |path: &String| fs::rename(format!("{path}.away"), path).expect("exists");

    let mut rereading = Rereading::default();
    let deadline = Instant::now() + Duration::from_hours(1);
    let fail = async |rereading: &mut Rereading, count| {
        for _ in 0..count {
            let result = rereading.advance(&folder, &files, deadline).await;
            result.expect_err("is unreadable");
        }
    };

    rereading.add(entries.clone());
    paths.iter().for_each(hide);
    fail(&mut rereading, 2 * FAILURES_MAX).await;
    paths[1..].iter().for_each(put_back);
    fail(&mut rereading, FAILURES_MAX - 1).await;
    put_back(&paths[0]);
    let has_changed = rereading.advance(&folder, &files, deadline).await;
    assert!(!has_changed.expect("is readable") && rereading.is_done());

    rereading.add(entries);
    hide(&paths[0]);
    fail(&mut rereading, FAILURES_MAX - 1).await;
    let has_changed = rereading.advance(&folder, &files, deadline).await;
    assert!(has_changed.expect("has a result") && folder.known().has_fault(files[0]));
}

#[test]
fn restore_falls_back_to_an_earlier_snapshot_and_says_so() {
    let fixture = Fixture::new();
    let (location, key) = (target_in(&fixture.dir), fixture.key.backup_key());
    let folder = BackupTarget::open(&location).expect("exists").folder(SITE);
    let site = Site::open(folder.clone(), &key, key.readers());
    let timelines = fixture
        .runtime
        .block_on(site)
        .expect("lists")
        .catalog
        .timelines();
    let [first, second, third] = timelines[0].snapshots[..] else {
        panic!("{timelines:?}");
    };

    let data_dir = fixture.dir.join("restored");
    let open = || PreparedRestore::open(&location, &fixture.key, None, RestorePoint::Latest);
    let path = |entry: Entry| folder.location(entry.content());

    fs::remove_file(path(third)).expect("exists");
    let warnings = open().expect("has a plan").warnings.concat();
    assert!(warnings.contains(&path(third)), "{warnings}");

    fs::write(path(third), "").expect("writes");
    Fault::BitFlip.apply(&path(second));
    for revision in [second.revision, third.revision, fixture.last_revision()] {
        let reached = fixture.restore(RestorePoint::Revision(revision));
        assert_eq!(reached.expect("falls back"), revision);
    }

    let says_so = |text: &str| {
        let earlier = format!("earlier snapshot of {}", first.time);
        [path(third), path(second), earlier]
            .iter()
            .all(|part| text.contains(part))
    };
    let prepared = open().expect("has a plan");
    prepared.verify(&data_dir, |_| {}).expect("falls back");
    let options = AccessOptions {
        data_dir: &data_dir,
        reinstates_users: false,
    };
    let access = prepared.access(&fixture.key, options).expect("has users");
    assert!(says_so(&access.warnings.concat()), "{:?}", access.warnings);

    let restored = open().and_then(|prepared| prepared.run(restore_options(&data_dir), |_| {}));
    let notes = restored.expect("falls back").notes.concat();
    assert!(says_so(&notes), "{notes}");
    fs::remove_dir_all(&data_dir).expect("exists");

    // With a gap in the changes, the advice must not rely on a corrupt snapshot.
    let mut changes = timelines[0].of_kind(EntryKind::Changes);
    let broken = changes.find(|entry| entry.revision > second.revision);
    let broken = broken.expect("each round has changes");
    Fault::Truncated.apply(&path(broken));
    match fixture.restore(RestorePoint::Latest) {
        Err(RestoreError::Altered { location, last }) => {
            assert_eq!(location, path(broken));
            assert_eq!(last.map(|last| last.revision), Some(broken.revision - 1));
        }
        other => panic!("{other:?}"),
    }
}
