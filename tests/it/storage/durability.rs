//! A put must not be acknowledged before its data is synced.
//!
//! The test traces the server's system calls. `strace` parses the trace, and `order` checks it.

mod order;
mod strace;

use std::fs;

use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::skip::program_or_skip;

use crate::support::compare::put;

const CLIENTS: usize = 8;
const PUTS: usize = 40;

/// The system calls that transfer or sync data. The trace includes their full buffers.
const CALLS: &str = "trace=read,readv,recvfrom,recvmsg,write,writev,sendto,sendmsg,pwrite64,pwritev,pwritev2,\
                     fsync,fdatasync,open,openat,openat2";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn syncs_before_responding() {
    let Some(program) = program_or_skip("strace") else {
        return;
    };

    let dir = TestDir::new("sync-trace");
    let trace = dir.path().join("trace");
    let mut server = Member::plain(&dir);
    let args = [
        "-f",
        "-yy",
        "-xx",
        "-s",
        "1000000",
        "-e",
        "signal=none",
        "-e",
        CALLS,
        "-o",
    ];
    server.wrapper.push(program.display().to_string());
    server.wrapper.extend(args.map(str::to_owned));
    server.wrapper.push(trace.display().to_string());

    server.start();
    let mut clients = Vec::new();
    for client in 0..CLIENTS {
        let rpc = server.rpc().await;
        clients.push(tokio::spawn(async move {
            for number in 0..PUTS {
                rpc.call(put(&name(client, number), "v"))
                    .await
                    .expect("put");
            }
        }));
    }

    for client in clients {
        client.await.expect("a client does not panic");
    }

    server.terminate();
    let text = fs::read_to_string(&trace).expect("strace wrote its trace");
    let calls = strace::parse(&text);
    let names: Vec<String> = (0..CLIENTS)
        .flat_map(|client| (0..PUTS).map(move |number| name(client, number)))
        .collect();
    let data_dir = server.data_dir.display().to_string();
    match order::check(&calls, &data_dir, &names) {
        Ok(()) => println!(
            "{} replies, each after its sync; {} calls",
            names.len(),
            calls.len()
        ),
        Err(error) => panic!("{error}"),
    }
}

/// A key that cannot be part of another one.
fn name(client: usize, number: usize) -> String {
    format!("sync-trace-{client:02}-{number:04}-")
}
