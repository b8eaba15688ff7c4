//! Never down where etcd is up: one list of ordinary faults runs on etcd and on kvorum. After each, every member that is
//! not meant to be down must commit a write, and have the acknowledged ones.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb::PutRequest;
use kvorum_tests::cluster::{Cluster, call};
use kvorum_tests::member::{Member, ServerKind};
use kvorum_tests::process::{Process, TestDir};
use kvorum_tests::reference;
use kvorum_tests::requests::{get, incompressible};
use kvorum_tests::skip::can_unshare_or_skip;
use kvorum_tests::until::{until, until_async};
use rustix::process::Signal;

use crate::support::files::tree;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const BLOCK: usize = 4096;

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerLossWithDeadMember,
    TornWriteWithDeadMember,
    FrozenLeader,
    FullDiskThatIsFreed,
    /// All members stop, and start in this order.
    Restart([usize; 3]),
}

const FAULTS: [Fault; 7] = [
    Fault::PowerLossWithDeadMember,
    Fault::TornWriteWithDeadMember,
    Fault::FrozenLeader,
    Fault::FullDiskThatIsFreed,
    Fault::Restart([0, 1, 2]),
    Fault::Restart([2, 0, 1]),
    Fault::Restart([1, 2, 0]),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn serves_after_every_ordinary_fault_that_etcd_survives() {
    let Some(etcd) = reference::etcd() else {
        return;
    };
    if !can_unshare_or_skip("mount namespaces", "-rm") {
        return;
    }

    // etcd goes first, so that a fault that is not ordinary fails there.
    for new_member in [
        &(|dir: &TestDir| Member::etcd(&etcd, dir)) as &dyn Fn(&TestDir) -> Member,
        &Member::plain,
    ] {
        let mut site = SharedDiskCluster::start(new_member);
        for (round, fault) in FAULTS.into_iter().enumerate() {
            let down = site.inject(fault, round).await;

            let start = Instant::now();
            let up: Vec<_> = (0..3).filter(|index| Some(*index) != down).collect();
            site.wait_serving(&up, round).await;
            println!(
                "{:?}, {fault:?}: serves after {:.1?}",
                site.cluster.members[0].kind,
                start.elapsed()
            );

            if let Some(index) = down {
                site.cluster.kill(index);
                site.cluster.restart(index);
            }
        }
    }
}

/// Three members whose data directories share a small disk.
struct SharedDiskCluster {
    cluster: Cluster,
    /// Path of that disk outside of its mount namespace.
    disk: PathBuf,
    _namespace: Process,
}

impl SharedDiskCluster {
    fn start(new_member: &dyn Fn(&TestDir) -> Member) -> Self {
        let dir = TestDir::new("ordinary-faults");
        let mount = dir.path().display();
        let mut holder = Command::new("unshare");
        holder.args([
            "-rm",
            "sh",
            "-c",
            &format!(
                "mount -t tmpfs -o size=600m disk '{mount}' && echo mounted >&2 && exec sleep 3600"
            ),
        ]);
        let namespace = Process::spawn(holder, "unshare");
        until(|| {
            namespace
                .log()
                .contains("mounted")
                .then_some(())
                .ok_or("no mount")
        });

        let pid = namespace.pid().to_string();
        let enter = [
            "nsenter",
            "--user",
            "--mount",
            "--preserve-credentials",
            "--target",
            &pid,
        ];
        Self {
            cluster: Cluster::fixed([(); 3].map(|()| new_member(&dir).under(enter)))
                .with_default_election_timeout()
                .started(),
            disk: format!("/proc/{pid}/root{mount}").into(),
            _namespace: namespace,
        }
    }

    /// Returns the member that stays down.
    async fn inject(&mut self, fault: Fault, round: usize) -> Option<usize> {
        let leader = self.cluster.wait_for_stable_leader().await;
        let (survivor, dead) = ((leader + 1) % 3, (leader + 2) % 3);
        let url = self.cluster.members[leader].url();
        until_async(async || {
            call(
                &url,
                PutRequest::new("round", round.to_string()),
                CALL_TIMEOUT,
            )
            .await
        })
        .await;

        match fault {
            Fault::PowerLossWithDeadMember => {
                (0..3).for_each(|index| self.cluster.kill(index));
                [survivor, dead]
                    .into_iter()
                    .for_each(|index| self.cluster.spawn(index));
                Some(leader)
            }
            Fault::TornWriteWithDeadMember => {
                self.tear_write(leader).await;
                [leader, survivor]
                    .into_iter()
                    .for_each(|index| self.cluster.spawn(index));
                Some(dead)
            }
            Fault::FrozenLeader => {
                self.cluster.members[leader].process().signal(Signal::STOP);
                Some(leader)
            }
            Fault::FullDiskThatIsFreed => {
                self.fill_and_free(&url).await;
                None
            }
            Fault::Restart(order) => {
                order.into_iter().for_each(|index| self.cluster.kill(index));
                self.cluster.spawn(order[0]);
                self.cluster.restart(order[1]);
                self.cluster.restart(order[2]);
                None
            }
        }
    }

    /// Kills all members during a write that only the leader has, and takes its last blocks from the leader's log.
    async fn tear_write(&mut self, leader: usize) {
        let value = incompressible(2, 3 * BLOCK);
        for index in (0..3).filter(|index| *index != leader) {
            self.cluster.members[index].process().signal(Signal::STOP);
        }
        let url = self.cluster.members[leader].url();
        let unacknowledged = call(
            &url,
            PutRequest::new("torn", &value),
            Duration::from_millis(500),
        )
        .await;
        assert!(unacknowledged.is_err());
        (0..3).for_each(|index| self.cluster.kill(index));

        let name = self.cluster.members[leader].data_dir.file_name();
        let files = tree(&self.disk.join(name.expect("is below the disk")));
        let found = files.into_iter().find_map(|(path, bytes)| {
            let start = memchr::memmem::find(&bytes, value.as_bytes())?;
            Some((path, bytes, start.next_multiple_of(BLOCK)))
        });
        let (path, mut bytes, start) = found.expect("the leader has written the entry");
        bytes[start..start + 4 * BLOCK].fill(0);
        fs::write(path, bytes).expect("writes");
    }

    /// Writes to a full disk, and frees it again.
    async fn fill_and_free(&mut self, url: &str) {
        let filler = self.disk.join("filler");
        fill(&filler);
        for number in 0..8 {
            let large = PutRequest::new(format!("large/{number}"), incompressible(1, 1 << 20));
            let _may_fail = call(url, large, CALL_TIMEOUT).await;
        }
        fs::remove_file(filler).expect("exists");

        // etcd exits on a full disk, and needs its supervisor.
        if self.cluster.members[0].kind == ServerKind::Etcd {
            (0..3).for_each(|index| self.cluster.kill(index));
            (0..3).for_each(|index| self.cluster.spawn(index));
        }
    }

    async fn wait_serving(&self, members: &[usize], round: usize) {
        for index in members {
            let url = self.cluster.members[*index].url();
            until_async(async || call(&url, PutRequest::new("probe", ""), CALL_TIMEOUT).await)
                .await;

            let found = until_async(async || call(&url, get("round"), CALL_TIMEOUT).await).await;
            assert_eq!(found.kvs[0].value, round.to_string());
        }
    }
}

fn fill(path: &Path) {
    let mut zeros = fs::File::open("/dev/zero").expect("exists");
    let copied = std::io::copy(&mut zeros, &mut fs::File::create(path).expect("creates"));
    assert_eq!(
        copied.expect_err("has no end").kind(),
        std::io::ErrorKind::StorageFull
    );
}
