//! Starts a single member on every combination of intact, stale, corrupt and missing files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use kvorum_member::{AuthInfo, Member, MemberOptions};
use kvorum_peer::{PeerOptions, Peers};
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::TempDir;

use super::Running;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Intact,
    Stale,
    Corrupt,
    Missing,
}

const CONDITIONS: [Condition; 4] = [
    Condition::Intact,
    Condition::Stale,
    Condition::Corrupt,
    Condition::Missing,
];
/// Ends of the names of the identity, the state store, the segments and the sync marker.
const FILES: [&str; 4] = ["member.json", "state.redb", ".log", "sync-marker"];
/// Keys that each of the two images adds.
const KEYS: i64 = 5;

/// Content of the files that make up a member, by relative path.
type Image = BTreeMap<PathBuf, Vec<u8>>;

fn read_image(dir: &Path) -> Image {
    let entries = [dir.to_owned(), dir.join("log")].map(|dir| fs::read_dir(dir).expect("exists"));
    let paths = entries
        .into_iter()
        .flatten()
        .map(|entry| entry.expect("readable").path());
    paths
        .filter(|path| {
            FILES
                .iter()
                .any(|end| path.to_string_lossy().ends_with(end))
        })
        .map(|path| {
            (
                path.strip_prefix(dir).expect("inside").to_owned(),
                fs::read(&path).expect("readable"),
            )
        })
        .collect()
}

/// Adds keys to the member in `dir`, and returns its files after a stop.
async fn write_keys(dir: &Path, prefix: &str) -> Image {
    let mut running = Running::start_in(dir.to_owned()).await;
    for number in 0..KEYS {
        running
            .put(vec![(
                format!("{prefix}{number}").into_bytes(),
                b"v".to_vec(),
            )])
            .await;
    }
    running.member.take().expect("it runs").stop();
    read_image(dir)
}

fn assemble(dir: &Path, stale: &Image, current: &Image, conditions: [Condition; 4]) {
    fs::remove_dir_all(dir).expect("exists");
    fs::create_dir_all(dir.join("log")).expect("creates");
    fs::create_dir_all(dir.join("pki")).expect("creates");
    fs::write(dir.join("pki").join(kvorum_pki::secret_files::DOMAIN), "").expect("writes");

    for (end, condition) in FILES.into_iter().zip(conditions) {
        let image = match condition {
            Condition::Missing => continue,
            Condition::Stale => stale,
            Condition::Intact | Condition::Corrupt => current,
        };
        for (path, content) in image
            .iter()
            .filter(|(path, _)| path.to_string_lossy().ends_with(end))
        {
            let mut content = content.clone();
            if condition == Condition::Corrupt {
                content
                    .iter_mut()
                    .skip(20)
                    .step_by(4096)
                    .for_each(|byte| *byte ^= 0x41);
            }
            fs::write(dir.join(path), content).expect("writes");
        }
    }
}

/// Returns the number of keys that the member serves, or `None` if it does not start.
async fn served_keys(dir: &Path) -> Option<i64> {
    let options = MemberOptions {
        data_dir: dir.to_owned(),
        log_segment_bytes: 1 << 20,
        ..Default::default()
    };
    let member = Member::start(
        options,
        Peers::start(PeerOptions::default()).expect("a thread"),
    )
    .ok()?;
    let handle = member.spawn_handle().expect("a handle");
    member.ready().await;

    let request = pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..Default::default()
    };
    let txn = pb::TxnRequest {
        success: vec![pb::RequestOp {
            request: Some(pb::request_op::Request::RequestRange(request)),
        }],
        ..Default::default()
    };
    let response = handle
        .txn(&AuthInfo::internal(), txn)
        .await
        .expect("served");
    member.stop();
    Some(response.header.expect("a header").revision - 1)
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn member_serves_all_its_writes_or_does_not_start() {
    use Condition::{Intact, Missing, Stale};

    let temp = TempDir::new();
    let dir = temp.join("damaged");
    let stale = write_keys(&dir, "old").await;
    let current = write_keys(&dir, "new").await;

    let mut violations = Vec::new();
    for number in 0..4_usize.pow(4) {
        let conditions = [0, 2, 4, 6].map(|shift| CONDITIONS[number >> shift & 3]);
        let [identity, state, segments, marker] = conditions;
        assemble(&dir, &stale, &current, conditions);
        let before = read_image(&dir);

        let holds = match served_keys(&dir).await {
            Some(keys) if keys == 2 * KEYS => true,
            // Only if no readable file shows that there were later writes, and any sign of damage is reported.
            Some(keys) => {
                let is_reported = kvorum_member::data_loss::report(&dir).is_some();
                keys == KEYS
                    && state == Stale
                    && marker != Intact
                    && (segments == Stale || is_reported)
            }
            None => {
                let after = read_image(&dir);
                let keeps_state = state == Missing || after.contains_key(Path::new("state.redb"));
                let keeps_identity =
                    before.get(Path::new(FILES[0])) == after.get(Path::new(FILES[0]));
                let is_sufficient = matches!(identity, Intact | Stale)
                    && matches!(
                        (state, segments, marker),
                        (Intact, _, Intact) | (Intact | Stale, Intact, _)
                    );
                keeps_state && keeps_identity && !is_sufficient
            }
        };
        if !holds {
            violations.push(conditions);
        }
    }

    assert!(violations.is_empty(), "{FILES:?}: {violations:?}");
}
