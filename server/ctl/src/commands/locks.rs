//! `lock` and `elect`: hold a lock or leadership while this process or a command runs.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::process::ExitStatusExt as _;

use clap::Args;
use kvorum_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, RangeResponse,
};
use kvorum_proto::v3electionpb::{CampaignRequest, LeaderRequest};
use kvorum_proto::v3lockpb::LockRequest;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use crate::commands::keys::show_range;
use crate::commands::leases::renew;
use crate::failure::{ERROR, Failure};
use crate::session::{Client, Session};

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
        let client = session.connect().await?;
        let command: Vec<OsString> = args.collect();

        // As in etcd's client, a non-positive TTL selects the default.
        let ttl = if self.ttl > 0 { self.ttl } else { ELECTION_TTL };
        with_lease(&client, ttl, async |lease| {
            let name = name.into_vec().into();
            let locked = client
                .wait(client.lock().lock(LockRequest { name, lease }))
                .await?;
            let [program, args @ ..] = command.as_slice() else {
                let key = get(&client, locked.key).await?;
                if key.kvs.is_empty() {
                    return Err(Failure::error("lock lost on init"));
                }
                show_range(session.printer, &key)?;
                return std::future::pending().await;
            };

            let revision = locked.header.map_or(0, |header| header.revision);
            let status = Command::new(program)
                .args(args)
                .env("ETCD_LOCK_KEY", OsString::from_vec(locked.key.into()))
                .env("ETCD_LOCK_REV", revision.to_string())
                .status()
                .await
                .map_err(|e| Failure::error(format!("{}: {e}", program.display())))?;
            match (status.code(), status.signal()) {
                (Some(0), _) => Ok(()),
                (Some(code), _) => {
                    let text = format!("exit status {code}");
                    Err(Failure::new(u8::try_from(code).unwrap_or(ERROR), text))
                }
                (None, _) => Err(Failure::error(status)),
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

async fn observe(session: &Session, name: bytes::Bytes) -> Result<(), Failure> {
    let client = session.connect().await?;
    let observed = async {
        let request = LeaderRequest { name };
        let mut leaders = client.wait(client.election().observe(request)).await?;
        while let Some(leader) = client.next(&mut leaders).await? {
            let response = RangeResponse {
                header: leader.header,
                kvs: leader.kv.into_iter().collect(),
                ..Default::default()
            };
            show_range(session.printer, &response)?;
        }

        Err(Failure::error("elect: observer lost"))
    };

    tokio::select! {
        result = observed => result,
        result = interrupted() => result,
    }
}

async fn campaign(
    session: &Session,
    name: bytes::Bytes,
    value: bytes::Bytes,
) -> Result<(), Failure> {
    let client = session.connect().await?;
    with_lease(&client, ELECTION_TTL, async |lease| {
        let request = CampaignRequest { name, lease, value };
        let won = client.wait(client.election().campaign(request)).await?;
        let key = won.leader.map(|leader| leader.key).unwrap_or_default();
        show_range(session.printer, &get(&client, key).await?)?;
        std::future::pending().await
    })
    .await
}

async fn get(client: &Client, key: bytes::Bytes) -> Result<RangeResponse, Failure> {
    let request = RangeRequest {
        key,
        ..Default::default()
    };
    client.call(client.kv().range(request)).await
}

/// Runs `work` with a lease that is kept alive. The lease and its keys are revoked on completion or on a signal.
async fn with_lease(
    client: &Client,
    ttl: i64,
    work: impl AsyncFnOnce(i64) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let request = LeaseGrantRequest { ttl, id: 0 };
    let id = client.call(client.lease().lease_grant(request)).await?.id;
    let result = tokio::select! {
        result = work(id) => result,
        result = interrupted() => result,
        result = renew(client, id, |_| Ok(true)) => {
            result?;
            return Err(Failure::error("session expired"));
        }
    };

    let revoked = client
        .call(client.lease().lease_revoke(LeaseRevokeRequest { id }))
        .await;
    result.and(revoked.map(drop))
}

/// Waits for SIGINT or SIGTERM.
async fn interrupted() -> Result<(), Failure> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}
