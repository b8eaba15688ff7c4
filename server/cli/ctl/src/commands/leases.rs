//! `lease`: grant, revoke, renew and show leases.

use std::time::Duration;

use clap::{Args, Subcommand};
use kvorum_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, ResponseHeader,
};
use prost::Name;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::StreamExt as _;

use crate::commands::keys::parse_lease;
use crate::failure::{BAD_CONNECTION, Failure};
use crate::output::go_text::NumError;
use crate::output::printer::{Fields, Format, Printer, print};
use crate::session::{Client, Link, Session};

/// Limits of the time after which a renewal is repeated on another member.
const RENEWAL_TIMEOUT_MIN: Duration = Duration::from_millis(500);
const RENEWAL_TIMEOUT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub(crate) enum Lease {
    /// Create a lease and print its ID
    Grant {
        /// TTL in seconds
        #[arg(value_name = "TTL")]
        args: Vec<String>,
    },
    /// Revoke a lease and delete its keys
    Revoke(Id),
    /// Show the remaining TTL of a lease
    Timetolive {
        #[command(flatten)]
        id: Id,
        /// Also show the attached keys
        #[arg(long)]
        keys: bool,
    },
    /// List all leases
    List,
    /// Keep a lease alive until it is revoked
    KeepAlive {
        #[command(flatten)]
        id: Id,
        /// Renew the lease once and exit
        #[arg(long)]
        once: bool,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Id {
    /// Lease ID in hexadecimal
    #[arg(value_name = "LEASE")]
    args: Vec<String>,
}

impl Id {
    fn parse(&self, missing: &str) -> Result<i64, Failure> {
        let [id] = self.args.as_slice() else {
            return Err(Failure::bad_args(missing));
        };
        let bad = |e| Failure::bad_args(format!("bad lease ID arg ({e}), expecting ID in Hex"));
        parse_lease(id).map_err(bad)
    }
}

impl Lease {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Grant { args } => grant(session, &args).await,
            Self::Revoke(id) => revoke(session, &id).await,
            Self::Timetolive { id, keys } => time_to_live(session, &id, keys).await,
            Self::List => list(session).await,
            Self::KeepAlive { id, once } => keep_alive(session, &id, once).await,
        }
    }
}

async fn grant(session: &Session, args: &[String]) -> Result<(), Failure> {
    let [ttl] = args else {
        return Err(Failure::bad_args("lease grant command needs TTL argument"));
    };

    let bad = |e| Failure::bad_args(format!("bad TTL ({})", NumError::new("ParseInt", ttl, &e)));
    let ttl = ttl.parse().map_err(bad)?;
    let client = session.connect().await?;
    let request = LeaseGrantRequest { ttl, id: 0 };
    let granted = client
        .call(client.lease().lease_grant(request))
        .await
        .map_err(|e| with_context("failed to grant lease", e))?;
    let id = granted.id;

    let ttl = granted.ttl;
    let text = format!("lease {id:016x} granted with TTL({ttl}s)\n");
    let header = granted.header.as_ref();
    show_ttl(session.printer, &granted, header, id, ttl, text)
}

/// Prints a response that contains a lease ID and TTL.
fn show_ttl(
    printer: Printer,
    response: &impl Name,
    header: Option<&ResponseHeader>,
    id: i64,
    ttl: i64,
    simple: String,
) -> Result<(), Failure> {
    let fields = |fields: Fields| Some(fields.header(header).lease("ID", id).line("TTL", ttl));
    printer.show(response, || simple, fields)
}

fn with_context(context: &str, failure: Failure) -> Failure {
    let text = format!("{context} ({})", failure.text);
    Failure { text, ..failure }
}

async fn revoke(session: &Session, id: &Id) -> Result<(), Failure> {
    let id = id.parse("lease revoke command needs 1 argument")?;
    let client = session.connect().await?;
    let request = LeaseRevokeRequest { id };
    let revoked = client
        .call(client.lease().lease_revoke(request))
        .await
        .map_err(|e| with_context("failed to revoke lease", e))?;
    session.printer.show(
        &revoked,
        || format!("lease {id:016x} revoked\n"),
        |fields| Some(fields.header(revoked.header.as_ref())),
    )
}

async fn time_to_live(session: &Session, id: &Id, keys: bool) -> Result<(), Failure> {
    let id = id.parse("lease timetolive command needs lease ID as argument")?;
    let mut link = session.link().await?;
    let request = LeaseTimeToLiveRequest { id, keys };
    let response = link
        .retry_briefly(async |client| {
            client
                .call(client.lease().lease_time_to_live(request))
                .await
        })
        .await
        .map_err(|e| e.with_code(BAD_CONNECTION))?;
    session.printer.show(
        &response,
        || simple_time_to_live(&response, keys),
        |fields| {
            let fields = fields
                .header(response.header.as_ref())
                .lease("ID", response.id)
                .line("TTL", response.ttl)
                .line("GrantedTTL", response.granted_ttl);
            Some(fields.each(&response.keys, |fields, key| fields.quoted("Key", key)))
        },
    )
}

