//! Message stream to one peer: connects, sends what is queued, and reports when nobody receives it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_core::feature_level::SupportedLevels;
use kvorum_core::replica::{PeerBuild, PeerChannel};
use kvorum_proto::kvorumpb::{HandshakeRejection, PeerPong};
use tokio::time::{Interval, MissedTickBehavior, interval, timeout};
use tonic::Streaming;

use super::PeerEvent;
use super::connection::{Call, PeerClient, call_peer, describe, rejection};
use super::metrics::label;
use super::send_queue::{QueueInput, QueuedMessages};
use super::tls::{wait_changed, wait_revoked};
use super::transport_state::{RemotePeer, TransportState};

/// Pings within the time after which a silent connection is closed.
pub(crate) const PINGS: u32 = 4;
/// First pause between two attempts. It doubles with each failure.
const PAUSE: Duration = Duration::from_millis(20);

/// Returns a random pause around the given one, so that members that lost each other at the same time do not retry in
/// step.
pub(crate) fn jittered(pause: Duration) -> Duration {
    // Without random numbers the pause is only shorter.
    let random = getrandom::u32().unwrap_or_default();
    pause.mul_f64(0.5 + f64::from(random) / f64::from(u32::MAX))
}

/// Returns the times of the pings on a connection that is closed after this silence.
pub(crate) fn ping_ticks(silence: Duration) -> Interval {
    let mut ticks = interval(silence / PINGS);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Keeps a stream open for as long as the peer is a member.
pub(crate) async fn run(state: Arc<TransportState>, peer: Arc<RemotePeer>, channel: PeerChannel) {
    let queue = peer.queue(channel);
    let pause_max = state.options.election_timeout / 2;
    let mut pause = PAUSE;
    let mut logged = String::new();
    let mut messages = queue.stream();

    loop {
        let begin = Instant::now();
        let make = |mut client: PeerClient, messages| async move {
            match channel {
                PeerChannel::Control => client.control(messages).await,
                PeerChannel::Append => client.append(messages).await,
            }
        };

        let (input, stream) = messages;
        let (failure, reason) = match call_peer(&state, &peer, move || stream.clone(), make).await {
            Ok(call) => match send(&state, &peer, channel, call, input).await {
                Ok(Some(next)) => {
                    messages = next;
                    continue;
                }
                Ok(None) => return,
                Err(failure) => (failure, HandshakeRejection::Unspecified),
            },
            Err(status) => (describe(&status), rejection(&status)),
        };

        let id = peer.id;
        let is_control = channel == PeerChannel::Control;
        let peer_id = format!("{:x}", id.0);
        if queue.set_input(None) {
            let lost = state.metrics.sent_failures.with_label_values(&label(id));
            lost.inc();
            if is_control {
                tracing::warn!(
                    peer = peer_id,
                    error = failure,
                    "lost the connection to a peer"
                );
                state.set_connected(&peer, false);
                state.notify(PeerEvent::Disconnected(id));
            }

            state.notify(PeerEvent::Unreachable(id));
            logged.clear();
        } else if reason == HandshakeRejection::Removed {
            // The member logs it when it stops.
            state.notify(PeerEvent::Removed { by: id });
        } else if is_control && reason != HandshakeRejection::Starting && logged != failure {
            // Scripts wait for etcd's text in this field.
            let (error, detail) = match reason {
                HandshakeRejection::WrongCluster => ("cluster ID mismatch", Some(&failure)),
                _ => (failure.as_str(), None),
            };
            tracing::warn!(
                peer = peer_id,
                error,
                detail,
                "cannot reach a peer; dialling on"
            );
            logged = failure;
        }

        if begin.elapsed() > pause_max * 2 {
            pause = PAUSE;
        }

        // A peer that connects can be reached.
        let _ = timeout(jittered(pause), peer.retry.notified()).await;
        pause = (pause * 2).min(pause_max.max(PAUSE));
        messages = queue.stream();
    }
}

/// Sends messages until the peer has received all of a stream that has ended, and returns the next stream; `None` if this
/// member stops. The error is the reason for which messages may be lost.
async fn send(
    state: &TransportState,
    peer: &RemotePeer,
    channel: PeerChannel,
    mut call: Call<Streaming<PeerPong>>,
    input: QueueInput,
) -> Result<Option<(QueueInput, QueuedMessages)>, String> {
    let queue = peer.queue(channel);
    let _open = state.streams.clone();
    let mut revoked = pin!(wait_revoked(call.certificate.as_ref()));
    let mut renewed = pin!(wait_changed(call.certificate.as_ref()));
    let round_trip = &state.metrics.round_trip;
    let round_trip = round_trip.with_label_values(&label(peer.id));
    let mut ticks = ping_ticks(state.silence_limit());

    // Ticks rather than time: a process that was stopped has not listened, and must not take that for silence.
    let mut silent_ticks = 0;
    let mut input = Some(input);
    let mut next = None;

    // Time of the ping without an echo, and the index that was committed then.
    let mut ping: Option<(Instant, u64)> = None;
    while silent_ticks <= PINGS {
        tokio::select! {
            pong = call.response.message() => {
                let Some(pong) = pong.map_err(|status| describe(&status))? else {
                    let has_ended = next.is_some() || state.is_stopping.load(Ordering::SeqCst);
                    return has_ended.then_some(next).ok_or_else(|| "the peer closed it".into());
                };
                silent_ticks = 0;
                if channel == PeerChannel::Control {
                    state.options.clock.set_peer(peer.id, pong.unix_ms);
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
                    peer.status.lock().behind = (pong.applied > 0).then_some(behind);
                }
            }
            reason = &mut revoked => return Err(reason),
            // Not before the first pong, which makes this stream's own input that of the queue.
            () = &mut renewed, if next.is_none() && input.is_none() => {
                let stream = queue.stream();
                queue.set_input(Some(stream.0.clone()));
                next = Some(stream);
            }
            _ = ticks.tick() => {
                silent_ticks += 1;
                if ping.is_none() && input.is_none() {
                    ping = Some((Instant::now(), state.progress().committed));
                    queue.ping();
                }
            }
        }
    }

    Err(format!(
        "nothing came for {} ms",
        state.silence_limit().as_millis()
    ))
}

/// Reports that the control stream to a peer is open, with the build that its first response names.
fn report_connected(state: &TransportState, peer: &RemotePeer, pong: &PeerPong) {
    let build = PeerBuild {
        version: pong.server_version.clone(),
        levels: SupportedLevels::from_wire(pong.feature_level_min, pong.feature_level_max),
    };
    tracing::info!(
        peer = format!("{:x}", peer.id.0),
        version = build.version,
        // etcd's text, for which scripts wait.
        "established TCP streaming connection with remote peer"
    );

    peer.boot.store(pong.boot, Ordering::SeqCst);
    peer.status.lock().build = Some(build.clone());
    state.set_connected(peer, true);
    state.notify(PeerEvent::Connected {
        peer: peer.id,
        build,
    });
}
