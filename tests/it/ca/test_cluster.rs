//! Three members of one cluster with its own CA, on loopback.

use kvorum_tests::process::TestDir;

use super::{Member, MemberFlags, join, text, token_of};
use crate::support::until::until_async;

pub(crate) struct TestCluster {
    pub(crate) places: Vec<MemberFlags>,
    pub(crate) members: Vec<Member>,
}

impl TestCluster {
    /// Starts the members with the given flags and waits until all are voters and have their certificates.
    pub(crate) async fn start(dir: &TestDir, flags: &[&str]) -> Self {
        let mut three = Self {
            places: Vec::new(),
            members: Vec::new(),
        };
        for name in ["a", "b", "c"] {
            let mut place = MemberFlags::new(dir, name);
            place.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
            if let Some(first) = three.members.first() {
                let line = first.told(&["token", "create"]);
                let joined = join(token_of(&line), &place);
                assert!(joined.status.success(), "{}", text(&joined));
            }

            three.members.push(place.start());
            three.places.push(place);
            three.settled(three.members.len()).await;
        }

        three
    }

    /// Waits until so many vote, and have told the cluster which certificate they show.
    async fn settled(&self, count: usize) {
        until_async(async || {
            let status = self.members[0].tool(&["ca", "status"]);
            let list = self.members[0].tool(&["member", "list"]);
            let status = text(&status);
            let list = text(&list);
            let nodes = status.lines().filter(|line| line.starts_with("member "));
            let voters = list.lines().filter(|line| line.ends_with("false"));
            let is_settled =
                nodes.count() == count && voters.count() == count && self.have_admins();
            is_settled.then_some(()).ok_or((status, list))
        })
        .await;
    }

    /// Waits until a certificate is on the cluster's list: a member tells of its administrator's a moment after it has
    /// made it.
    pub(crate) async fn lists(&self, serial: &str) {
        until_async(async || {
            let list = text(&self.members[0].tool(&["cert", "list"]));
            let has_it = list.lines().any(|line| line.starts_with(serial));
            has_it.then_some(()).ok_or(list)
        })
        .await;
    }

    /// Each machine can be administered.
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
