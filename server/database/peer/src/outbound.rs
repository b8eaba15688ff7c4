//! Outbound message stream to one peer: connects, sends queued messages, and reports when the peer is unreachable.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt as _};
use kvorum_core::feature_level::SupportedLevels;
use kvorum_core::replica::{PeerBuild, PeerChannel};
use kvorum_proto::kvorumpb::{HandshakeRejection, PeerMessage, PeerPong};
use kvorum_types::Timestamp;
use tokio::net::TcpStream;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep, timeout};
use tonic::Streaming;

use crate::PeerEvent;
use crate::connection::{Call, PeerClient, call_peer, is_refused, is_untrusted, rejection};
use crate::error::{TransportError, describe};
use crate::history_feed::FeedPosition;
use crate::metrics::label;
use crate::releases::is_outdated;
use crate::repetition::PreviousMessage;
use crate::send_queue::{QueueInput, QueuedMessages};
use crate::tls::{wait_renewed, wait_revoked};
use crate::transport_state::{RemotePeer, TransportState};

/// Number of pings per idle timeout.
pub(crate) const PINGS: u32 = 4;
/// Initial reconnect delay. Doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// Time after which a broken stream has usually been replaced, or refused.
const PROBE_DELAY: Duration = Duration::from_millis(60);
/// Time for which a peer may be disconnected before that is logged as a warning. A restart or a join takes less.
const ROUTINE_ABSENCE: Duration = Duration::from_secs(15);
/// Longest round trip with which a peer's clock reading is used. A later one could outvote a correct clock.
const READING_DELAY_MAX: Duration = Duration::from_secs(1);

/// Adds jitter to a delay, so that members that disconnected at the same time do not retry in lockstep.
pub(crate) fn jittered(backoff: Duration) -> Duration {
    // If no random number is available, the delay is just shorter.
    let random = getrandom::u32().unwrap_or(0);
    backoff.mul_f64(0.5 + f64::from(random) / f64::from(u32::MAX))
}

