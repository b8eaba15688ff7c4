//! Requests of every RPC, several per input: each is decoded as its method's message, validated and applied as on a
//! member, and published to a watcher. The state must survive a restart.

use bytes::Bytes;
use kvorum_core::mvcc::validate;
use kvorum_oracle::generate::{Generator, Operation, SeededRandom};
use kvorum_oracle::model::{Limits, Model, WatchStream};
use kvorum_oracle::under_test::{CoreUnderTest, Setup};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::{METHODS, healthpb, v3electionpb, v3lockpb};
use prost::Message;

use crate::input::{Input, put_piece};
use crate::watchers::Watchers;

const MAX_TXN_OPS: usize = 16;
/// Maximum number of requests per input.
const REQUESTS_MAX: usize = 64;

/// Steps other than requests, selected by the byte values after those of the methods.
const CONTROL_STEPS: [ControlStep; 4] = [
    ControlStep::Flush,
    ControlStep::Restart,
    ControlStep::AdvanceTime,
    ControlStep::Read,
];

#[derive(Clone, Copy)]
enum ControlStep {
    Flush,
    Restart,
    AdvanceTime,
    Read,
}

/// Request as the core handles it.
enum CoreRequest {
    Operation(Operation),
    Watch(pb::WatchRequest),
    /// Not handled by the core; only decoding is tested.
    Other,
}

pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let mut state = FuzzState::new(input.u8());
    for _ in 0..REQUESTS_MAX {
        if input.is_empty() {
            break;
        }
        let choice = usize::from(input.u8()) % (METHODS.len() + CONTROL_STEPS.len());
        let piece = input.piece();
        match METHODS.get(choice) {
            Some(method) => state.request(&method.path(), Bytes::copy_from_slice(piece)),
            None => state.run_step(CONTROL_STEPS[choice - METHODS.len()], piece),
        }
    }

    state.finish();
}

struct FuzzState {
    subject: CoreUnderTest,
    watchers: Watchers,
    next_lease: i64,
}

impl FuzzState {
    fn new(options: u8) -> Self {
        let setup = Setup {
            limits: Limits {
                max_txn_ops: MAX_TXN_OPS,
                ..Limits::default()
            },
            recent_bytes: [0, 400, 3_000, 1 << 20][usize::from(options & 3)],
            slice: [1, 3, 1_000, 1_000][usize::from(options >> 2 & 3)],
        };
        Self {
            subject: CoreUnderTest::new(setup),
            watchers: Watchers::new(),
            next_lease: 1 << 40,
        }
    }

    fn request(&mut self, path: &str, message: Bytes) {
        self.subject.compact_some();
        match decode_request(path, message) {
            Some(CoreRequest::Operation(operation)) => self.apply(operation),
            Some(CoreRequest::Watch(request)) => {
                self.watchers.request(request, &self.subject.store)
            }
            Some(CoreRequest::Other) | None => {}
        }
    }

    fn apply(&mut self, mut operation: Operation) {
        match &mut operation {
            // As a member does: assign lease IDs, and reject invalid alarms before they reach the state machine.
            Operation::LeaseGrant(grant) if grant.id == 0 => {
                self.next_lease += 1;
                grant.id = self.next_lease;
            }
            Operation::Alarm(alarm) if validate::alarm(alarm).is_err() => return,
            _ => {}
        }

        let (_, applied) = self.subject.run(&operation);
        if let Some(applied) = applied {
            self.watchers.publish(&applied, &self.subject.store);
        }
    }

    fn run_step(&mut self, step: ControlStep, piece: &[u8]) {
        match step {
            ControlStep::Flush => self.apply(Operation::Flush),
            ControlStep::Restart => {
                self.subject.restart();
                self.watchers = Watchers::new();
            }
            ControlStep::AdvanceTime => {
                let ms = i64::from(Input::new(piece).u16()) * 10;
                for id in self.subject.advance_clock(ms) {
                    let (_, applied) = self.subject.expire(id);
                    self.watchers.publish(&applied, &self.subject.store);
                }
            }
            ControlStep::Read => self.watchers.read(&self.subject.store),
        }
    }

    /// Checks that a flush and a restart do not change any readable state.
    fn finish(mut self) {
        self.watchers.read(&self.subject.store);
        let before = self.dump_state();
        self.apply(Operation::Flush);
        assert_eq!(self.dump_state(), before, "a flush changed the state");
        self.subject.restart();
        assert_eq!(self.dump_state(), before, "a restart changed the state");
    }

    fn dump_state(&mut self) -> String {
        let all = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            ..Default::default()
        };
        let hash = pb::HashKvRequest::default();
        let requests = [
            Operation::Range(all),
            Operation::HashKv(hash),
            Operation::LeaseLeases,
            Operation::Alarm(pb::AlarmRequest::default()),
        ];
        let responses = requests.map(|operation| self.subject.run(&operation).0);
        format!("{responses:?}")
    }
}

