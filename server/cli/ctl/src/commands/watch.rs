//! `watch`: prints key changes and optionally runs a command for each.

use std::env;
use std::ffi::OsString;
use std::io::{self, BufRead as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::sync::Arc;

use bytes::Bytes;
use clap::{Args, Parser};
use kvorum_proto::etcdserverpb::watch_request::RequestUnion;
use kvorum_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use kvorum_proto::mvccpb::Event;
use kvorum_proto::mvccpb::event::EventType;
use tokio::process::Command;
use tokio::sync::{broadcast, mpsc};
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};

use crate::commands::keys::{ZERO, prefix_end};
use crate::failure::{Failure, INTERRUPTED, INVALID_INPUT, describe_status};
use crate::flags;
use crate::output::go_text::{quote, split_words};
use crate::output::printer::{Fields, print};
use crate::session::{Client, Session};

#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Key, and optional exclusive range end [default: $ETCDCTL_WATCH_KEY and $ETCDCTL_WATCH_RANGE_END]
    #[arg(value_name = "KEY [RANGE_END]")]
    args: Vec<OsString>,
    /// Command to run for each change, with $ETCD_WATCH_KEY, _VALUE, _EVENT_TYPE and _REVISION
    #[arg(last = true, value_name = "COMMAND")]
    exec: Vec<OsString>,
    /// Read commands from standard input, one per line: `watch [options] KEY`, or `progress` for the current revision
    #[arg(short, long)]
    interactive: bool,
    /// Watch all keys with the prefix KEY
    #[arg(long)]
    prefix: bool,
    /// Revision to start at; 0 for the next revision
    #[arg(long, default_value = "0")]
    rev: i64,
    /// Also print the previous key-value pairs
    #[arg(long)]
    prev_kv: bool,
    /// Print the revision periodically while nothing changes
    #[arg(long)]
    progress_notify: bool,
}

impl Watch {
    pub(crate) async fn run(self, session: Session) -> Result<(), Failure> {
        let session = Arc::new(session);
        let (progress, _) = broadcast::channel(1);
        if self.interactive {
            return interactive(&session, &progress).await;
        }
        let watcher = self.watcher()?;
        watcher.follow(&session, progress.subscribe()).await?;
        Err(Failure::new(INTERRUPTED, "watch is canceled by the server"))
    }

    fn watcher(self) -> Result<Watcher, Failure> {
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        let range_end = variable("ETCDCTL_WATCH_RANGE_END");
        let args = match (variable("ETCDCTL_WATCH_KEY"), range_end) {
            (None, Some(end)) => {
                let end = quote(end.as_bytes());
                let text =
                    format!("ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end}");
                return Err(Failure::bad_args(text));
            }
            (Some(_), _) if !self.args.is_empty() => {
                return Err(Failure::bad_args(
                    "bad number of arguments (found conflicting environment key)",
                ));
            }
            (Some(key), end) => [key].into_iter().chain(end).collect(),
            (None, None) => self.args,
        };

        let mut args = args.into_iter().map(|arg| Bytes::from(arg.into_vec()));
        let (key, end) = match (args.next(), args.next(), args.next()) {
            (Some(_), Some(_), None) if self.prefix => {
                return Err(Failure::bad_args(
                    "`range_end` and `--prefix` are mutually exclusive",
                ));
            }
            // An empty prefix matches all keys.
            (Some(key), None, None) if self.prefix && key.is_empty() => (ZERO, ZERO),
            (Some(key), None, None) if self.prefix => {
                let end = prefix_end(&key);
                (key, end)
            }
            (Some(key), end, None) => (key, end.unwrap_or_default()),
            _ => return Err(Failure::bad_args("bad number of arguments")),
        };

        Ok(Watcher {
            request: WatchCreateRequest {
                key,
                range_end: end,
                start_revision: self.rev,
                progress_notify: self.progress_notify,
                prev_kv: self.prev_kv,
                ..Default::default()
            },
            exec: self.exec,
        })
    }
}

/// One input line of an interactive watch.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
enum Line {
    Watch(Watch),
    Progress,
}

async fn interactive(
    session: &Arc<Session>,
    progress: &broadcast::Sender<()>,
) -> Result<(), Failure> {
    let (sender, mut lines) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in io::stdin().lock().lines() {
            if sender.send(line).is_err() {
                break;
            }
        }
    });

    let mut watchers = JoinSet::new();
    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            Some(Ok(Err(failure))) = watchers.join_next() => return Err(failure),
        };
        let line = match line {
            Some(Ok(line)) => line,
            Some(Err(error)) => return Err(Failure::new(INVALID_INPUT, error)),
            None => {
                let text = "error reading watch request line: EOF";
                return Err(Failure::new(INVALID_INPUT, text));
            }
        };
        let words = split_words(&line).unwrap_or_default();
        match flags::parse(words.into_iter().map(OsString::from_vec)) {
            Ok(Line::Progress) => {
                // Ignored if there are no watchers.
                let _ = progress.send(());
            }
            Ok(Line::Watch(watch)) => {
                let watcher = watch.watcher()?;
                let session = Arc::clone(session);
                let progress = progress.subscribe();
                watchers.spawn(async move { watcher.follow(&session, progress).await });
            }
            Err(_) => eprintln!("Invalid command {line} (only support watch)"),
        }
    }
}

/// One watch, and the command to run for its events.
struct Watcher {
    request: WatchCreateRequest,
    exec: Vec<OsString>,
}

