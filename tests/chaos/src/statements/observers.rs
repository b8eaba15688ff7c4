//! The threads that fill the ledger while a scenario runs.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::hosts::Hosts;
use super::ledger::SharedLedger;
use super::rules::{Condition, Seconds};
use super::said::{Message, Span, now};
use crate::model::HostId;

/// Each status makes all members evaluate their checks, which limits the number of sites that fit on a host.
const STATUS_INTERVAL: Seconds = 4.0;
const WRITE_INTERVAL: Seconds = 2.0;
const RETRY_INTERVAL: Seconds = 0.5;
const ACCEPT_INTERVAL: Seconds = 0.1;

/// With this interval, the probe sees at least [`STALL_MIN`] of a stall that lasts for an election timeout.
const PROBE_INTERVAL: Seconds = 1.0;
const STALL_MIN: Seconds = 1.0;
/// The latency at which the manual lets a warning of a slow disk end.
const SLOW_SYNC_MIN: Seconds = 0.25;

/// Writes through a host, and records the acknowledgement. Returns the revision.
pub(super) fn write(hosts: &Hosts, ledger: &SharedLedger, host: HostId) -> Result<i64, String> {
    let start = now();
    let revision = hosts.put(host)?;
    let span = Span::new(start, now());

    ledger.with(|ledger| ledger.writes.push(span));
    Ok(revision)
}

#[derive(Debug, Default)]
pub(super) struct Observers {
    is_stopped: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Observers {
    /// `listener` receives the site's notifications and heartbeats.
    pub(super) fn start(hosts: &Hosts, ledger: &SharedLedger, listener: TcpListener) -> Self {
        let mut observers = Self::default();
        observers.repeat(status_poller(hosts.clone(), ledger.clone()));
        observers.repeat(readiness_poller(hosts.clone(), ledger.clone()));
        observers.repeat(client(hosts.clone(), ledger.clone()));
        observers.repeat(receiver(listener, ledger.clone()));

        let file = File::create(hosts.dir.join("probe")).expect("failed to create a file");
        observers.repeat(host_probe(file, ledger.clone()));
        observers
    }

    /// Repeats a step in a thread. The step returns the delay before the next one.
    fn repeat(&mut self, mut step: impl FnMut() -> Seconds + Send + 'static) {
        let is_stopped = Arc::clone(&self.is_stopped);
        self.threads.push(thread::spawn(move || {
            while !is_stopped.load(Ordering::Relaxed) {
                thread::park_timeout(Duration::from_secs_f64(step()));
            }
        }));
    }

    /// Waits until all threads have ended. Returns `false` if one has panicked.
    pub(super) fn stop(&mut self) -> bool {
        self.is_stopped.store(true, Ordering::Relaxed);

        let mut is_intact = true;
        for handle in self.threads.drain(..) {
            handle.thread().unpark();
            is_intact &= handle.join().is_ok();
        }
        is_intact
    }
}

/// Returns the running host whose turn it is.
fn pick_running(ledger: &SharedLedger, turn: usize) -> Option<HostId> {
    ledger.with(|ledger| {
        let position = turn.checked_rem(ledger.running.len())?;
        ledger.running.iter().nth(position).copied()
    })
}

fn status_poller(hosts: Hosts, ledger: SharedLedger) -> impl FnMut() -> Seconds {
    let mut turn = 0;
    move || {
        turn += 1;
        if let Some(host) = pick_running(&ledger, turn) {
            let sample = hosts.sample(host);
            ledger.with(|ledger| ledger.samples.push(sample));
        }
        STATUS_INTERVAL
    }
}

/// Ends the start of each host once it is ready.
fn readiness_poller(hosts: Hosts, ledger: SharedLedger) -> impl FnMut() -> Seconds {
    move || {
        for host in ledger.with(|ledger| ledger.running.clone()) {
            let starting = Condition::Starting(host);
            if ledger.with(|ledger| ledger.holds(starting))
                && hosts.monitor(host, "/readyz").is_ok()
            {
                ledger.with(|ledger| ledger.end(starting, now()));
            }
        }
        RETRY_INTERVAL
    }
}

/// Writes through one host, and moves on to the next one after a failure.
fn client(hosts: Hosts, ledger: SharedLedger) -> impl FnMut() -> Seconds {
    let mut turn = 0;
    move || {
        let host = pick_running(&ledger, turn);
        if host.is_some_and(|host| write(&hosts, &ledger, host).is_ok()) {
            WRITE_INTERVAL
        } else {
            turn += 1;
            RETRY_INTERVAL
        }
    }
}

fn receiver(listener: TcpListener, ledger: SharedLedger) -> impl FnMut() -> Seconds {
    listener.set_nonblocking(true).expect("the socket is open");
    move || {
        while let Ok((stream, _)) = listener.accept() {
            // A member that is killed while it sends leaves an incomplete request.
            if let Ok(message) = receive(&stream) {
                ledger.with(|ledger| ledger.messages.push(message));
            }
        }
        ACCEPT_INTERVAL
    }
}

/// Reads an HTTP request, and responds with success.
fn receive(mut stream: &TcpStream) -> io::Result<Message> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut reader = BufReader::new(stream);

    let mut line = String::new();
    reader.read_line(&mut line)?;
    let path = line.split(' ').nth(1).unwrap_or_default().to_owned();

    let mut length = 0;
    while !line.trim().is_empty() {
        line.clear();
        reader.read_line(&mut line)?;
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse::<usize>().map_err(io::Error::other)?;
        }
    }

    let mut body = vec![0_u8; length];
    reader.read_exact(&mut body)?;
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;

    Ok(Message {
        time: now(),
        path,
        body: String::from_utf8_lossy(&body).into_owned(),
    })
}

/// Measures the disk and the scheduler that the members share with other programs. If those are really slow, a warning
/// about them is true.
fn host_probe(file: File, ledger: SharedLedger) -> impl FnMut() -> Seconds {
    let mut due = now();
    move || {
        let start = now();
        let synced = file
            .write_all_at(&[1; 4096], 0)
            .and_then(|()| file.sync_data());
        synced.expect("failed to write a file");
        let end = now();

        if end - start >= SLOW_SYNC_MIN {
            ledger.with(|ledger| ledger.record(Condition::SlowSync, Span::new(start, end)));
        }
        if end - due >= STALL_MIN {
            let span = Span::new(due - PROBE_INTERVAL, end);
            ledger.with(|ledger| ledger.record(Condition::Stall, span));
        }

        due = end + PROBE_INTERVAL;
        PROBE_INTERVAL
    }
}
