//! `lock` and `elect`: hold a lock or leadership while this process or a command runs.

mod queue;

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::mem;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::ffi::OsStringExt as _;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use kvorum_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, RangeResponse};
use kvorum_proto::v3electionpb::LeaderRequest;
use tokio::time::{Instant, sleep_until};
use tonic::Code;

use crate::commands::keys::show_range;
use crate::commands::leases::keep_renewing;
use crate::commands::watch::requiring_leader;
use crate::failure::Failure;
use crate::guard;
use crate::session::{Link, Session};
use crate::signals::Signals;

/// TTL of an election's lease, in seconds.
const ELECTION_TTL: i64 = 60;

#[derive(Args, Debug)]
pub(crate) struct Lock {
    /// Lock name, and an optional command to run while holding it. Use -- before a command with options
    #[arg(value_name = "NAME [COMMAND]")]
    args: Vec<OsString>,
    /// Session TTL in seconds; the lock is released after this time if this host fails
    #[arg(long, default_value = "10")]
    ttl: i64,
}

impl Lock {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut args = self.args.into_iter();
        let name = args.next().ok_or_else(|| {
            Failure::bad_args("lock takes a lock name argument and an optional command to execute")
        })?;
        let command: Vec<OsString> = args.collect();

        // As in etcd's client, a non-positive TTL selects the default.
        let ttl = if self.ttl > 0 { self.ttl } else { ELECTION_TTL };
        with_lease(session, ttl, async |link, lease, signals| {
            let locked = tokio::select! {
                locked = queue::acquire(link, name.as_bytes(), lease, Bytes::new()) => locked?,
                () = signals.next() => return Ok(()),
            };
            if command.is_empty() {
                show_range(session.printer, &locked)?;
                signals.next().await;
                return Ok(());
            }

            // A signal ends neither the command nor the lock.
            let key = OsStr::from_bytes(&locked.kvs[0].key);
            let revision = locked.header.as_ref().map_or(0, |header| header.revision);
            let revision = OsString::from(revision.to_string());
            let variables = [("ETCD_LOCK_KEY", key), ("ETCD_LOCK_REV", &revision)];
            match guard::run(&command, variables).await? {
                0 => Ok(()),
                code => Err(Failure::new(code, format!("exit status {code}"))),
            }
        })
        .await
    }
}

#[derive(Args, Debug)]
pub(crate) struct Elect {
    /// Election name, and the value to publish when elected
    #[arg(value_name = "NAME [PROPOSAL]")]
    args: Vec<OsString>,
    /// Observe the leaders instead of campaigning
    #[arg(short, long)]
    listen: bool,
}

impl Elect {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut args = self.args.into_iter().map(|arg| arg.into_vec().into());
        match (args.next(), args.next(), args.next()) {
            (Some(name), None, None) if self.listen => observe(session, name).await,
            (Some(_), None, None) => Err(Failure::bad_args("no proposal argument but -l not set")),
            (Some(_), Some(_), None) if self.listen => {
                Err(Failure::bad_args("proposal given but -l is set"))
            }
            (Some(name), Some(value), None) => campaign(session, name, value).await,
            _ => Err(Failure::bad_args(
                "elect takes one election name argument and an optional proposal argument",
            )),
        }
    }
}

async fn observe(session: &Session, name: Bytes) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let mut link = session.link().await?;
    let mut shown = None;
    let observed = link.retry(async |client| {
        let request = requiring_leader(LeaderRequest { name: name.clone() });
        let mut leaders = client.wait(client.election().observe(request)).await?;
        while let Some(leader) = client.next(&mut leaders).await? {
            // A new stream starts with the current leader.
            if mem::replace(&mut shown, leader.kv.clone()) == leader.kv {
                continue;
            }

            let response = RangeResponse {
                header: leader.header,
                kvs: leader.kv.into_iter().collect(),
                ..Default::default()
            };
            show_range(session.printer, &response)?;
        }

        Err(Failure::transient("elect: observer lost"))
    });

    tokio::select! {
        result = observed => result,
        () = signals.next() => Ok(()),
    }
}

async fn campaign(session: &Session, name: Bytes, value: Bytes) -> Result<(), Failure> {
    with_lease(session, ELECTION_TTL, async |link, lease, signals| {
        tokio::select! {
            won = queue::acquire(link, &name, lease, value) => show_range(session.printer, &won?)?,
            () = signals.next() => return Ok(()),
        }
        signals.next().await;
        Ok(())
    })
    .await
}

/// Runs `work` with a lease that is kept alive, and then revokes the lease with its keys.
///
/// The lease lasts at least its TTL from the time at which an acknowledged request was sent. `work` is dropped before that
/// time ends, whether or not a member can be reached.
async fn with_lease(
    session: &Session,
    ttl: i64,
    work: impl AsyncFnOnce(&mut Link<'_>, i64, &mut Signals) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut link = session.link().await?;
    let mut signals = Signals::listen()?;
    let granting = link.retry_briefly(async |client| {
        let (sent, request) = (Instant::now(), LeaseGrantRequest { ttl, id: 0 });
        Ok((
            client.call(client.lease().lease_grant(request)).await?,
            sent,
        ))
    });
    let (lease, sent) = granting.await?;

    let deadline = Cell::new(safe_until(sent, lease.ttl));
    let renewing = keep_renewing(link.clone(), lease.id, lease.ttl, |renewed, sent| {
        deadline.set(safe_until(sent, renewed.ttl));
        Ok(())
    });
    let expiring = async {
        while Instant::now() < deadline.get() {
            sleep_until(deadline.get()).await;
        }
    };

    let expired = Err(Failure::error("session expired"));
    let result = tokio::select! {
        // After a pause of this process, the command must not even start.
        biased;
        () = expiring => return expired,
        ended = renewing => return ended.and(expired),
        result = work(&mut link, lease.id, &mut signals) => result,
    };

    let request = LeaseRevokeRequest { id: lease.id };

    // The link has been idle and its member may have frozen since, so connect anew.
    let revoking =
        session.repeatable(
            async |client| match client.lease().lease_revoke(request).await {
                // An earlier attempt has succeeded.
                Err(status) if status.code() == Code::NotFound => Ok(()),
                Err(status) => Err(client.failure(&status).await),
                Ok(_) => Ok(()),
            },
        );
    result.and(revoking.await)
}

/// Returns the time until which a lease can be relied on. The margin covers the drift of clocks and killing a command.
fn safe_until(sent: Instant, ttl_s: i64) -> Instant {
    let ttl = Duration::from_secs(ttl_s.unsigned_abs());
    sent + ttl - ttl / 10
}
