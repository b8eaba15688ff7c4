//! Three members of one cluster with its own CA, on loopback.

use kvorum_tests::process::TestDir;
use kvorum_tests::until::until_async;

use super::{Member, MemberFlags, join, text, token_of};

pub(crate) struct TestCluster {
    pub(crate) options: Vec<MemberFlags>,
    pub(crate) members: Vec<Member>,
}

impl TestCluster {
    /// Starts the members with the given flags and waits until all are voters and have their certificates.
    pub(crate) async fn start(dir: &TestDir, flags: &[&str]) -> Self {
        let mut cluster = Self {
            options: Vec::new(),
            members: Vec::new(),
        };
        for name in ["a", "b", "c"] {
            let mut options = MemberFlags::new(dir, name);
            options.extra_flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
            if let Some(first) = cluster.members.first() {
                let line = first.run_ok(&["token", "create"]);
                let joined = join(token_of(&line), &options);
                assert!(joined.status.success(), "{}", text(&joined));
            }

            cluster.members.push(options.start());
            cluster.options.push(options);
            cluster.settled(cluster.members.len()).await;
        }

        cluster
    }

    /// Waits until `count` members are voters and have reported their certificates.
    async fn settled(&self, count: usize) {
        until_async(async || {
            let status = self.members[0].run_cli(&["ca", "status"]);
            let list = self.members[0].run_cli(&["member", "list"]);
            let status = text(&status);
            let list = text(&list);
            let nodes = status.lines().filter(|line| line.starts_with("member "));
            let voters = list.lines().filter(|line| line.ends_with("voter"));
            let is_settled =
                nodes.count() == count && voters.count() == count && self.have_admins();
            is_settled.then_some(()).ok_or((status, list))
        })
        .await;
    }

    /// Waits until the cluster lists a certificate. A member reports its admin certificate shortly after issuing it.
    pub(crate) async fn wait_until_listed(&self, serial: &str) {
        until_async(async || {
            let list = text(&self.members[0].run_cli(&["cert", "list"]));
            let is_listed = list.lines().any(|line| line.starts_with(serial));
            is_listed.then_some(()).ok_or(list)
        })
        .await;
    }

    /// Returns `true` if every member has its admin key.
    fn have_admins(&self) -> bool {
        self.members
            .iter()
            .all(|member| member.pki("admin.key").exists())
    }

    pub(crate) fn logs(&self) -> String {
        let last = |member: &Member| {
            let log = member.server.log();
            let lines: Vec<&str> = log.lines().collect();
            lines[lines.len().saturating_sub(25)..].join("\n")
        };
        let all = self.members.iter().map(last);
        all.collect::<Vec<_>>().join("\n---\n")
    }
}