impl Watcher {
    /// Prints all events until the server cancels the watch. Resumes on any reachable member after a disconnect.
    async fn follow(
        mut self,
        session: &Session,
        mut progress: broadcast::Receiver<()>,
    ) -> Result<(), Failure> {
        let mut link = session.link().await?;
        loop {
            let Err(status) = self.stream(session, &link.client, &mut progress).await? else {
                return Ok(());
            };

            let failure = link.client.failure(&status).await;
            if !failure.is_transient {
                eprintln!("watch was canceled ({failure})");
                return Ok(());
            }

            eprintln!("Warning: {failure}; the watch will resume when a member is reachable");
            link.reconnect().await?;
        }
    }

    /// Prints all events of one stream. The inner error is the status that interrupted the stream.
    async fn stream(
        &mut self,
        session: &Session,
        client: &Client,
        progress: &mut broadcast::Receiver<()>,
    ) -> Result<Result<(), Status>, Failure> {
        let (requests, stream) = mpsc::unbounded_channel();
        let send = |union| {
            let request_union = Some(union);
            // Sending fails only if the stream has ended, which the response side reports.
            let _ = requests.send(WatchRequest { request_union });
        };
        send(RequestUnion::CreateRequest(self.request.clone()));

        let request = requiring_leader(UnboundedReceiverStream::new(stream));
        let mut responses = match client.watch().watch(request).await {
            Ok(responses) => responses.into_inner(),
            Err(status) => return Ok(Err(status)),
        };

        loop {
            let response = tokio::select! {
                response = responses.message() => response,
                Ok(()) = progress.recv() => {
                    send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
                    continue;
                }
            };
            match response {
                Ok(Some(response)) if response.created && !response.canceled => {
                    self.advance(&response)
                }
                Ok(Some(response)) => {
                    self.show(session, &response).await?;
                    if response.canceled {
                        return Ok(Ok(()));
                    }
                    self.advance(&response);
                }
                Ok(None) => return Ok(Err(Status::unavailable("the stream ended"))),
                Err(status) => return Ok(Err(status)),
            }
        }
    }

    /// Advances the start revision past this response, so that a resumed watch neither repeats nor skips events.
    fn advance(&mut self, response: &WatchResponse) {
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let start = &mut self.request.start_revision;
        match last {
            Some(kv) => *start = kv.mod_revision + 1,
            None if *start == 0 || !response.created => *start = (*start).max(revision + 1),
            None => {}
        }
    }

    async fn show(&self, session: &Session, response: &WatchResponse) -> Result<(), Failure> {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if response.canceled {
            eprintln!("watch was canceled ({})", cancel_reason(response));
        } else if response.events.is_empty() {
            print(format!("progress notify: {revision}\n"))?;
        }

        let printer = session.printer;
        let simple = || {
            let mut out = Vec::new();
            for event in &response.events {
                out.extend(format!("{}\n", event.r#type().as_str_name()).bytes());
                for kv in event.prev_kv.iter().chain(&event.kv) {
                    printer.key_value(kv, &mut out);
                }
            }
            out
        };
        printer.show(response, simple, |fields| {
            Some(fields_watch(fields, response))
        })?;
        for event in &response.events {
            self.execute(event, revision).await?;
        }

        Ok(())
    }

    /// Runs the command for an event.
    async fn execute(&self, event: &Event, revision: i64) -> Result<(), Failure> {
        let [program, args @ ..] = self.exec.as_slice() else {
            return Ok(());
        };

        let kv = event.kv.clone().unwrap_or_default();
        let result = Command::new(program)
            .args(args)
            .env("ETCD_WATCH_REVISION", revision.to_string())
            .env(
                "ETCD_WATCH_EVENT_TYPE",
                quote(event.r#type().as_str_name().as_bytes()),
            )
            .env("ETCD_WATCH_KEY", quote(&kv.key))
            .env("ETCD_WATCH_VALUE", quote(&kv.value))
            .status()
            .await;
        let reason = match result {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };

        let words = self
            .exec
            .iter()
            .map(|word| quote(word.as_bytes()))
            .collect::<Vec<_>>()
            .join(" ");
        Err(Failure::error(format!(
            "command [{words}] error ({reason})"
        )))
    }
}

/// Returns a streaming request that fails on a member without a leader, which would otherwise stay silent.
pub(crate) fn requiring_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request
        .metadata_mut()
        .insert("hasleader", MetadataValue::from_static("true"));
    request
}

/// Opens a stream with one watcher.
pub(crate) async fn open(
    client: &Client,
    create: WatchCreateRequest,
) -> Result<Streaming<WatchResponse>, Failure> {
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };

    // Keep the request stream open for the lifetime of the watch.
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    client
        .wait(client.watch().watch(requiring_leader(requests)))
        .await
}

fn cancel_reason(response: &WatchResponse) -> String {
    match (response.compact_revision, response.cancel_reason.as_str()) {
        (0, "") => "etcdserver: mvcc: required revision is a future revision".to_owned(),
        (0, reason) => describe_status(&Status::failed_precondition(reason)),
        _ => "etcdserver: mvcc: required revision has been compacted".to_owned(),
    }
}

fn fields_watch(fields: Fields, response: &WatchResponse) -> Fields {
    fields
        .header(response.header.as_ref())
        .each(&response.events, |fields, event| {
            let kind = EventType::as_str_name(&event.r#type());
            fields
                .line("Type", kind)
                .each(event.prev_kv.as_slice(), |fields, kv| {
                    fields.key_value("Prev", kv)
                })
                .each(event.kv.as_slice(), |fields, kv| fields.key_value("", kv))
        })
}
