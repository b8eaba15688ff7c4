//! Runs the steps of a scenario on both servers and compares the responses.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use kvorum_oracle::model::{Limits, Model};
use kvorum_proto::etcdserverpb as pb;
use prost::Message;

use crate::{
    allowed_differences::{self, Exchange, LIST, MatchResult, RequestKind},
    keep_alive_streams::KeepAlivePair,
    messages::{Outcome, Rpc, RpcResponse},
    normalize,
    scenario::FIRST_MEMBER,
    server_pair::{MAX_TXN_OPS, MIN_LEASE_TTL_S, ServerPair},
    step::Step,
    watch_streams::WatchPair,
    wire::{Head, Reply, framed},
};

/// A shorter lease could expire during a scenario, and earlier on one server than on the other.
const LONG_TTL_S: i64 = 120;

const RESOURCE_EXHAUSTED: i32 = 8;
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// Number of watch streams in a scenario.
pub(crate) const STREAMS: usize = kvorum_oracle::generate::STREAMS;

/// Counters of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunStats {
    /// Requests sent to each side.
    pub(crate) requests: u64,
    pub(crate) kinds: BTreeMap<String, u64>,
    /// Number of calls by their outcome on etcd.
    pub(crate) outcomes: BTreeMap<String, u64>,
    pub(crate) events: u64,
    pub(crate) allowed: BTreeMap<&'static str, u64>,
    /// Number of events that the model expected but neither server sent.
    pub(crate) model_mismatches: u64,
}

impl RunStats {
    pub(crate) fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.events += other.events;
        self.model_mismatches += other.model_mismatches;
        for (all, part) in [
            (&mut self.kinds, &other.kinds),
            (&mut self.outcomes, &other.outcomes),
        ] {
            for (name, count) in part {
                *all.entry(name.clone()).or_default() += count;
            }
        }

        for (name, count) in &other.allowed {
            *self.allowed.entry(name).or_default() += count;
        }
    }
}

/// Result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepOutcome {
    Continue,
    /// An allowed difference has left the stores in different states.
    Diverged,
}

/// Description of a difference that is not allowed.
pub(crate) type Difference = String;

/// Executes one scenario.
pub(crate) struct ScenarioRunner {
    pub(crate) pair: ServerPair,
    pub(crate) model: Model,
    pub(crate) streams: Vec<WatchPair>,
    keep_alives: KeepAlivePair,
    /// Duration of the longest call so far. Neither server has executed a call later than the other by more than this.
    longest_call: Duration,
    pub(crate) stats: RunStats,
}

impl ScenarioRunner {
    pub(crate) async fn start(small_quota: bool) -> Self {
        let pair = ServerPair::start(small_quota).await;
        let mut streams = Vec::new();
        for _ in 0..STREAMS {
            streams.push(WatchPair::open(&pair).await);
        }

        let limits = Limits {
            max_txn_ops: MAX_TXN_OPS,
            min_lease_ttl_s: MIN_LEASE_TTL_S,
        };

        Self {
            keep_alives: KeepAlivePair::open(&pair).await,
            pair,
            model: Model::new(limits),
            streams,
            longest_call: Duration::ZERO,
            stats: RunStats::default(),
        }
    }

    /// Executes one step. Fails if the servers differ in a way that is not allowed.
    pub(crate) async fn step(&mut self, step: &Step) -> Result<StepOutcome, Difference> {
        *self.stats.kinds.entry(step.kind()).or_default() += 1;
        if step.may_encode_empty_range_end() {
            self.allowed(allowed_differences::NOT_SENT);
            return Ok(StepOutcome::Continue);
        }

        match step {
            Step::Call(rpc, request) => self.call(*rpc, request).await,
            Step::KeepAlive(request) => self.keep_alive(request).await,
            Step::Watch(stream, request) => self.watch(*stream, request).await,
            Step::Reconnect(stream) => self.reconnect(*stream).await,
            Step::HalfClose(stream) => {
                self.settle(*stream).await?;
                self.streams[*stream].half_close();
                Ok(StepOutcome::Continue)
            }
            Step::HalfCloseKeepAlive => {
                self.stats.requests += 1;
                self.keep_alives.half_close(&self.pair).await?;
                Ok(StepOutcome::Continue)
            }
            Step::Settle => self.settle_all().await,
            Step::Expire { lease, keys } => self.expire(*lease, keys).await,
            Step::Raw { head, body } => self.raw_call(head, body).await,
        }
    }

