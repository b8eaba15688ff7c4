//! Runs the published Rust client (`etcd-client`) against one server and checks every response.
//!
//! Prints `ok NAME` or `FAIL NAME: reason` for each check. Exits with code 1 if any failed.

mod kv;
mod lease;
mod txn;
mod watch;

use std::{error::Error, fmt::Debug, future::Future, pin::Pin, process::ExitCode, time::Duration};

use etcd_client::{Client, DeleteOptions};

/// Far longer than any check takes, so reaching it means that the check is stuck.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type Outcome = Result<(), Box<dyn Error>>;
pub(crate) type Running<'a> = Pin<Box<dyn Future<Output = Outcome> + 'a>>;
pub(crate) type Check = (&'static str, fn(&mut Client) -> Running<'_>);

/// Names an async function as a check.
macro_rules! check {
    ($name:literal, $function:path) => {
        ($name, |client| Box::pin($function(client)))
    };
}
pub(crate) use check;

pub(crate) fn equal<T: PartialEq + Debug>(got: T, want: T) -> Outcome {
    if got == want {
        Ok(())
    } else {
        Err(format!("got {got:?}, want {want:?}").into())
    }
}

/// Checks that `result` is a gRPC error with exactly this message.
pub(crate) fn expect_error<T: Debug>(result: Result<T, etcd_client::Error>, text: &str) -> Outcome {
    match result {
        Err(etcd_client::Error::GRpcStatus(status)) => equal(status.message(), text),
        other => Err(format!("got {other:?}, want {text:?}").into()),
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let Some(endpoint) = std::env::args().nth(1) else {
        eprintln!("usage: rust-client HOST:PORT[,HOST:PORT...]");
        return ExitCode::from(2);
    };
    if let Err(error) = clear(&endpoint).await {
        println!("FAIL to delete the keys of an earlier run: {error}");
        return ExitCode::from(1);
    }

    let mut failed = false;
    for (name, run) in [kv::CHECKS, txn::CHECKS, watch::CHECKS, lease::CHECKS].concat() {
        match run_check(&endpoint, run).await {
            Ok(()) => println!("ok {name}"),
            Err(error) => {
                failed = true;
                println!("FAIL {name}: {error}");
            }
        }
    }

    ExitCode::from(u8::from(failed))
}

/// Deletes the keys of an earlier run against the same server, because the checks expect them not to exist.
async fn clear(endpoint: &str) -> Outcome {
    let mut client = connect(endpoint).await?;
    let prefix = DeleteOptions::new().with_prefix();
    client.delete("rs/", Some(prefix)).await?;
    Ok(())
}

async fn connect(endpoint: &str) -> Result<Client, etcd_client::Error> {
    Client::connect(endpoint.split(',').collect::<Vec<_>>(), None).await
}

async fn run_check(endpoint: &str, run: fn(&mut Client) -> Running<'_>) -> Outcome {
    let mut client = connect(endpoint).await?;
    tokio::time::timeout(TIMEOUT, run(&mut client)).await?
}
