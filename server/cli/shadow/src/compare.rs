//! Compares two clusters at one revision: by KV hash and, if that differs, key by key.

use bytes::Bytes;
use futures_util::future::try_join;
use kvorum_ctl::extension::{ZERO, quote};
use kvorum_ctl::{Client, Failure};
use kvorum_proto::etcdserverpb::{
    CompactionRequest, HashKvRequest, HashKvResponse, RangeRequest, RangeResponse,
};
use kvorum_proto::mvccpb::KeyValue;
use tonic::Code;

use crate::call::{Interruption, call, try_call};

/// Keys read per request.
const PAGE_SIZE: i64 = 1000;

/// Compares all records at a revision, first compacting the target as far as the source.
///
/// # Errors
/// Returns an error that names the first difference.
pub(crate) async fn contents(
    source: &Client,
    target: &Client,
    revision: i64,
) -> Result<(), Interruption> {
    let (source_hash, mut target_hash) =
        try_join(hash(source, revision), hash(target, revision)).await?;
    if let Some(source_hash) = &source_hash
        && target_hash
            .as_ref()
            .is_some_and(|hash| hash.compact_revision < source_hash.compact_revision)
    {
        let request = CompactionRequest {
            revision: source_hash.compact_revision,
            physical: true,
        };
        match try_call(target.kv().compact(request)).await? {
            // A concurrent comparison has already compacted it.
            Err(status) if status.code() == Code::OutOfRange => {}
            result => drop(result.map_err(|status| Interruption::of(&status))?),
        }

        target_hash = hash(target, revision).await?;
    }

    let hashes = source_hash.zip(target_hash);
    // Hashes are comparable only with the same compact revision, and the compact revision itself has no hash.
    let hashes = hashes.filter(|(source_hash, target_hash)| {
        source_hash.compact_revision == target_hash.compact_revision
    });
    if hashes
        .as_ref()
        .is_some_and(|(source_hash, target_hash)| source_hash.hash == target_hash.hash)
    {
        return Ok(());
    }

    match first_difference(source, target, revision).await? {
        None if hashes.is_none() => Ok(()),
        difference => {
            let difference = difference
                .unwrap_or_else(|| "the keys are equal, but not their history".to_owned());
            Err(Failure::error(format!(
                "the clusters differ at revision {revision}: {difference}\nIf clients already write to the target, do not \
                 run this command again. Otherwise stop the target and import the source again"
            ))
            .into())
        }
    }
}

/// Returns the hash at a revision, or `None` if it has been compacted.
async fn hash(client: &Client, revision: i64) -> Result<Option<HashKvResponse>, Interruption> {
    let request = HashKvRequest { revision };
    match try_call(client.maintenance().hash_kv(request)).await? {
        Ok(hash) => Ok(Some(hash)),
        Err(status) if status.code() == Code::OutOfRange => Ok(None),
        Err(status) => Err(Interruption::of(&status)),
    }
}

async fn page(client: &Client, key: Bytes, revision: i64) -> Result<RangeResponse, Interruption> {
    let request = RangeRequest {
        key,
        range_end: ZERO,
        limit: PAGE_SIZE,
        revision,
        ..Default::default()
    };
    match try_call(client.kv().range(request)).await? {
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
        let source_page = page(source, key.clone(), revision).await?;
        let target_page = page(target, key, revision).await?;
        let length = source_page.kvs.len().max(target_page.kvs.len());
        let mut pairs =
            (0..length).map(|index| (source_page.kvs.get(index), target_page.kvs.get(index)));
        if let Some((source_kv, target_kv)) =
            pairs.find(|(source_kv, target_kv)| source_kv != target_kv)
        {
            return Ok(Some(describe(source_kv, target_kv)));
        }

        match source_page.kvs.last() {
            Some(last) if source_page.more => key = [&last.key[..], b"\0"].concat().into(),
            _ => return Ok(None),
        }
    }
}

/// Returns ` (key NAME)` for a key last modified at `revision`, or an empty string if there is none.
pub(crate) async fn key_changed_at(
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

fn describe(source: Option<&KeyValue>, target: Option<&KeyValue>) -> String {
    match (source, target) {
        (Some(source), Some(target)) if source.key == target.key => {
            let summary = |kv: &KeyValue| {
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
                quote(&source.key),
                summary(source),
                summary(target),
                if source.value == target.value {
                    ""
                } else {
                    ", with different values"
                }
            )
        }
        (Some(source), target) if target.is_none_or(|target| target.key > source.key) => {
            format!("key {} is missing in the target", quote(&source.key))
        }
        (_, target) => {
            let key = target.map(|target| target.key.clone()).unwrap_or_default();
            format!("key {} is missing in the source", quote(&key))
        }
    }
}
