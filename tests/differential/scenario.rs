//! Scenario of a seed: operations of the shared generator, and requests that are only possible on the wire.

use bytes::Bytes;
use kvorum_oracle::{
    generate::{Generator, Operation, SeededRandom},
    model::{Model, WatchStream},
};
use kvorum_proto::etcdserverpb as pb;
use prost::Message;

use crate::{
    messages::Rpc,
    mutated_requests::mutate,
    protocol_errors::protocol_error,
    server_pair::{MAX_TXN_OPS, SMALL_QUOTA_BYTES},
    step::Step,
};

/// ID of the first member with the default settings of both kvorum and etcd.
pub(crate) const FIRST_MEMBER: u64 = 0x8e9e_05c5_2164_694d;

/// Generates the steps for one seed.
pub(crate) struct Scenario {
    generator: Generator,
    rng: SeededRandom,
    weights: StepWeights,
    next_lease: i64,
}

/// Frequencies per 1,000 steps.
struct StepWeights {
    mutations: u64,
    protocol_errors: u64,
    expiries: u64,
    foreign_alarms: bool,
    /// The quota is small, and some requests exceed it.
    small_quota: bool,
}

impl Scenario {
    pub(crate) fn new(seed: u64, small_quota: bool) -> Self {
        let mut rng = SeededRandom::new(!seed);
        let weights = StepWeights {
            mutations: rng.pick(&[0, 40, 120, 250]),
            protocol_errors: rng.pick(&[0, 15, 40, 100]),
            expiries: rng.pick(&[0, 0, 1, 2]),
            // kvorum raises no alarm while another member's is active, so avoid that case if the quota can be exceeded.
            foreign_alarms: rng.one_in(8) && !small_quota,
            small_quota,
        };

        Self {
            generator: Generator::new(seed, MAX_TXN_OPS),
            rng,
            weights,
            next_lease: 1_000_000,
        }
    }

    /// Returns the next step for two servers whose expected state is `model`.
    pub(crate) fn next(&mut self, model: &Model, streams: &[WatchStream]) -> Step {
        if let Some(compaction) = self.generator.compaction(model) {
            return Step::of(compaction).expect("a compaction is a request");
        }

        let roll = self.rng.below(1_000);
        let weights = &self.weights;
        let protocol_error_until = weights.protocol_errors;
        let expire_until = weights.protocol_errors + weights.expiries;
        if roll < protocol_error_until {
            return protocol_error(&mut self.rng);
        }
        if roll < expire_until {
            return self.expiry(model);
        }
        if weights.small_quota && self.rng.one_in(25) {
            return self.over_quota();
        }

        if roll >= 970 {
            return self.rare();
        }

        let step = self.operation(model, streams);
        if roll < expire_until + self.weights.mutations {
            self.mutated(step)
        } else {
            step
        }
    }

    fn operation(&mut self, model: &Model, streams: &[WatchStream]) -> Step {
        loop {
            let mut operation = self.generator.next(model, streams);
            if let Operation::Alarm(request) = &mut operation
                && request.action != 2
                && !(self.weights.foreign_alarms && self.rng.one_in(3))
            {
                request.member_id = FIRST_MEMBER;
            }

            if let Some(step) = Step::of(operation) {
                return step;
            }
        }
    }

    fn mutated(&mut self, step: Step) -> Step {
        let rng = &mut self.rng;
        match step {
            Step::Call(rpc, bytes) => {
                // Occasionally send the message to a different RPC.
                let rpc = if rng.one_in(12) {
                    rng.pick(Rpc::ALL)
                } else {
                    rpc
                };
                Step::Call(rpc, mutate(rng, &bytes))
            }
            Step::KeepAlive(bytes) => Step::KeepAlive(mutate(rng, &bytes)),
            Step::Watch(stream, bytes) => Step::Watch(stream, mutate(rng, &bytes)),
            other => other,
        }
    }

    fn rare(&mut self) -> Step {
        let call = |rpc, message: Vec<u8>| Step::Call(rpc, message.into());
        match self.rng.below(12) {
            0..3 => call(Rpc::Status, Vec::new()),
            3..5 => call(
                Rpc::MemberList,
                pb::MemberListRequest {
                    linearizable: self.rng.one_in(2),
                }
                .encode_to_vec(),
            ),
            5 => call(Rpc::Defragment, Vec::new()),
            6 => call(Rpc::Hash, Vec::new()),
            7..9 => Step::HalfClose(self.rng.index(3)),
            9 => Step::HalfCloseKeepAlive,
            10 => call(Rpc::Alarm, Vec::new()),
            _ if !self.weights.small_quota => self.large(),
            _ => Step::Settle,
        }
    }

    /// Returns a put whose size is near the request size limit or the gRPC message size limit.
    fn large(&mut self) -> Step {
        let size = self.rng.pick(&[
            100_000, 1_000_000, 1_572_800, 1_572_864, 1_700_000, 2_097_000, 2_097_140, 2_097_152,
            2_500_000,
        ]);
        let put = pb::PutRequest::new("large", vec![b'x'; size]);
        Step::Call(Rpc::Put, put.encode_to_vec().into())
    }

    /// Returns a write that exceeds the small quota by itself.
    fn over_quota(&mut self) -> Step {
        let put = pb::PutRequest::new("a", vec![b'x'; SMALL_QUOTA_BYTES + 1_000]);
        if self.rng.one_in(2) {
            return Step::Call(Rpc::Put, put.encode_to_vec().into());
        }

        let txn = pb::TxnRequest {
            success: vec![pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(put)),
            }],
            ..Default::default()
        };
        Step::Call(Rpc::Txn, txn.encode_to_vec().into())
    }

    fn expiry(&mut self, model: &Model) -> Step {
        self.next_lease += 1;
        let mut keys: Vec<Bytes> = model.current().into_iter().map(|kv| kv.key).collect();
        keys.truncate(self.rng.index(4));
        Step::Expire {
            lease: self.next_lease,
            keys,
        }
    }

    /// Reads the complete state at the end of a scenario.
    pub(crate) fn final_reads(model: &Model) -> Vec<Step> {
        let call = |rpc, message: Vec<u8>| Step::Call(rpc, message.into());
        let all = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            ..Default::default()
        };

        let mut steps = vec![
            Step::Settle,
            call(Rpc::Range, all.encode_to_vec()),
            call(Rpc::HashKv, Vec::new()),
            call(Rpc::Alarm, Vec::new()),
            call(Rpc::LeaseLeases, Vec::new()),
        ];
        for (id, _) in model.leases() {
            let request = pb::LeaseTimeToLiveRequest { id, keys: true };
            steps.push(call(Rpc::LeaseTimeToLive, request.encode_to_vec()));
        }

        steps
    }
}