fn simple_time_to_live(response: &LeaseTimeToLiveResponse, keys: bool) -> Vec<u8> {
    if response.granted_ttl == 0 && response.ttl == -1 {
        return format!("lease {:016x} already expired\n", response.id).into();
    }

    let mut out = format!(
        "lease {:016x} granted with TTL({}s), remaining({}s)",
        response.id, response.granted_ttl, response.ttl
    )
    .into_bytes();
    if keys {
        out.extend(b", attached keys([");
        out.extend(response.keys.join(&b" "[..]));
        out.extend(b"])");
    }

    out.push(b'\n');
    out
}

async fn list(session: &Session) -> Result<(), Failure> {
    let client = session.connect().await?;
    let leases = client
        .call(client.lease().lease_leases(LeaseLeasesRequest {}))
        .await
        .map_err(|e| e.with_code(BAD_CONNECTION))?;
    session.printer.show(
        &leases,
        || {
            let ids = leases
                .leases
                .iter()
                .map(|lease| format!("{:016x}\n", lease.id));
            format!(
                "found {} leases\n{}",
                leases.leases.len(),
                ids.collect::<String>()
            )
        },
        |fields| {
            let fields = fields.header(leases.header.as_ref());
            Some(fields.each(&leases.leases, |fields, lease| fields.lease("ID", lease.id)))
        },
    )
}

async fn keep_alive(session: &Session, id: &Id, once: bool) -> Result<(), Failure> {
    let id = id.parse("lease keep-alive command needs lease ID as argument")?;
    let printer = session.printer;
    let mut link = session.link().await?;
    let renewed = link
        .retry_briefly(async |client| renew_once(client, id).await)
        .await
        .map_err(|e| e.with_code(BAD_CONNECTION))?;

    if renewed.ttl > 0 {
        show_renewed(printer, &renewed)?;
        if once {
            return Ok(());
        }

        sleep(Duration::from_secs(renewed.ttl.unsigned_abs()) / 3).await;
        let renewing = keep_renewing(link, id, renewed.ttl, |renewed, _| {
            show_renewed(printer, renewed)
        });
        renewing.await.map_err(|e| e.with_code(BAD_CONNECTION))?;
    } else if once {
        return Err(Failure::new(
            BAD_CONNECTION,
            "etcdserver: requested lease not found",
        ));
    }

    match printer.format {
        Format::Simple => print(format!("lease {id:016x} expired or revoked.\n")),
        _ => Ok(()),
    }
}

fn show_renewed(printer: Printer, renewed: &LeaseKeepAliveResponse) -> Result<(), Failure> {
    let id = renewed.id;
    let ttl = renewed.ttl;
    let text = format!("lease {id:016x} keepalived with TTL({ttl})\n");
    show_ttl(printer, renewed, renewed.header.as_ref(), id, ttl, text)
}

/// Renews a lease once. The TTL in the response is 0 if the lease has expired or was revoked.
async fn renew_once(client: &Client, id: i64) -> Result<LeaseKeepAliveResponse, Failure> {
    let requests = tokio_stream::once(LeaseKeepAliveRequest { id }).chain(tokio_stream::pending());
    let mut responses = client
        .wait(client.lease().lease_keep_alive(requests))
        .await?;
    let response = client.next(&mut responses).await?;
    response.ok_or_else(|| Failure::transient("the keep-alive stream ended"))
}

/// Renews a lease three times per TTL, on whichever member responds, until it has expired or was revoked.
///
/// `ttl_s` is the expected TTL. `on_renewed` gets each response, and the time at which its request was sent.
pub(crate) async fn keep_renewing(
    mut link: Link<'_>,
    id: i64,
    mut ttl_s: i64,
    mut on_renewed: impl FnMut(&LeaseKeepAliveResponse, Instant) -> Result<(), Failure>,
) -> Result<(), Failure> {
    loop {
        // A frozen member must leave time for attempts on the others.
        let share = Duration::from_secs(ttl_s.unsigned_abs()) / 6;
        let limit = share.clamp(RENEWAL_TIMEOUT_MIN, RENEWAL_TIMEOUT_MAX);
        let renewing = link.retry(async |client| {
            let sent = Instant::now();
            let response = timeout(limit, renew_once(client, id)).await;
            Ok((response.map_err(|_| Failure::timeout())??, sent))
        });

        let (renewed, sent) = renewing.await?;
        if renewed.ttl <= 0 {
            return Ok(());
        }
        on_renewed(&renewed, sent)?;

        ttl_s = renewed.ttl;
        sleep_until(sent + Duration::from_secs(ttl_s.unsigned_abs()) / 3).await;
    }
}
