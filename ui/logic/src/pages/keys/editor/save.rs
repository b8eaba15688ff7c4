//! Saves an edit. A save whose response was lost may have been applied, so the next one recognizes its value.

use kvorum_admin_api::{ByteString, ErrorCode, LeaseId, PutKeyRequest};

use super::lease_choice::LeaseChoice;
use super::version::Version;
use crate::api::ApiError;

/// The requests of a save.
pub trait Store {
    fn put(&self, request: &PutKeyRequest) -> impl Future<Output = Result<(), ApiError>>;
    /// Returns the latest version; `None` if it is masked and `reveal` is not set.
    fn read(
        &self,
        key: &[u8],
        reveal: bool,
    ) -> impl Future<Output = Result<Option<Version>, ApiError>>;
    /// Returns who wrote the version with this modification revision, or who deleted the key if that is 0.
    fn author(&self, key: &[u8], revision: i64) -> impl Future<Output = Option<String>>;
    fn grant(&self, ttl_s: i64) -> impl Future<Output = Result<LeaseId, ApiError>>;
    fn revoke_if_empty(&self, lease: LeaseId) -> impl Future<Output = ()>;
}

#[derive(Clone, Debug, Default)]
pub struct Edit {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    pub lease: LeaseChoice,
    /// The version that the user has agreed to replace.
    pub base: Version,
    /// True if the user has revealed the key's masked value.
    pub is_revealed: bool,
}