/// Decodes a message and checks that it survives a round trip.
fn read<M: Message + Default + PartialEq + std::fmt::Debug>(message: Bytes) -> Option<M> {
    let read = M::decode(message).ok()?;
    let written = read.encode_to_vec();
    assert_eq!(written.len(), read.encoded_len());
    let again = M::decode(written.as_slice()).expect("decode re-encoded message");
    assert!(again == read, "{read:?} came back as {again:?}");
    Some(read)
}

macro_rules! other {
    ($message:expr, $type:ty) => {
        read::<$type>($message).map(|_| CoreRequest::Other)
    };
}

/// Returns `None` if the message does not decode as the method's request, or the method is unknown.
fn decode_request(path: &str, message: Bytes) -> Option<CoreRequest> {
    let (service, name) = path.trim_start_matches('/').split_once('/')?;
    match service {
        "etcdserverpb.KV" => kv(name, message),
        "etcdserverpb.Watch" => read(message).map(CoreRequest::Watch),
        "etcdserverpb.Lease" => lease(name, message),
        "etcdserverpb.Cluster" => cluster(name, message),
        "etcdserverpb.Maintenance" => maintenance(name, message),
        "etcdserverpb.Auth" => auth(name, message),
        "v3lockpb.Lock" | "v3electionpb.Election" => concurrency(name, message),
        "grpc.health.v1.Health" => other!(message, healthpb::HealthCheckRequest),
        _ => None,
    }
}

fn kv(name: &str, message: Bytes) -> Option<CoreRequest> {
    Some(CoreRequest::Operation(match name {
        "Range" | "RangeStream" => Operation::Range(read(message)?),
        "Put" => Operation::Put(read(message)?),
        "DeleteRange" => Operation::DeleteRange(read(message)?),
        "Txn" => Operation::Txn(read(message)?),
        "Compact" => Operation::Compact(read(message)?),
        _ => return None,
    }))
}

fn lease(name: &str, message: Bytes) -> Option<CoreRequest> {
    Some(CoreRequest::Operation(match name {
        "LeaseGrant" => Operation::LeaseGrant(read(message)?),
        "LeaseRevoke" => Operation::LeaseRevoke(read(message)?),
        "LeaseKeepAlive" => Operation::LeaseKeepAlive(read(message)?),
        "LeaseTimeToLive" => Operation::LeaseTimeToLive(read(message)?),
        "LeaseLeases" => {
            let _: pb::LeaseLeasesRequest = read(message)?;
            Operation::LeaseLeases
        }
        _ => return None,
    }))
}

fn cluster(name: &str, message: Bytes) -> Option<CoreRequest> {
    match name {
        "MemberAdd" => other!(message, pb::MemberAddRequest),
        "MemberRemove" => other!(message, pb::MemberRemoveRequest),
        "MemberUpdate" => other!(message, pb::MemberUpdateRequest),
        "MemberList" => other!(message, pb::MemberListRequest),
        "MemberPromote" => other!(message, pb::MemberPromoteRequest),
        _ => None,
    }
}

fn maintenance(name: &str, message: Bytes) -> Option<CoreRequest> {
    match name {
        "Alarm" => read(message).map(|alarm| CoreRequest::Operation(Operation::Alarm(alarm))),
        "HashKV" => read(message).map(|hash| CoreRequest::Operation(Operation::HashKv(hash))),
        "Status" => other!(message, pb::StatusRequest),
        "Defragment" => other!(message, pb::DefragmentRequest),
        "Hash" => other!(message, pb::HashRequest),
        "Snapshot" => other!(message, pb::SnapshotRequest),
        "MoveLeader" => other!(message, pb::MoveLeaderRequest),
        "Downgrade" => other!(message, pb::DowngradeRequest),
        _ => None,
    }
}

fn auth(name: &str, message: Bytes) -> Option<CoreRequest> {
    match name {
        "AuthEnable" => other!(message, pb::AuthEnableRequest),
        "AuthDisable" => other!(message, pb::AuthDisableRequest),
        "AuthStatus" => other!(message, pb::AuthStatusRequest),
        "Authenticate" => other!(message, pb::AuthenticateRequest),
        "UserAdd" => other!(message, pb::AuthUserAddRequest),
        "UserGet" => other!(message, pb::AuthUserGetRequest),
        "UserList" => other!(message, pb::AuthUserListRequest),
        "UserDelete" => other!(message, pb::AuthUserDeleteRequest),
        "UserChangePassword" => other!(message, pb::AuthUserChangePasswordRequest),
        "UserGrantRole" => other!(message, pb::AuthUserGrantRoleRequest),
        "UserRevokeRole" => other!(message, pb::AuthUserRevokeRoleRequest),
        "RoleAdd" => other!(message, pb::AuthRoleAddRequest),
        "RoleGet" => other!(message, pb::AuthRoleGetRequest),
        "RoleList" => other!(message, pb::AuthRoleListRequest),
        "RoleDelete" => other!(message, pb::AuthRoleDeleteRequest),
        "RoleGrantPermission" => other!(message, pb::AuthRoleGrantPermissionRequest),
        "RoleRevokePermission" => other!(message, pb::AuthRoleRevokePermissionRequest),
        _ => None,
    }
}

