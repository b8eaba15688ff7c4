//! Leases and locks of a store, for the console.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kvorum_console_api::LockReport;
use kvorum_member::{AuthInfo, ClientOrigin, Error};
use kvorum_proto::etcdserverpb as pb;

use crate::store::access::LeaseAccess;
use crate::store::member::MemberStoreAccess;

impl LeaseAccess for MemberStoreAccess {
    fn locks(&self, by: AuthInfo) -> BoxFuture<'_, Result<LockReport, Error>> {
        let handle = self.handle.clone();
        let by = self.current(by);
        Box::pin(async move {
            // Visits every key.
            let report = tokio::task::spawn_blocking(move || handle.lock_report(&by));
            report.await.unwrap_or(Err(Error::Stopped))
        })
    }

    fn grant_lease(&self, by: AuthInfo, id: i64, ttl_s: i64) -> BoxFuture<'_, Result<i64, Error>> {
        Box::pin(async move {
            let request = pb::LeaseGrantRequest { ttl: ttl_s, id };
            let granted = self.handle.lease_grant(&self.current(by), request).await?;
            Ok(granted.id)
        })
    }

    fn renew_lease(
        &self,
        by: AuthInfo,
        client: ClientOrigin,
        id: i64,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let by = self.current(by);
            let client = Arc::new(client);
            let request = pb::LeaseKeepAliveRequest { id };
            let renewed = self.handle.lease_keep_alive(&by, &client, request).await?;
            match renewed.ttl {
                0 => Err(Error::LeaseNotFound),
                _ => Ok(()),
            }
        })
    }

    fn revoke_lease(&self, by: AuthInfo, id: i64) -> BoxFuture<'_, Result<Vec<Vec<u8>>, Error>> {
        Box::pin(async move {
            let by = self.current(by);
            let look = pb::LeaseTimeToLiveRequest { id, keys: true };
            // Without permission to read the keys, the lease may still be revoked.
            let found = self.handle.lease_time_to_live(&by, look).await;
            let request = pb::LeaseRevokeRequest { id };
            self.handle.lease_revoke(&by, request).await?;
            let keys = found.map(|found| found.keys).unwrap_or_default();
            Ok(keys.into_iter().map(Vec::from).collect())
        })
    }
}
