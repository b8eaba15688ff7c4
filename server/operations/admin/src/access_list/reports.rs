//! What the members report about their listeners, and when each name and key was last used.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use kvorum_admin_api::MemberResponse;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::AuditEvent;
use kvorum_types::Timestamp;

use super::BY_PASSWORD;
use crate::context::Admin;
use crate::queries::{self, access::AccessReport};

/// The reports of all members, and what the audit log adds to them.
pub(super) struct Reports {
    /// The members that have responded, with their names.
    members: Vec<(String, AccessReport)>,
    pub(super) unreachable_members: Vec<String>,
    /// Time of each actor's latest successful event, in Unix seconds.
    audited: BTreeMap<String, i64>,
    /// Time of each user's latest sign-in with a password, in Unix seconds.
    signed_in: BTreeMap<String, i64>,
    /// Deletions of users and applications.
    deletions: Vec<AuditEvent>,
}

impl Reports {
    pub(super) async fn collect(admin: &Admin) -> Self {
        let mut members = Vec::new();
        let mut unreachable_members = Vec::new();
        for member in admin.queries.query_all(queries::Access).await {
            match member.response {
                MemberResponse::Report(report) => members.push((member.member_name, report)),
                MemberResponse::Missing(_) => unreachable_members.push(member.member_name),
            }
        }

        let mut audited = BTreeMap::new();
        let mut signed_in = BTreeMap::new();
        let mut deletions = Vec::new();
        let console = admin.member.console();
        for event in console
            .events(u64::MAX)
            .filter(|event| event.has_succeeded())
        {
            // The newest event comes first.
            audited.entry(event.actor.clone()).or_insert(unix_s(event));
            match AuditOperation::from_name(&event.operation) {
                Some(AuditOperation::UserSignedIn) if event.detail == BY_PASSWORD => {
                    signed_in
                        .entry(event.actor.clone())
                        .or_insert(unix_s(event));
                }
                Some(AuditOperation::UserDeleted | AuditOperation::ApplicationDeleted) => {
                    deletions.push(event.clone());
                }
                _ => {}
            }
        }

        Self {
            members,
            unreachable_members,
            audited,
            signed_in,
            deletions,
        }
    }

    /// Returns the names of the members whose report matches.
    pub(super) fn members_with(&self, is_match: impl Fn(&AccessReport) -> bool) -> Vec<String> {
        let matching = self.members.iter().filter(|(_, report)| is_match(report));
        matching.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the last connection of the key with this digest, in Unix seconds.
    pub(super) fn last_use_of_key(&self, sha256: &[u8]) -> Option<i64> {
        let digest = HEXLOWER.encode(sha256);
        let reports = self.members.iter();
        let uses = reports.filter_map(|(_, report)| report.keys.get(&digest));
        uses.max().copied()
    }

    /// Returns the last request or audited event under a name, in Unix seconds.
    pub(super) fn last_use_of_name(&self, name: &str) -> Option<i64> {
        let reports = self.members.iter();
        let requests = reports.filter_map(|(_, report)| report.users.get(name));
        self.latest_use(name, requests.chain(self.audited.get(name)))
    }

    /// Returns the last request or sign-in with a user's password, in Unix seconds.
    pub(super) fn last_use_of_password(&self, name: &str) -> Option<i64> {
        let reports = self.members.iter();
        let requests = reports.filter_map(|(_, report)| report.passwords.get(name));
        self.latest_use(name, requests.chain(self.signed_in.get(name)))
    }

    /// Returns the latest of `uses`. Those of a deleted user do not count for a later one of that name.
    fn latest_use<'a>(&self, name: &str, uses: impl Iterator<Item = &'a i64>) -> Option<i64> {
        let latest = *uses.max()?;

        let mut deletions = self.deletions.iter();
        let is_inherited =
            deletions.any(|event| unix_s(event) >= latest && event.changes_account(name));
        (!is_inherited).then_some(latest)
    }
}

fn unix_s(event: &AuditEvent) -> i64 {
    Timestamp::from_unix_ms(event.unix_ms).unix_s()
}
