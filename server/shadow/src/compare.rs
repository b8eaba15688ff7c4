//! Comparison of two clusters at one revision: by etcd's hash and, if that differs, key by key.

use bytes::Bytes;
use futures_util::future::try_join;
use kvorum_proto::etcdserverpb::{
    CompactionRequest, HashKvRequest, HashKvResponse, RangeRequest, RangeResponse,
};
use kvorum_proto::mvccpb::KeyValue;
use tonic::Code;

use super::call::{Interruption, answer, call};
use crate::commands::keys::ZERO;
use crate::failure::Failure;
use crate::output::go_text::quote;
use crate::session::Client;

/// Keys that are read at once.
const PAGE: i64 = 1000;

/// Compares all records at a revision. The target follows compactions of the source.
///
/// # Errors
/// Returns an error that names the first difference.
pub(super) async fn contents(
    source: &Client,
    target: &Client,
    revision: i64,
) -> Result<(), Interruption> {
    let (theirs, mut ours) = try_join(hash(source, revision), hash(target, revision)).await?;
    if let (Some(theirs), Some(mine)) = (&theirs, &ours)
        && theirs.compact_revision > mine.compact_revision
    {
        let request = CompactionRequest {
            revision: theirs.compact_revision,
            physical: true,
        };
        match answer(target.kv().compact(request)).await? {
            // Another comparison has done it meanwhile.
            Err(status) if status.code() == Code::OutOfRange => {}
            done => drop(done.map_err(|status| Interruption::of(&status))?),
        }

        ours = hash(target, revision).await?;
    }

    let hashes = theirs.zip(ours);
    // Hashes depend on the compactions before, and there is none of the compact revision itself.
    let hashes = hashes.filter(|(theirs, ours)| theirs.compact_revision == ours.compact_revision);
    if hashes
        .as_ref()
        .is_some_and(|(theirs, ours)| theirs.hash == ours.hash)
    {
        return Ok(());
    }

    match first_difference(source, target, revision).await? {
        None if hashes.is_none() => Ok(()),
        difference => {
            let difference = difference
                .unwrap_or_else(|| "the keys are equal, but not their history".to_owned());
            Err(Failure::error(format!(
                "the clusters differ at revision {revision}: {difference}\nIf clients write to the target already, \
                 end this command for good. Otherwise stop the target, and import the source again"
            ))
            .into())
        }
    }
}

/// Returns the hash at a revision; `None` if it has been compacted.
async fn hash(client: &Client, revision: i64) -> Result<Option<HashKvResponse>, Interruption> {
    let request = HashKvRequest { revision };
    match answer(client.maintenance().hash_kv(request)).await? {
        Ok(hash) => Ok(Some(hash)),
        Err(status) if status.code() == Code::OutOfRange => Ok(None),
        Err(status) => Err(Interruption::of(&status)),
    }
}

async fn page(client: &Client, key: Bytes, revision: i64) -> Result<RangeResponse, Interruption> {
    let request = RangeRequest {
        key,
        range_end: ZERO,
        limit: PAGE,
        revision,
        ..Default::default()
    };
    match answer(client.kv().range(request)).await? {
        Err(status) if status.code() == Code::OutOfRange => Err(Interruption::Compacted),
        page => page.map_err(|status| Interruption::of(&status)),
    }
}

/// Returns a description of the first key that differs, if one does.
async fn first_difference(
    source: &Client,
    target: &Client,
    revision: i64,
) -> Result<Option<String>, Interruption> {
    let mut key = ZERO;
    loop {
        let theirs = page(source, key.clone(), revision).await?;
        let ours = page(target, key, revision).await?;
        let length = theirs.kvs.len().max(ours.kvs.len());
        let mut pairs = (0..length).map(|at| (theirs.kvs.get(at), ours.kvs.get(at)));
        if let Some((theirs, ours)) = pairs.find(|(theirs, ours)| theirs != ours) {
            return Ok(Some(describe(theirs, ours)));
        }

        match theirs.kvs.last() {
            Some(last) if theirs.more => key = [&last.key[..], b"\0"].concat().into(),
            _ => return Ok(None),
        }
    }
}

/// Returns the key that a revision of a cluster has changed, in brackets; nothing if it is no longer there.
pub(super) async fn key_changed_at(
    cluster: &Client,
    revision: i64,
) -> Result<String, Interruption> {
    let request = RangeRequest {
        key: ZERO,
        range_end: ZERO,
        min_mod_revision: revision,
        max_mod_revision: revision,
        limit: 1,
        keys_only: true,
        ..Default::default()
    };
    let response = call(cluster.kv().range(request)).await?;
    let changed = response.kvs.first();
    Ok(changed.map_or_else(String::new, |kv| format!(" (key {})", quote(&kv.key))))
}

fn describe(theirs: Option<&KeyValue>, ours: Option<&KeyValue>) -> String {
    match (theirs, ours) {
        (Some(theirs), Some(ours)) if theirs.key == ours.key => {
            let shown = |kv: &KeyValue| {
                format!(
                    "{} bytes of revision {} (version {}, lease {:x})",
                    kv.value.len(),
                    kv.mod_revision,
                    kv.version,
                    kv.lease
                )
            };
            format!(
                "key {} has {} in the source and {} in the target{}",
                quote(&theirs.key),
                shown(theirs),
                shown(ours),
                if theirs.value == ours.value {
                    ""
                } else {
                    ", with other values"
                }
            )
        }
        (Some(theirs), ours) if ours.is_none_or(|ours| ours.key > theirs.key) => {
            format!("key {} is missing in the target", quote(&theirs.key))
        }
        (_, ours) => {
            let key = ours.map(|ours| ours.key.clone()).unwrap_or_default();
            format!("key {} is missing in the source", quote(&key))
        }
    }
}