impl Edit {
    /// Returns `true` if saving would only add a revision, and wake the key's watchers.
    pub fn is_unchanged(&self) -> bool {
        self.base.revision != 0 && self.lease == LeaseChoice::Keep && self.base.value == self.value
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SaveOutcome {
    Saved,
    /// Nothing was written, because the key has this other version, by this author.
    Conflict(Version, Option<String>),
}

/// What earlier saves have left behind.
#[derive(Clone, Debug, Default)]
pub struct Attempts {
    /// Keys and values that may have been written.
    unconfirmed: Vec<(Vec<u8>, Vec<u8>)>,
    /// TTL and ID of the lease that was granted for them.
    granted: Option<(i64, LeaseId)>,
}

impl Attempts {
    pub async fn save(&mut self, store: &impl Store, edit: &Edit) -> Result<SaveOutcome, ApiError> {
        if edit.is_unchanged() && self.unconfirmed.is_empty() {
            return Ok(SaveOutcome::Saved);
        }

        let lease = self.resolve(store, &edit.lease).await?;
        let result = self.write(store, edit, lease).await;
        match &result {
            Ok(SaveOutcome::Saved) => {}
            Err(error) if error.has_unknown_outcome() => {
                self.unconfirmed
                    .push((edit.key.clone(), edit.value.clone()));
            }
            _ => {
                if let Some((_, lease)) = self.granted.take() {
                    store.revoke_if_empty(lease).await;
                }
            }
        }
        result
    }

    /// Returns the field `lease` of the request.
    async fn resolve(
        &mut self,
        store: &impl Store,
        choice: &LeaseChoice,
    ) -> Result<Option<LeaseId>, ApiError> {
        Ok(match (choice, self.granted) {
            (LeaseChoice::Keep, _) => None,
            (LeaseChoice::Detach, _) => Some(LeaseId(0)),
            (LeaseChoice::Existing(id), _) => Some(*id),
            (LeaseChoice::New(ttl_s), Some((granted_s, id))) if *ttl_s == granted_s => Some(id),
            (LeaseChoice::New(ttl_s), _) => {
                let id = store.grant(*ttl_s).await?;
                self.granted = Some((*ttl_s, id));
                Some(id)
            }
        })
    }

    async fn write(
        &self,
        store: &impl Store,
        edit: &Edit,
        lease: Option<LeaseId>,
    ) -> Result<SaveOutcome, ApiError> {
        let wanted_lease = lease.or(edit.base.lease).unwrap_or_default();
        let attempts = || self.unconfirmed.iter().filter(|(key, _)| *key == edit.key);
        let mut request = PutKeyRequest {
            key: ByteString::new(&edit.key),
            value: ByteString::new(&edit.value),
            expected_revision: edit.base.revision,
            lease,
            replace_masked: edit.is_revealed,
        };

        loop {
            match store.put(&request).await {
                Err(error) if error.code == Some(ErrorCode::Conflict) => {}
                other => return other.map(|()| SaveOutcome::Saved),
            }

            let reveal = edit.is_revealed || attempts().next().is_some();
            let theirs = store
                .read(&edit.key, reveal)
                .await?
                .ok_or_else(masked_error)?;
            let has_value = |value: &[u8]| theirs.revision != 0 && theirs.value == value;
            if has_value(&edit.value) && theirs.lease.unwrap_or_default() == wanted_lease {
                return Ok(SaveOutcome::Saved);
            }

            let is_ours = attempts().any(|(_, value)| has_value(value));
            if is_ours && theirs.revision != request.expected_revision {
                request.expected_revision = theirs.revision;
                request.lease = Some(wanted_lease);
                request.replace_masked = true;
                continue;
            }

            if theirs.is_revealed && !edit.is_revealed {
                return Err(masked_error());
            }
            let author = store.author(&edit.key, theirs.revision).await;
            return Ok(SaveOutcome::Conflict(theirs, author));
        }
    }
}

fn masked_error() -> ApiError {
    ApiError::unprocessable(
        "this key already exists and its value is masked; open the key and reveal it to edit it",
    )
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::future::ready;

    use super::*;
    use crate::api::now;

    /// Store of one key.
    #[derive(Default)]
    struct FakeStore {
        stored: RefCell<Version>,
        leases: RefCell<Vec<LeaseId>>,
        loses_response: Cell<bool>,
    }

    impl FakeStore {
        fn apply(&self, request: &PutKeyRequest) -> Result<(), ApiError> {
            let mut stored = self.stored.borrow_mut();
            if stored.revision != request.expected_revision {
                return Err(ApiError {
                    code: Some(ErrorCode::Conflict),
                    ..ApiError::unreachable()
                });
            }

            stored.revision += 1;
            stored.value = request.value.bytes();
            stored.lease = request.lease.or(stored.lease).filter(|lease| lease.0 != 0);
            if self.loses_response.take() {
                return Err(ApiError::unreachable());
            }
            Ok(())
        }
    }

    impl Store for FakeStore {
        fn put(&self, request: &PutKeyRequest) -> impl Future<Output = Result<(), ApiError>> {
            ready(self.apply(request))
        }

        fn read(
            &self,
            _: &[u8],
            _: bool,
        ) -> impl Future<Output = Result<Option<Version>, ApiError>> {
            ready(Ok(Some(self.stored.borrow().clone())))
        }

        fn author(&self, _: &[u8], _: i64) -> impl Future<Output = Option<String>> {
            ready(None)
        }

        fn grant(&self, ttl_s: i64) -> impl Future<Output = Result<LeaseId, ApiError>> {
            self.leases.borrow_mut().push(LeaseId(ttl_s));
            ready(Ok(LeaseId(ttl_s)))
        }

        fn revoke_if_empty(&self, lease: LeaseId) -> impl Future<Output = ()> {
            let used = self.stored.borrow().lease;
            self.leases
                .borrow_mut()
                .retain(|other| *other != lease || used == Some(lease));
            ready(())
        }
    }

    fn creation(value: &str, lease: LeaseChoice) -> Edit {
        Edit {
            value: value.into(),
            lease,
            ..Edit::default()
        }
    }

    #[test]
    fn conflict_leaves_no_new_lease() {
        let store = FakeStore::default();
        let save = |edit: Edit| now(Attempts::default().save(&store, &edit));
        assert_eq!(
            save(creation("theirs", LeaseChoice::Keep)),
            Ok(SaveOutcome::Saved)
        );

        let outcome = save(creation("ours", LeaseChoice::New(60)));
        assert!(matches!(outcome, Ok(SaveOutcome::Conflict(..))));
        assert!(store.leases.borrow().is_empty());
    }

    #[test]
    fn retry_does_not_conflict_with_its_first_attempt() {
        for (second, writes) in [("first", 1), ("edited", 2)] {
            let (store, mut attempts) = (FakeStore::default(), Attempts::default());
            let mut save =
                |value| now(attempts.save(&store, &creation(value, LeaseChoice::New(60))));
            store.loses_response.set(true);
            assert_eq!(save("first"), Err(ApiError::unreachable()));

            assert_eq!(save(second), Ok(SaveOutcome::Saved));
            let stored = store.stored.take();
            assert_eq!(
                (&stored.value[..], stored.revision),
                (second.as_bytes(), writes)
            );
            assert_eq!(store.leases.take(), Vec::from_iter(stored.lease));
        }
    }

    #[test]
    fn retry_conflicts_with_a_later_change() {
        let (store, mut attempts) = (FakeStore::default(), Attempts::default());
        let edit = creation("ours", LeaseChoice::Keep);
        store.loses_response.set(true);
        assert!(now(attempts.save(&store, &edit)).is_err());

        store.stored.replace(Version {
            value: b"theirs".to_vec(),
            revision: 2,
            ..Version::default()
        });
        assert!(matches!(
            now(attempts.save(&store, &edit)),
            Ok(SaveOutcome::Conflict(..))
        ));
    }
}