/// Returns the ping interval for a connection with this idle timeout.
pub(crate) fn ping_ticks(idle_timeout: Duration) -> Interval {
    let mut ticks = interval(idle_timeout / PINGS);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Keeps a stream open for as long as the peer is a member.
pub(crate) async fn run(state: Arc<TransportState>, peer: Arc<RemotePeer>, channel: PeerChannel) {
    let queue = peer.queue(channel);
    let backoff_max = state.options.election_timeout / 2;
    let mut backoff = BACKOFF_MIN;
    let mut logged: Option<(String, bool)> = None;
    let mut messages = queue.stream();
    let mut duplicate_since = None;
    // A refusal is reported once for each control stream that broke.
    let mut should_report_refusal = false;
    let mut was_previous_open = false;

    loop {
        let start = Instant::now();
        let invoke = |mut client: PeerClient, messages| async move {
            match channel {
                PeerChannel::Control => client.control(messages).await,
                PeerChannel::Append => client.append(messages).await,
            }
        };

        let (input, queued) = messages;
        let stream = move || shortened(queued.clone(), channel);
        let call = call_peer(&state, &peer, stream, invoke).await;
        peer.status.lock().is_untrusted = call.as_ref().is_err_and(is_untrusted);
        let address = call.as_ref().ok().and_then(|call| call.address);
        let (failure, reason) = match call {
            Ok(call) => match send(&state, &peer, channel, call, input, start).await {
                Ok(Some(next)) => {
                    messages = next;
                    continue;
                }
                Ok(None) => return,
                Err(failure) => (failure.to_string(), HandshakeRejection::Unspecified),
            },
            Err(status) => {
                forget_outdated_build(&peer);
                if is_refused(&status) && std::mem::take(&mut should_report_refusal) {
                    state.notify(PeerEvent::Refused(peer.id));
                }
                (describe(&status), rejection(&status))
            }
        };

        let id = peer.id;
        peer.status.lock().is_awaiting_replacement =
            reason == HandshakeRejection::AwaitingReplacement;
        duplicate_since =
            (reason == HandshakeRejection::Duplicate).then(|| duplicate_since.unwrap_or(start));
        if duplicate_since.is_some_and(|since| start - since >= state.duplicate_timeout()) {
            state.notify(PeerEvent::Duplicate);
        }

        let is_control = channel == PeerChannel::Control;
        let peer_id = id.to_string();
        let was_open = queue.set_input(None);
        if was_open {
            let lost = state.metrics.sent_failures.with_label_values(&label(id));
            lost.inc();
            if is_control {
                tracing::info!(peer = peer_id, error = failure, "lost connection to peer");
                state.set_connected(&peer, false);
                state.notify(PeerEvent::Disconnected(id));
                should_report_refusal = true;
                tokio::spawn(probe(state.clone(), peer.clone(), address));
            }

            state.notify(PeerEvent::Unreachable(id));
            logged = None;
        } else if reason == HandshakeRejection::Removed {
            // The member logs it when it stops.
            state.notify(PeerEvent::Removed { by: id });
        } else if is_control && reason != HandshakeRejection::Starting {
            let is_lasting = peer.status.lock().since.elapsed() >= ROUTINE_ABSENCE;
            let attempt = (failure, is_lasting);
            if logged.as_ref() != Some(&attempt) {
                log_failed_attempt(&peer_id, &attempt.0, reason, is_lasting);
                logged = Some(attempt);
            }
        }

        // A failover waits for the next attempt, so delay it only if streams keep breaking.
        if start.elapsed() > backoff_max * 2 || (was_open && !was_previous_open) {
            backoff = BACKOFF_MIN;
        }
        was_previous_open = was_open;

        // Retry early if the peer connects to this member, because it is then likely to be reachable.
        let _ = timeout(jittered(backoff), peer.retry.notified()).await;
        backoff = (backoff * 2).min(backoff_max.max(BACKOFF_MIN));
        messages = queue.stream();
    }
}

/// Returns the messages of one call, with repetitions in their short form.
fn shortened(messages: QueuedMessages, channel: PeerChannel) -> impl Stream<Item = PeerMessage> {
    let mut previous = PreviousMessage::default();
    messages.map(move |message| match channel {
        PeerChannel::Control => previous.shorten(message),
        PeerChannel::Append => message,
    })
}

fn log_failed_attempt(peer: &str, failure: &str, reason: HandshakeRejection, is_lasting: bool) {
    // Scripts wait for etcd's text in this field.
    let (error, detail) = match reason {
        HandshakeRejection::WrongCluster => ("cluster ID mismatch", Some(failure)),
        _ => (failure, None),
    };

    if is_lasting {
        tracing::warn!(peer, error, detail, "failed to connect to peer; retrying");
    } else {
        tracing::info!(peer, error, detail, "failed to connect to peer; retrying");
    }
}

/// Reports a refusal by the address of a control stream that broke.
///
/// Reconnecting also shows a refusal, but only once the name server and all other addresses of the peer have responded or
/// timed out. An IPv6 address without a route would then make every crash as slow as a power loss.
async fn probe(state: Arc<TransportState>, peer: Arc<RemotePeer>, address: Option<SocketAddr>) {
    sleep(PROBE_DELAY).await;
    let Some(address) = address.filter(|_| !peer.status.lock().is_connected) else {
        return;
    };

    let connected = timeout(state.options.election_timeout, TcpStream::connect(address)).await;
    if matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused) {
        state.notify(PeerEvent::Refused(peer.id));
    }
}

