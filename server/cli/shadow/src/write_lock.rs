//! Exclusive write lock on the target. Two concurrent replicators would apply each change twice.

use std::convert::Infallible;
use std::time::Duration;

use kvorum_ctl::{Client, Failure};
use kvorum_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;

use crate::RETRY_DELAY;
use crate::call::{Interruption, call, try_call};

/// ID of the lease that represents the lock. A key would consume a revision that the source does not have.
pub(crate) const LOCK_LEASE_ID: i64 = 0x6b76_6f72_756d;
const TTL: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
/// Time after which the lease of a killed process has expired. Over twice the TTL, as a new leader resets all leases.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(35);

/// The write lock, with the time at which it expires.
pub(crate) struct WriteLock(Instant);

impl WriteLock {
    /// Acquires the lock, waiting for that of a killed process to expire.
    pub(crate) async fn acquire(target: &Client) -> Result<Self, Interruption> {
        let mut waiting_since = None;
        loop {
            let now = Instant::now();
            if grant(target).await? {
                return Ok(Self(now + TTL));
            }

            let waiting_since = *waiting_since.get_or_insert_with(|| {
                eprintln!(
                    "Another `kvorum migrate shadow` is writing to the target, or did so recently: waiting for its lock to expire"
                );
                Instant::now()
            });
            if waiting_since.elapsed() > ACQUIRE_TIMEOUT {
                return Err(Failure::error(
                    "another `kvorum migrate shadow` is writing to the target: stop it first, or each change would be applied twice",
                )
                .into());
            }

            sleep(RETRY_DELAY).await;
        }
    }

    /// Runs `work` while renewing the lock, and cancels it if the lock expires.
    pub(crate) async fn hold<T>(
        &mut self,
        target: &Client,
        work: impl Future<Output = Result<T, Interruption>>,
    ) -> Result<T, Interruption> {
        let renewal = async {
            while self.extend(target).await? {
                sleep(RENEWAL_INTERVAL).await;
            }
            Err(Interruption::Connection(
                "the write lock on the target expired".to_owned(),
            ))
        };
        tokio::select! {
            result = work => result,
            result = renewal => result,
        }
    }

    /// Keeps renewing the lock on a best-effort basis.
    pub(crate) async fn keep_alive(&mut self, target: &Client) -> Infallible {
        loop {
            // The caller has to continue even if the lock is lost.
            let _ = self.extend(target).await;
            sleep(RENEWAL_INTERVAL).await;
        }
    }

    /// Extends or reacquires the lock after a lost connection.
    pub(crate) async fn renew(&mut self, target: &Client) -> Result<(), Interruption> {
        if !self.extend(target).await? {
            // The lease may still exist if an earlier request of this process succeeded but its response was lost.
            *self = Self::acquire(target).await?;
        }
        Ok(())
    }

    /// Returns `false` if the lock has expired.
    async fn extend(&mut self, target: &Client) -> Result<bool, Interruption> {
        let now = Instant::now();
        // After the deadline, the lease may belong to another process.
        let is_extended = now < self.0
            && match timeout_at(self.0, keep_alive(target)).await {
                Ok(result) => result?,
                Err(_) => false,
            };
        self.0 = if is_extended { now + TTL } else { now };
        Ok(is_extended)
    }

    /// Releases the lock, so that another process need not wait for it to expire.
    pub(crate) async fn release(self, target: &Client) {
        if Instant::now() < self.0 {
            let request = LeaseRevokeRequest { id: LOCK_LEASE_ID };
            let _ = call(target.lease().lease_revoke(request)).await;
        }
    }
}

/// Returns `false` if the lease already exists.
async fn grant(target: &Client) -> Result<bool, Interruption> {
    let request = LeaseGrantRequest {
        id: LOCK_LEASE_ID,
        ttl: TTL.as_secs().cast_signed(),
    };
    match try_call(target.lease().lease_grant(request)).await? {
        Ok(_) => Ok(true),
        Err(status) if status.code() == Code::FailedPrecondition => Ok(false),
        Err(status) => Err(Interruption::of(&status)),
    }
}

/// Returns `false` if the lease has expired.
async fn keep_alive(target: &Client) -> Result<bool, Interruption> {
    let request = tokio_stream::once(LeaseKeepAliveRequest { id: LOCK_LEASE_ID });
    let mut renewed = call(target.lease().lease_keep_alive(request)).await?;
    let lease = renewed.message().await;
    let lease = lease.map_err(|status| Interruption::of(&status))?;
    Ok(lease.is_some_and(|lease| lease.ttl > 0))
}
