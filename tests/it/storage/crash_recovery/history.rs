//! Compares the acknowledged writes with the history.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kvorum_proto::{etcdserverpb as pb, mvccpb};
use kvorum_tests::rpc::Rpc;

use super::client::{Change, Outcome, Write, prefix};
use crate::support::compare::range;

/// The mod revision and value of a key.
#[derive(Clone, Debug, PartialEq)]
struct KeyState {
    mod_revision: i64,
    value: String,
}

/// The history so far, as read back from the server.
#[derive(Debug, Default)]
pub(super) struct AckHistory {
    /// Every revision's changes, in order.
    history: BTreeMap<i64, Write>,
    /// State of all keys after the history.
    state: BTreeMap<String, KeyState>,
    acknowledged: usize,
    leases: Vec<i64>,
}

impl AckHistory {
    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged
    }

    pub(super) fn changes(&self) -> usize {
        self.history.values().map(Vec::len).sum()
    }

    /// Returns the live keys of client `number`.
    pub(super) fn existing_keys(&self, number: usize) -> Vec<String> {
        let prefix = prefix(number);
        let keys = self.state.range(prefix.clone()..).map(|(key, _)| key);
        keys.take_while(|key| key.starts_with(&prefix))
            .cloned()
            .collect()
    }

    /// Records the keys that were written before the first kill.
    pub(super) fn record_initial_keys(&mut self, revision: i64, keys: &[String]) {
        let value = "x".repeat(100);
        let write = keys
            .iter()
            .map(|key| (key.clone(), Some(value.clone())))
            .collect();
        self.acknowledged += 1;
        self.apply(revision, write);
    }

    fn apply(&mut self, revision: i64, write: Write) {
        for (key, value) in &write {
            match value.clone() {
                Some(value) => {
                    let actual = KeyState {
                        mod_revision: revision,
                        value,
                    };
                    self.state.insert(key.clone(), actual);
                }
                None => {
                    self.state.remove(key);
                }
            }
        }
        self.history.insert(revision, write);
    }

    fn last_revision(&self) -> i64 {
        self.history
            .last_key_value()
            .map_or(1, |(revision, _)| *revision)
    }

    /// Compares what the server holds now with what it acknowledged before it was killed.
    pub(super) async fn check(&mut self, rpc: &Rpc, outcome: Outcome) -> Result<(), String> {
        let before = self.last_revision();
        let added = read_history(rpc, before + 1).await?;
        check_new_revisions(&added, &outcome, before)?;
        self.acknowledged += outcome.acknowledged.len();
        self.leases.extend(outcome.leases);
        for (revision, write) in added {
            self.apply(revision, write);
        }

        self.check_state(rpc).await?;
        self.check_leases(rpc).await
    }

    /// Reads the whole history again: it must not have changed since it was first read.
    pub(super) async fn check_from_the_start(&self, rpc: &Rpc) -> Result<(), String> {
        let history = read_history(rpc, 1).await?;
        if history == self.history {
            return Ok(());
        }

        let changed = self
            .history
            .iter()
            .find(|(revision, write)| history.get(revision) != Some(write));
        Err(format!(
            "the history has {} revisions and had {}; first difference: had {changed:?}",
            history.len(),
            self.history.len()
        ))
    }

    /// Checks that the current keys, values and revisions match the history.
    async fn check_state(&self, rpc: &Rpc) -> Result<(), String> {
        let response = rpc
            .call(range("\0", "\0"))
            .await
            .map_err(|status| status.to_string())?;
        let mut actual = BTreeMap::new();

        for kv in response.kvs {
            let key = text(&kv.key);
            let value = text(&kv.value);
            actual.insert(
                key,
                KeyState {
                    mod_revision: kv.mod_revision,
                    value,
                },
            );
        }

        if actual == self.state {
            return Ok(());
        }

        let lost = self
            .state
            .iter()
            .find(|(key, state)| actual.get(*key) != Some(state));
        let extra = actual
            .iter()
            .find(|(key, _)| !self.state.contains_key(*key));
        Err(format!(
            "state and history disagree: lost {lost:?}, not in the history {extra:?}"
        ))
    }

    /// Checks that every granted lease still exists. Their TTLs are much longer than the test.
    async fn check_leases(&self, rpc: &Rpc) -> Result<(), String> {
        let response = rpc
            .call(pb::LeaseLeasesRequest {})
            .await
            .map_err(|status| status.to_string())?;
        let actual: BTreeSet<i64> = response.leases.iter().map(|lease| lease.id).collect();
        match self.leases.iter().find(|id| !actual.contains(id)) {
            Some(id) => Err(format!("lease {id:x} was granted and is gone")),
            None => Ok(()),
        }
    }
}

