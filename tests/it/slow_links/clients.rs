//! Makes the calls with etcd's Go client, which repeats some of them by itself, or with tonic, which repeats none.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread;

use futures_util::future::join_all;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_tests::requests::{put, range};
use kvorum_tests::rpc::Rpc;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tonic::Status;

use super::work::{Call, Kind};

/// The number and the total size of the values that a call has written or returned, or its error.
pub(super) type Outcome = Result<(usize, usize), String>;

pub(super) enum Client {
    Go(GoClient),
    Tonic(Rpc),
}

impl Client {
    /// Makes the calls concurrently.
    pub(super) async fn run(&mut self, calls: &[Call]) -> Vec<Outcome> {
        match self {
            Self::Go(client) => client.run(calls).await,
            Self::Tonic(rpc) => {
                let tasks = calls.iter().cloned().map(|call| {
                    let rpc = rpc.clone();
                    tokio::spawn(async move { run_call(&rpc, &call).await })
                });
                let ended = join_all(tasks).await.into_iter();
                ended.map(|outcome| outcome.expect("no panic")).collect()
            }
        }
    }
}

/// A process that runs `tests/clients/go/bursts.go`.
pub(super) struct GoClient {
    process: Child,
    lines: mpsc::UnboundedReceiver<String>,
}

impl GoClient {
    pub(super) fn start(program: &Path, address: &str) -> Self {
        let mut command = Command::new(program);
        command.args(["bursts", address]);
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = spawned.expect("the client is built");
        let lines = read_lines(process.stdout.take().expect("piped"));
        Self { process, lines }
    }

    async fn run(&mut self, calls: &[Call]) -> Vec<Outcome> {
        let encode = |call: &Call| {
            let kind = format!("{:?}", call.kind).to_lowercase();
            json!({"kind": kind, "key": call.key, "count": call.count, "bytes": call.bytes})
        };
        let line = format!("{}\n", calls.iter().map(encode).collect::<Value>());
        let input = self.process.stdin.as_mut().expect("piped");
        input.write_all(line.as_bytes()).expect("the client runs");

        let line = self.lines.recv().await.expect("the client runs");
        let outcomes: Vec<Value> = serde_json::from_str(&line).expect(&line);
        let decode = |outcome: &Value| {
            let number = |name| outcome[name].as_u64().expect("a number") as usize;
            match outcome["error"].as_str() {
                Some(error) => Err(error.to_owned()),
                None => Ok((number("count"), number("bytes"))),
            }
        };
        outcomes.iter().map(decode).collect()
    }
}

impl Drop for GoClient {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn read_lines(output: ChildStdout) -> mpsc::UnboundedReceiver<String> {
    let (sender, lines) = mpsc::unbounded_channel();
    thread::spawn(move || {
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        lines.try_for_each(|line| sender.send(line))
    });
    lines
}

/// Makes one call with tonic.
pub(super) async fn run_call(rpc: &Rpc, call: &Call) -> Outcome {
    let outcome = try_call(rpc, call).await;
    outcome.map_err(|status| format!("{status:?}"))
}

async fn try_call(rpc: &Rpc, call: &Call) -> Result<(usize, usize), Status> {
    let prefix = prefix_range(&call.key);
    let pairs = match call.kind {
        Kind::Put => {
            rpc.call(put(&call.key, &"v".repeat(call.bytes))).await?;
            return Ok((1, call.bytes));
        }
        Kind::List => rpc.call(prefix).await?.kvs,
        Kind::Take => {
            let request = pb::DeleteRangeRequest {
                key: prefix.key,
                range_end: prefix.range_end,
                prev_kv: true,
            };
            rpc.call(request).await?.prev_kvs
        }
        Kind::Watch => watch(rpc, prefix, call.count).await?,
    };
    Ok((pairs.len(), pairs.iter().map(|pair| pair.value.len()).sum()))
}

/// Returns a request for all keys with a prefix that ends in a slash.
pub(super) fn prefix_range(prefix: &str) -> pb::RangeRequest {
    range(prefix, &format!("{}0", prefix.trim_end_matches('/')))
}

async fn watch(rpc: &Rpc, keys: pb::RangeRequest, count: usize) -> Result<Vec<KeyValue>, Status> {
    let mut stream = rpc.open::<pb::WatchRequest>();
    let request = pb::WatchCreateRequest {
        key: keys.key,
        range_end: keys.range_end,
        start_revision: 1,
        ..Default::default()
    };
    stream.create(request).await;

    let mut pairs = Vec::new();
    while pairs.len() < count {
        let response = stream.next().await?;
        if response.canceled {
            return Err(Status::aborted(response.cancel_reason));
        }
        pairs.extend(response.events.into_iter().filter_map(|event| event.kv));
    }

    let is_ordered = pairs.is_sorted_by(|a, b| a.mod_revision < b.mod_revision);
    assert!(is_ordered, "repeated or reordered event");
    Ok(pairs)
}