    async fn call_both(&mut self, head: &Head, body: Bytes) -> [Reply; 2] {
        self.stats.requests += 1;
        let [kvorum, etcd] = self.pair.sides().map(|side| &side.connection);

        let started = Instant::now();
        let (kvorum, etcd) = tokio::join!(kvorum.call(head, body.clone()), etcd.call(head, body));
        self.longest_call = self.longest_call.max(started.elapsed());

        [kvorum, etcd]
    }

    async fn call(&mut self, rpc: Rpc, request: &Bytes) -> Result<StepOutcome, Difference> {
        if rpc == Rpc::Compact {
            self.settle_all().await?;
            for stream in &self.streams {
                stream.wait_until_synced().await;
            }
        }

        let replies = self
            .call_both(&Head::grpc(rpc.path()), framed(request))
            .await;
        let [kvorum, etcd] = replies.map(|reply| Outcome::of(rpc, reply));
        let outcomes = [kvorum.clone(), etcd.clone()];
        let step_outcome = self.compare(RequestKind::Call(rpc, request), kvorum, etcd)?;
        if step_outcome == StepOutcome::Continue {
            if outcomes[1].response().is_some() {
                self.apply_to_model(rpc, request);
            }

            if outcomes[1].is_rejected_with(RESOURCE_EXHAUSTED, NO_SPACE) {
                self.raise_nospace_in_model();
            }

            if rpc == Rpc::Range && is_streamable(request) {
                self.stream_range(request).await?;
            }
            if rpc == Rpc::LeaseGrant {
                self.revoke_short_lease(&outcomes).await?;
            }
            if rpc == Rpc::Compact {
                self.cancel_all_compacted().await?;
            }
        }

        Ok(step_outcome)
    }

    /// Repeats a range through `RangeStream`. The servers may divide it differently, so the chunks are merged.
    async fn stream_range(&mut self, request: &Bytes) -> Result<StepOutcome, Difference> {
        *self
            .stats
            .kinds
            .entry("RangeStream".to_owned())
            .or_default() += 1;
        let head = Head::grpc("/etcdserverpb.KV/RangeStream");
        let replies = self.call_both(&head, framed(request)).await;

        let [kvorum, etcd] = replies.map(|mut reply| {
            // Protobuf merges messages that are concatenated.
            let merged =
                pb::RangeStreamResponse::decode(&*reply.messages.concat()).expect("valid chunks");
            reply.messages = Vec::from_iter(
                merged
                    .range_response
                    .map(|range| range.encode_to_vec().into()),
            );
            Outcome::of(Rpc::Range, reply)
        });
        self.compare(RequestKind::Call(Rpc::Range, request), kvorum, etcd)
    }

    /// Applies a successful request to the model.
    fn apply_to_model(&mut self, rpc: Rpc, request: &Bytes) {
        fn read<M: Message + Default>(request: &Bytes) -> Option<M> {
            M::decode(request.clone()).ok()
        }

        let model = &mut self.model;
        let agreed = match rpc {
            Rpc::Put => read(request).map(|request| model.put(&request).is_ok()),
            Rpc::DeleteRange => read(request).map(|request| model.delete_range(&request).is_ok()),
            Rpc::Txn => read(request).map(|request| model.txn(&request).is_ok()),
            Rpc::Compact => read(request).map(|request| model.compact(&request).is_ok()),
            // A lease with a generated ID is revoked immediately, so the model does not need it.
            Rpc::LeaseGrant => read(request)
                .filter(|request: &pb::LeaseGrantRequest| request.id != 0)
                .map(|request| model.lease_grant(&request).is_ok()),
            Rpc::LeaseRevoke => read(request).map(|request| model.lease_revoke(&request).is_ok()),
            Rpc::Alarm => read(request).map(|request| {
                model.alarm(&request);
                true
            }),
            _ => None,
        };
        if agreed == Some(false) {
            self.stats.model_mismatches += 1;
        }
    }

