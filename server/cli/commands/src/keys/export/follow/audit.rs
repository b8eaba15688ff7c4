//! Reports an exporter's reads to the cluster, which audits those of masked values as it does for a single export.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use kvorum_admin_api::queries::ExportAuditQuery;
use kvorum_admin_api::{ErrorCode, endpoints};
use kvorum_ctl::{Credentials, Endpoint, FeedUpdate};
use tokio::time::timeout;

use super::retry::Warning;
use crate::client::{AdminClient, ClientError};

/// Time after which the feed gets its turn again, to leave a member that has stopped responding.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Audit {
    prefix: String,
    user: Option<Credentials>,
    /// Address and client of the feed's member. Another one may lag, and lack the keys that were read.
    member: Option<(String, Arc<AdminClient>)>,
    /// Revision up to which the reads are reported.
    reported: i64,
    unsupported: Warning,
}

impl Audit {
    pub(super) fn new(prefix: &[u8], user: Option<Credentials>) -> Self {
        Self {
            prefix: String::from_utf8_lossy(prefix).into_owned(),
            user,
            member: None,
            reported: 0,
            unsupported: Warning::default(),
        }
    }

    pub(super) fn observe(&mut self, update: &FeedUpdate) {
        if update.is_reset {
            self.reported = 0;
        }

        let known = self.member.as_ref().map(|(address, _)| address);
        let other = update
            .member
            .as_ref()
            .filter(|member| known != Some(&member.address));
        if let Some(member) = other {
            self.member = Some((member.address.clone(), Arc::new(self.client_of(member))));
        }
    }

    /// Returns the client of the feed's member.
    pub(super) fn member(&self) -> Option<Arc<AdminClient>> {
        self.member.as_ref().map(|(_, client)| Arc::clone(client))
    }

    fn client_of(&self, member: &Endpoint) -> AdminClient {
        let by_address = (!member.is_socket_only).then(|| member.clone());
        AdminClient::new(
            member.data_dir.clone(),
            Vec::from_iter(by_address),
            self.user.clone(),
        )
    }

    /// Reports the reads up to `revision`. After an error, their values must not be used yet.
    pub(super) async fn report(&mut self, revision: i64) -> Result<()> {
        let Some((_, client)) = self.member.as_ref().filter(|_| revision > self.reported) else {
            return Ok(());
        };

        let query = ExportAuditQuery {
            prefix: Some(self.prefix.clone()),
            after_revision: Some(self.reported),
            report: None,
        };
        let response = timeout(
            RESPONSE_TIMEOUT,
            client.notify(endpoints::AuditExport, &query),
        )
        .await;

        match response.context("the member does not respond")? {
            Ok(()) => self.reported = revision,
            // The server is etcd or an earlier release, or it offers this client only etcd's API.
            Err(
                ClientError::NoAdminApi(_)
                | ClientError::PermissionDenied { .. }
                | ClientError::Rejected {
                    code: ErrorCode::NotFound | ErrorCode::Forbidden,
                    ..
                },
            ) => {
                let problem = "the server offers this client no audit log, so it records neither reads of masked values nor rejected changes";
                self.unsupported.raise(problem.to_owned());
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