/// Sends messages until the stream ends and the peer has received all of it. Returns the next stream, or `None` if this
/// member is stopping. After an error, messages may have been lost. `called` is when the call began.
async fn send(
    state: &TransportState,
    peer: &RemotePeer,
    channel: PeerChannel,
    mut call: Call<Streaming<PeerPong>>,
    input: QueueInput,
    called: Instant,
) -> Result<Option<(QueueInput, QueuedMessages)>, TransportError> {
    let queue = peer.queue(channel);
    let _open = state.streams.clone();
    let mut revoked = pin!(wait_revoked(call.certificate.as_ref()));
    let mut renewed = pin!(wait_renewed(call.certificate.as_ref()));
    let histograms = &state.metrics.round_trip;
    let round_trip = histograms.with_label_values(&label(peer.id));
    let mut ticks = ping_ticks(state.stream_timeout(channel));

    // Count ticks instead of elapsed time, so that a pause of this process is not mistaken for an unresponsive peer.
    let mut idle_ticks = 0;
    let mut input = Some(input);
    let mut next = None;

    // Send time of the outstanding ping, and the commit index at that time.
    let mut ping: Option<(Instant, u64)> = None;
    let mut round_trips = [None; 3];
    let mut position = FeedPosition::default();
    while idle_ticks <= PINGS {
        tokio::select! {
            pong = call.response.message() => {
                let Some(pong) = pong? else {
                    let has_ended = next.is_some() || state.is_stopping.load(Ordering::SeqCst);
                    return has_ended.then_some(next).ok_or(TransportError::StreamClosed);
                };
                if input.is_some() {
                    check_release(peer, &pong)?;
                }
                idle_ticks = 0;
                if channel == PeerChannel::Control {
                    let first = input.is_some().then_some(called);
                    if is_prompt(&pong, first, ping.map(|(sent, _)| sent)) {
                        state.options.clock.set_peer(peer.id, pong.unix_ms.map(Timestamp::from_unix_ms));
                    }
                    state.history.receive(peer.id, &mut position, &pong.history);
                    peer.status.lock().record_leader(pong.leader, state.progress().leader);
                    peer.status.lock().record_log_wait(Duration::from_millis(pong.log_wait_ms), pong.is_disk_full);
                    peer.status.lock().resources = pong.resources;
                }
                if let Some(input) = input.take() {
                    queue.set_input(Some(input));
                    if channel == PeerChannel::Control {
                        report_connected(state, peer, &pong);
                    }
                }
                if let Some((sent, committed)) = ping.take_if(|_| pong.is_echo) {
                    round_trip.observe(sent.elapsed().as_secs_f64());
                    let behind = committed.saturating_sub(pong.applied);
                    let mut status = peer.status.lock();
                    status.behind = (pong.applied > 0).then_some(behind);
                    if channel == PeerChannel::Control {
                        round_trips.rotate_left(1);
                        round_trips[0] = Some(sent.elapsed());
                        // `None` is the minimum until all slots are filled.
                        status.round_trip = round_trips.into_iter().min().flatten();
                    }
                }
            }
            reason = &mut revoked => return Err(reason),
            // Wait for the first pong, which attaches this stream's input to the queue.
            () = &mut renewed, if next.is_none() && input.is_none() => {
                let stream = queue.stream();
                queue.set_input(Some(stream.0.clone()));
                next = Some(stream);
            }
            _ = ticks.tick() => {
                idle_ticks += 1;
                if ping.is_none() && input.is_none() {
                    ping = Some((Instant::now(), state.progress().committed));
                    queue.ping();
                }
            }
        }
    }

    Err(TransportError::Unresponsive(state.stream_timeout(channel)))
}

/// Returns `true` if a pong is known to be recent. The first one answers the call, which began at `called`, and an echo
/// answers the ping sent at `pinged`. The delay of any other pong is unknown.
fn is_prompt(pong: &PeerPong, called: Option<Instant>, pinged: Option<Instant>) -> bool {
    let requested = if pong.is_echo { pinged } else { called };
    requested.is_some_and(|time| time.elapsed() <= READING_DELAY_MAX)
}

/// Returns the build that the first pong of a stream reports.
fn reported_build(pong: &PeerPong) -> PeerBuild {
    PeerBuild {
        version: pong.server_version.clone(),
        levels: SupportedLevels::up_to(pong.feature_level_max),
    }
}

/// Rejects an outdated peer by its first pong, before any message is sent to it. Its status then shows its version.
fn check_release(peer: &RemotePeer, pong: &PeerPong) -> Result<(), TransportError> {
    let build = reported_build(pong);
    if !is_outdated(build.kvorum_version()) {
        return Ok(());
    }

    let error = TransportError::Outdated(build.kvorum_version().to_owned());
    peer.status.lock().build = Some(build);
    Err(error)
}

/// Reverses [`check_release`] for a peer that does not respond, because an outdated build is taken for a running host.
fn forget_outdated_build(peer: &RemotePeer) {
    let build = &mut peer.status.lock().build;
    build.take_if(|build| is_outdated(build.kvorum_version()));
}

/// Reports that the control stream to a peer is open, with the build from its first pong.
fn report_connected(state: &TransportState, peer: &RemotePeer, pong: &PeerPong) {
    let build = reported_build(pong);
    tracing::info!(
        peer = %peer.id,
        version = build.version,
        // Scripts wait for this etcd log message.
        "established TCP streaming connection with remote peer"
    );

    peer.run_id.store(pong.run_id, Ordering::SeqCst);
    peer.status.lock().build = Some(build.clone());
    peer.status.lock().is_awaiting_replacement = false;
    state.set_connected(peer, true);
    state.notify(PeerEvent::Connected {
        peer: peer.id,
        build,
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_prompt_pongs_count_as_clock_readings() {
        let pong = |is_echo| PeerPong {
            is_echo,
            ..PeerPong::default()
        };
        let late = Instant::now().checked_sub(READING_DELAY_MAX * 2);
        // In the future, so that a pause of this test does not matter.
        let recent = Some(Instant::now() + Duration::from_secs(600));

        assert!(is_prompt(&pong(true), None, recent));
        assert!(is_prompt(&pong(false), recent, None));
        assert!(!is_prompt(&pong(true), None, late));
        assert!(!is_prompt(&pong(false), late, None));
        assert!(!is_prompt(&pong(false), None, recent));
    }
}