fn concurrency(name: &str, message: Bytes) -> Option<CoreRequest> {
    match name {
        "Lock" => other!(message, v3lockpb::LockRequest),
        "Unlock" => other!(message, v3lockpb::UnlockRequest),
        "Campaign" => other!(message, v3electionpb::CampaignRequest),
        "Proclaim" => other!(message, v3electionpb::ProclaimRequest),
        "Leader" | "Observe" => other!(message, v3electionpb::LeaderRequest),
        "Resign" => other!(message, v3electionpb::ResignRequest),
        _ => None,
    }
}

/// Returns request histories from the model's generator, and one empty message for every method.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<Vec<u8>> = (0..64).map(generate_history).collect();
    seeds.extend((0..METHODS.len()).map(|at| vec![0, at as u8, 0, 0]));
    seeds
}

fn generate_history(seed: u64) -> Vec<u8> {
    let mut rng = SeededRandom::new(!seed);
    let mut generator = Generator::new(seed, MAX_TXN_OPS);

    // The generator uses a model to choose meaningful revisions.
    let mut model = Model::new(Limits {
        max_txn_ops: MAX_TXN_OPS,
        ..Limits::default()
    });
    let streams = vec![WatchStream::new(true); kvorum_oracle::generate::STREAMS];
    let mut bytes = vec![rng.any() as u8];

    for _ in 0..4 + rng.below(24) {
        let compaction = generator.compaction(&model);
        let operation = compaction.unwrap_or_else(|| generator.next(&model, &streams));
        // Requests that the model rejects are useful inputs too.
        let _ = kvorum_oracle::under_test::response::of_model(&mut model, &operation);
        if let Some((choice, piece)) = encode_operation(&operation) {
            bytes.push(choice);
            put_piece(&mut bytes, &piece);
        }
    }

    bytes
}

fn encode_operation(operation: &Operation) -> Option<(u8, Vec<u8>)> {
    let step = |at: usize, piece: Vec<u8>| Some(((METHODS.len() + at) as u8, piece));
    let (name, message) = match operation {
        Operation::Range(request) => ("Range", request.encode_to_vec()),
        Operation::Put(request) => ("Put", request.encode_to_vec()),
        Operation::DeleteRange(request) => ("DeleteRange", request.encode_to_vec()),
        Operation::Txn(request) => ("Txn", request.encode_to_vec()),
        Operation::Compact(request) => ("Compact", request.encode_to_vec()),
        Operation::LeaseGrant(request) => ("LeaseGrant", request.encode_to_vec()),
        Operation::LeaseRevoke(request) => ("LeaseRevoke", request.encode_to_vec()),
        Operation::LeaseKeepAlive(request) => ("LeaseKeepAlive", request.encode_to_vec()),
        Operation::LeaseTimeToLive(request) => ("LeaseTimeToLive", request.encode_to_vec()),
        Operation::LeaseLeases => ("LeaseLeases", Vec::new()),
        Operation::Alarm(request) => ("Alarm", request.encode_to_vec()),
        Operation::HashKv(request) => ("HashKV", request.encode_to_vec()),
        Operation::Watch(_, request) => ("Watch", request.encode_to_vec()),
        Operation::Flush => return step(0, Vec::new()),
        Operation::Restart => return step(1, Vec::new()),
        Operation::AdvanceTime(ms) => {
            let tens = u16::try_from(ms / 10).unwrap_or(u16::MAX);
            return step(2, tens.to_be_bytes().to_vec());
        }
        Operation::Deliver(_) => return step(3, Vec::new()),
        Operation::Reconnect(_) => return None,
    };
    let at = METHODS.iter().position(|method| method.name == name)?;
    Some((at as u8, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_is_covered() {
        for method in METHODS {
            assert!(
                decode_request(&method.path(), Bytes::new()).is_some(),
                "{}: add its request type to `decode_request`",
                method.path()
            );
        }
    }

    #[test]
    fn seed_requests_decode() {
        for seed in seeds().iter().take(64) {
            let mut input = Input::new(&seed[1..]);
            while !input.is_empty() {
                let choice = usize::from(input.u8());
                let piece = Bytes::copy_from_slice(input.piece());
                if let Some(method) = METHODS.get(choice) {
                    assert!(
                        decode_request(&method.path(), piece).is_some(),
                        "{method:?}"
                    );
                }
            }
        }
    }
}