    /// Mirrors the NOSPACE alarm that a server raises when it exceeds its quota.
    fn raise_nospace_in_model(&mut self) {
        self.model.alarm(&pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: FIRST_MEMBER,
            alarm: pb::AlarmType::Nospace.into(),
        });
    }

    /// Normalizes both outcomes and applies the allowed differences. The results must be equal.
    pub(crate) fn compare(
        &mut self,
        request_kind: RequestKind<'_>,
        mut kvorum: Outcome,
        mut etcd: Outcome,
    ) -> Result<StepOutcome, Difference> {
        let terms = self.pair.sides().map(|side| side.term);
        if let (Outcome::Response(kvorum), Outcome::Response(etcd)) = (&mut kvorum, &mut etcd) {
            normalize::normalize(request_kind, kvorum, etcd, terms, self.longest_call)?;
        }

        self.count_outcome(request_kind, &etcd);
        let mut exchange = Exchange {
            request_kind,
            kvorum,
            etcd,
            model: &self.model,
        };

        let mut step_outcome = StepOutcome::Continue;
        for entry in LIST {
            if exchange.kvorum == exchange.etcd {
                break;
            }

            let result = (entry.apply)(&mut exchange);
            if result != MatchResult::No {
                *self.stats.allowed.entry(entry.name).or_default() += 1;
            }

            if result == MatchResult::Diverged {
                step_outcome = StepOutcome::Diverged;
            }
        }

        if exchange.kvorum == exchange.etcd {
            Ok(step_outcome)
        } else {
            Err(format_difference(&exchange.kvorum, &exchange.etcd))
        }
    }

    pub(crate) fn allowed(&mut self, name: &'static str) {
        *self.stats.allowed.entry(name).or_default() += 1;
    }

    fn count_outcome(&mut self, request_kind: RequestKind<'_>, etcd: &Outcome) {
        let rpc_name = match request_kind {
            RequestKind::Call(rpc, _) => format!("{rpc:?}"),
            RequestKind::KeepAlive(_) => "LeaseKeepAlive".to_owned(),
            RequestKind::Watch(_) => "Watch".to_owned(),
            RequestKind::Raw(_) => "raw HTTP/2".to_owned(),
        };

        let result = match etcd {
            Outcome::Response(_) => "OK".to_owned(),
            Outcome::Rejected { code, text } => {
                format!(
                    "{code} {}",
                    text.split(": proto").next().unwrap_or_default()
                )
            }
            Outcome::Raw(reply) => format!("HTTP {}, code {:?}", reply.http_status, reply.code),
        };

        *self
            .stats
            .outcomes
            .entry(format!("{rpc_name}: {result}"))
            .or_default() += 1;
    }

    async fn raw_call(&mut self, head: &Head, body: &Bytes) -> Result<StepOutcome, Difference> {
        let replies = self.call_both(head, body.clone()).await;
        let rpc = Rpc::ALL.iter().find(|rpc| rpc.path() == head.path);
        let [kvorum, etcd] = replies.map(|reply| match rpc {
            Some(rpc) => Outcome::of(*rpc, reply),
            None => Outcome::Raw(reply),
        });
        self.compare(RequestKind::Raw(head), kvorum, etcd)
    }

    /// Immediately revokes a lease that would expire during the scenario, or whose ID differs between the servers.
    async fn revoke_short_lease(&mut self, granted: &[Outcome; 2]) -> Result<(), Difference> {
        let lease = |outcome: &Outcome| match outcome.response() {
            Some(RpcResponse::LeaseGrant(reply)) => Some((reply.id, reply.ttl)),
            _ => None,
        };
        let (Some((kvorum, ttl)), Some((etcd, _))) = (lease(&granted[0]), lease(&granted[1]))
        else {
            return Ok(());
        };
        if kvorum == etcd && ttl >= LONG_TTL_S {
            return Ok(());
        }

        let head = Head::grpc(Rpc::LeaseRevoke.path());
        self.stats.requests += 1;
        let mut outcomes = Vec::new();
        for (side, id) in self.pair.sides().into_iter().zip([kvorum, etcd]) {
            let request = framed(&pb::LeaseRevokeRequest { id }.encode_to_vec());
            let reply = side.connection.call(&head, request).await;
            outcomes.push(Outcome::of(Rpc::LeaseRevoke, reply));
        }

        if kvorum == etcd {
            let _ = self
                .model
                .lease_revoke(&pb::LeaseRevokeRequest { id: kvorum });
        }

        let request_kind = RequestKind::Call(Rpc::LeaseRevoke, &Bytes::new());
        let etcd = outcomes.pop().expect("two sides");
        let kvorum = outcomes.pop().expect("two sides");
        self.compare(request_kind, kvorum, etcd).map(|_| ())
    }

    async fn expire(&mut self, lease: i64, keys: &[Bytes]) -> Result<StepOutcome, Difference> {
        let grant = pb::LeaseGrantRequest { ttl: 1, id: lease };
        let replies = self
            .call_both(
                &Head::grpc(Rpc::LeaseGrant.path()),
                framed(&grant.encode_to_vec()),
            )
            .await;
        let [kvorum, etcd] = replies.map(|reply| Outcome::of(Rpc::LeaseGrant, reply));
        let granted = etcd.response().is_some();
        let request = Bytes::from(grant.encode_to_vec());
        self.compare(RequestKind::Call(Rpc::LeaseGrant, &request), kvorum, etcd)?;
        if !granted {
            return Ok(StepOutcome::Continue);
        }

        let _ = self.model.lease_grant(&grant);
        for key in keys {
            let put = pb::PutRequest {
                key: key.clone(),
                lease,
                ..Default::default()
            };
            Box::pin(self.call(Rpc::Put, &put.encode_to_vec().into())).await?;
        }

        self.keep_alives.wait_for_expiry(&self.pair, lease).await?;
        let _ = self
            .model
            .lease_revoke(&pb::LeaseRevokeRequest { id: lease });
        self.settle_all().await
    }

    async fn keep_alive(&mut self, request: &Bytes) -> Result<StepOutcome, Difference> {
        self.stats.requests += 1;
        let [kvorum, etcd] = self.keep_alives.exchange(&self.pair, request).await?;
        self.compare(RequestKind::KeepAlive(request), kvorum, etcd)
    }
}

/// Formats both values, starting shortly before their first difference.
pub(crate) fn format_difference(
    kvorum: &impl std::fmt::Debug,
    etcd: &impl std::fmt::Debug,
) -> String {
    const LENGTH: usize = 1_500;

    let kvorum = format!("{kvorum:?}");
    let etcd = format!("{etcd:?}");
    let common = kvorum
        .bytes()
        .zip(etcd.bytes())
        .take_while(|(one, other)| one == other)
        .count();
    let from = common.saturating_sub(300);

    let cut = |text: &str| {
        let bytes = text.as_bytes();
        let end = bytes.len().min(from + LENGTH);
        String::from_utf8_lossy(bytes.get(from..end).unwrap_or_default()).into_owned()
    };

    format!(
        "starting at byte {from}\n  kvorum {}\n  etcd   {}",
        cut(&kvorum),
        cut(&etcd)
    )
}

/// Returns `false` where etcd's stream differs from its own `Range`: for a negative revision, and for a sort target
/// without an order.
fn is_streamable(request: &Bytes) -> bool {
    pb::RangeRequest::decode(request.clone())
        .is_ok_and(|range| range.revision >= 0 && (range.sort_target == 0 || range.sort_order != 0))
}