/// Checks that every acknowledged write is at its revision, that all others were requested, and that there is no gap.
fn check_new_revisions(
    added: &BTreeMap<i64, Write>,
    outcome: &Outcome,
    before: i64,
) -> Result<(), String> {
    let mut acknowledged: HashMap<i64, &Write> = HashMap::new();
    for (revision, write) in &outcome.acknowledged {
        if let Some(other) = acknowledged.insert(*revision, write) {
            return Err(format!(
                "revision {revision} was issued twice: {other:?} and {write:?}"
            ));
        }
        if *revision <= before {
            return Err(format!(
                "revision {revision} was issued again, to {write:?}"
            ));
        }

        match added.get(revision) {
            Some(found) if sorted(found) == sorted(write) => {}
            found => {
                return Err(format!(
                    "lost: {write:?} was acknowledged at {revision}, found {found:?}"
                ));
            }
        }
    }

    let mut expected = before;
    for (revision, found) in added {
        expected += 1;
        if *revision != expected {
            return Err(format!("revision {expected} is missing from the history"));
        }

        let known = acknowledged.contains_key(revision)
            || outcome
                .unknown
                .iter()
                .any(|write| sorted(write) == sorted(found));
        if !known {
            return Err(format!("unrequested write {found:?} at {revision}"));
        }
    }

    Ok(())
}

/// A write's changes in the order of their keys.
fn sorted(write: &Write) -> Vec<&Change> {
    let mut changes: Vec<&Change> = write.iter().collect();
    changes.sort();
    changes
}

/// Reads the history from `start` up to now through one watcher.
async fn read_history(rpc: &Rpc, start: i64) -> Result<BTreeMap<i64, Write>, String> {
    let now = rpc
        .call(range("\0", ""))
        .await
        .map_err(|status| status.to_string())?
        .header
        .expect("header")
        .revision;
    let mut history = BTreeMap::<i64, Write>::new();
    if start > now {
        return Ok(history);
    }

    let mut stream = rpc.open::<pb::WatchRequest>();
    let all_keys = pb::WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        start_revision: start,
        ..Default::default()
    };
    stream.create(all_keys).await;

    while history
        .last_key_value()
        .is_none_or(|(revision, _)| *revision < now)
    {
        let response = stream.next().await.map_err(|status| status.to_string())?;
        if response.canceled {
            return Err(format!("failed to watch the history: {response:?}"));
        }
        for event in response.events {
            let (revision, change) = change(event);
            history.entry(revision).or_default().push(change);
        }
    }

    Ok(history)
}

fn change(event: mvccpb::Event) -> (i64, Change) {
    let deleted = event.r#type() == mvccpb::event::EventType::Delete;
    let kv = event.kv.expect("every event has its key");
    (
        kv.mod_revision,
        (text(&kv.key), (!deleted).then(|| text(&kv.value))),
    )
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(value: &str) -> Write {
        vec![("k".to_owned(), Some(value.to_owned()))]
    }

    fn verdict(added: &[(i64, &str)], acknowledged: &[(i64, &str)], unknown: &[&str]) -> String {
        let added = added
            .iter()
            .map(|(revision, value)| (*revision, write(value)))
            .collect();
        let outcome = Outcome {
            acknowledged: acknowledged
                .iter()
                .map(|(at, value)| (*at, write(value)))
                .collect(),
            unknown: unknown.iter().map(|value| write(value)).collect(),
            leases: Vec::new(),
        };
        check_new_revisions(&added, &outcome, 4)
            .err()
            .unwrap_or_default()
    }

    #[test]
    fn accepts_acknowledged_and_indeterminate_writes() {
        assert_eq!(verdict(&[(5, "a"), (6, "b")], &[(5, "a")], &["b", "c"]), "");
    }

    #[test]
    fn detects_lost_repeated_missing_and_unrequested_writes() {
        assert!(verdict(&[], &[(5, "a")], &[]).contains("lost"));
        assert!(verdict(&[(5, "b")], &[(5, "a")], &["b"]).contains("lost"));
        assert!(verdict(&[(5, "a")], &[(5, "a"), (5, "b")], &[]).contains("twice"));
        assert!(verdict(&[], &[(4, "a")], &[]).contains("again"));
        assert!(verdict(&[(6, "a")], &[(6, "a")], &[]).contains("missing"));
        assert!(verdict(&[(5, "x")], &[], &["a"]).contains("unrequested"));
    }
}
