//! Right to write to the target, which one program has at a time: two would copy each change twice.

use std::convert::Infallible;
use std::time::Duration;

use kvorum_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;

use super::RETRY_PAUSE;
use super::call::{Interruption, answer, call};
use crate::failure::Failure;
use crate::session::Client;

/// Id of the lease that stands for the right. A key would need a revision, which the source does not have.
pub(super) const LOCK: i64 = 0x6b76_6f72_756d;
const TTL: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
/// Time in which the lease of a killed program has ended. A new leader lets all leases last for their full time again.
const PATIENCE: Duration = Duration::from_secs(35);

/// Right to write to the target, until a point in time.
pub(super) struct WriteLock(Instant);

impl WriteLock {
    /// Gets the right. Waits for that of a killed program to end.
    pub(super) async fn acquire(target: &Client) -> Result<Self, Interruption> {
        let mut begin = None;
        loop {
            let now = Instant::now();
            if grant(target).await? {
                return Ok(Self(now + TTL));
            }

            let begin = *begin.get_or_insert_with(|| {
                eprintln!(
                    "Another `kvorum shadow` writes to the target, or one did a moment ago: waiting for its end"
                );
                Instant::now()
            });
            if begin.elapsed() > PATIENCE {
                return Err(Failure::error(
                    "another `kvorum shadow` writes to the target: end it first, as both would copy each change",
                )
                .into());
            }

            sleep(RETRY_PAUSE).await;
        }
    }

    /// Does work that writes to the target, and ends it if the right ends first.
    pub(super) async fn hold<T>(
        &mut self,
        target: &Client,
        work: impl Future<Output = Result<T, Interruption>>,
    ) -> Result<T, Interruption> {
        let keeping = async {
            while self.extend(target).await? {
                sleep(RENEWAL_INTERVAL).await;
            }
            Err(Interruption::Connection(
                "the target did not answer for a while".to_owned(),
            ))
        };
        tokio::select! {
            done = work => done,
            ended = keeping => ended,
        }
    }

    /// Keeps the right for as long as possible.
    pub(super) async fn keep(&mut self, target: &Client) -> Infallible {
        loop {
            // An error or the end of the right changes nothing for whoever must go on.
            let _ = self.extend(target).await;
            sleep(RENEWAL_INTERVAL).await;
        }
    }

    /// Gets the right again after a lost connection.
    pub(super) async fn renew(&mut self, target: &Client) -> Result<(), Interruption> {
        if !self.extend(target).await? {
            // If the lease exists, it can be from an earlier request of this program, whose response was lost.
            *self = Self::acquire(target).await?;
        }
        Ok(())
    }

    /// Returns `false` if the right has ended.
    async fn extend(&mut self, target: &Client) -> Result<bool, Interruption> {
        let now = Instant::now();
        // After that time, the lease may be another program's.
        let is_extended = now < self.0
            && match timeout_at(self.0, keep_alive(target)).await {
                Ok(is_kept) => is_kept?,
                Err(_) => false,
            };
        self.0 = if is_extended { now + TTL } else { now };
        Ok(is_extended)
    }

    /// Lets others write at once. Without this, they wait until the lease ends.
    pub(super) async fn release(self, target: &Client) {
        if Instant::now() < self.0 {
            let request = LeaseRevokeRequest { id: LOCK };
            let _released = call(target.lease().lease_revoke(request)).await;
        }
    }
}

/// Returns `false` if the lease exists.
async fn grant(target: &Client) -> Result<bool, Interruption> {
    let request = LeaseGrantRequest {
        id: LOCK,
        ttl: TTL.as_secs().cast_signed(),
    };
    match answer(target.lease().lease_grant(request)).await? {
        Ok(_) => Ok(true),
        Err(status) if status.code() == Code::FailedPrecondition => Ok(false),
        Err(status) => Err(Interruption::of(&status)),
    }
}

/// Returns `false` if the lease has ended.
async fn keep_alive(target: &Client) -> Result<bool, Interruption> {
    let request = tokio_stream::once(LeaseKeepAliveRequest { id: LOCK });
    let mut renewed = call(target.lease().lease_keep_alive(request)).await?;
    let lease = renewed.message().await;
    let lease = lease.map_err(|status| Interruption::of(&status))?;
    Ok(lease.is_some_and(|lease| lease.ttl > 0))
}
