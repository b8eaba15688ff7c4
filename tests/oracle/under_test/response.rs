//! Responses of core and model in a common form that can be compared field by field.

use kvorum_core::Error;
use kvorum_core::command_result::CommandResult;
use kvorum_proto::etcdserverpb as pb;

use crate::generate::Operation;
use crate::model::Model;

/// A response of the model or of the core.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    Range(pb::RangeResponse),
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    Compact(pb::CompactionResponse),
    LeaseGrant(pb::LeaseGrantResponse),
    LeaseRevoke(pb::LeaseRevokeResponse),
    LeaseKeepAlive(pb::LeaseKeepAliveResponse),
    LeaseTimeToLive(pb::LeaseTimeToLiveResponse),
    LeaseLeases(pb::LeaseLeasesResponse),
    Alarm(pb::AlarmResponse),
    HashKv(pb::HashKvResponse),
    /// The renewal of an expired lease blocks until the lease is revoked.
    Blocked,
    /// The operation has no response from the state machine.
    Nothing,
}

impl From<CommandResult> for Response {
    fn from(reply: CommandResult) -> Self {
        match reply {
            CommandResult::Put(reply) => Self::Put(reply),
            CommandResult::DeleteRange(reply) => Self::DeleteRange(reply),
            CommandResult::Txn(reply) => Self::Txn(reply),
            CommandResult::Compaction(reply) => Self::Compact(reply),
            CommandResult::LeaseGrant(reply) => Self::LeaseGrant(reply),
            CommandResult::LeaseRevoke(reply) => Self::LeaseRevoke(reply),
            CommandResult::Alarm(reply) => Self::Alarm(sorted_alarms(reply)),
            CommandResult::Members(_)
            | CommandResult::Auth(_)
            | CommandResult::TokenRedeemed(_)
            | CommandResult::Console(_)
            | CommandResult::Done => Self::Nothing,
            CommandResult::Partial(_) => unreachable!("responses have no size limit here"),
        }
    }
}

/// Sorts alarms, which etcd lists in unspecified order.
fn sorted_alarms(mut reply: pb::AlarmResponse) -> pb::AlarmResponse {
    reply
        .alarms
        .sort_by_key(|alarm| (alarm.alarm, alarm.member_id));
    reply
}

/// Executes an operation on the model.
pub fn of_model(model: &mut Model, operation: &Operation) -> Result<Response, Error> {
    Ok(match operation {
        Operation::Range(request) => Response::Range(model.range(request)?),
        Operation::Put(request) => Response::Put(model.put(request)?),
        Operation::DeleteRange(request) => Response::DeleteRange(model.delete_range(request)?),
        Operation::Txn(request) => Response::Txn(model.txn(request)?),
        Operation::Compact(request) => Response::Compact(model.compact(request)?),
        Operation::LeaseGrant(request) => Response::LeaseGrant(model.lease_grant(request)?),
        Operation::LeaseRevoke(request) => Response::LeaseRevoke(model.lease_revoke(request)?),
        Operation::LeaseKeepAlive(request) if model.expired().contains(&request.id) => {
            Response::Blocked
        }
        Operation::LeaseKeepAlive(request) => {
            Response::LeaseKeepAlive(model.lease_keep_alive(request))
        }
        Operation::LeaseTimeToLive(request) => {
            Response::LeaseTimeToLive(model.lease_time_to_live(request))
        }
        Operation::LeaseLeases => Response::LeaseLeases(model.lease_leases()),
        Operation::Alarm(request) => Response::Alarm(model.alarm(request)),
        Operation::HashKv(request) => Response::HashKv(model.hash_kv(request)?),
        Operation::Watch(..)
        | Operation::Reconnect(_)
        | Operation::Deliver(_)
        | Operation::AdvanceTime(_)
        | Operation::Flush
        | Operation::Restart => Response::Nothing,
    })
}
