//! Selects the keys that bring back a Kubernetes namespace.
//!
//! Kubernetes first marks a namespace for deletion, and deletes its objects seconds later. The source is therefore the
//! revision before that mark. The API servers keep running, so the order matters if there are several transactions:
//!
//! 1. The addresses of the services, which the API server would otherwise create as soon as it sees a service.
//! 2. The objects, service accounts and owners first, because the garbage collector deletes an object whose owner is missing.
//! 3. The namespace. Until it exists, no controller can create a substitute for an object that is still to come.

use std::collections::{HashMap, HashSet};

use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::kubernetes::ObjectKey;
use kvorum_admin_api::plan::NamespaceSource;
use kvorum_member::{AdminError, Error, request_memory};
use kvorum_proto::mvccpb::KeyValue;

use super::source::{NamespaceKeys, Reader, Scope, StoredKeys};
use crate::inspect::record_cursor::RecordCursor;
use crate::store::input::positive_revision;
use crate::values::structured::object::Object;

/// Maximum length of a namespace's name, in bytes.
const NAME_BYTES_MAX: usize = 63;
/// Number of versions of the namespace that are requested at a time. A deletion writes about four.
const VERSIONS_PAGE: usize = 8;
/// Length of a chain of owners from which its order no longer matters. It also ends a cycle.
const OWNER_DEPTH_MAX: usize = 16;

const VOLUMES_NOTE: &str = "The data of volumes does not return. A claim finds its volume again only if that was retained.";
const ENCRYPTED_NOTE: &str = "Some services are encrypted, so it is unknown whether their addresses and node ports are still free.";

/// Object of the namespace that no longer exists.
struct Missing {
    key: Vec<u8>,
    /// True for a service account. The tokens controller deletes a token without one, which names no owner.
    is_account: bool,
    /// `None` if it is encrypted.
    uid: Option<String>,
    owners: Vec<String>,
}

/// Something that only one service can have.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Claim {
    Address(String),
    NodePort(i64),
}

impl std::fmt::Display for Claim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Address(address) => write!(f, "address {}", escaped(address.as_bytes())),
            Self::NodePort(port) => write!(f, "node port {port}"),
        }
    }
}

/// The API server's keys at one revision.
struct Registry<'a> {
    reader: &'a Reader,
    prefix: &'a [u8],
    revision: i64,
}

impl Registry<'_> {
    fn key(&self, resource: &str, name: &str) -> Vec<u8> {
        [self.prefix, resource.as_bytes(), b"/", name.as_bytes()].concat()
    }

    /// Returns the keys that start with `prefix`.
    fn keys(&self, prefix: Vec<u8>) -> StoredKeys {
        let scope = Scope {
            key: prefix,
            is_prefix: true,
        };
        StoredKeys::new(scope, self.revision)
    }

    async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, AdminError> {
        let mut cursor = RecordCursor::default();
        self.reader.get(&mut cursor, key, self.revision).await
    }

    /// Returns what the services have claimed, each with the service's qualified name, and `true` if some are encrypted.
    /// With a namespace, it may omit the claims of other namespaces.
    async fn claims(
        &self,
        namespace: Option<&str>,
    ) -> Result<(Vec<(Claim, String)>, bool), AdminError> {
        let folder = namespace.map(|name| format!("{name}/")).unwrap_or_default();
        let (mut claims, mut has_encrypted) = (Vec::new(), false);

        for (resource, folder) in [(ObjectKey::SERVICES, &*folder), (ObjectKey::ADDRESSES, "")] {
            let mut keys = self.keys(self.key(resource, folder));
            while let Some(key) = keys.next(self.reader).await? {
                let kv = self.get(&key).await?.ok_or(Error::Compacted)?;
                let path = ObjectKey::parse(self.prefix, &key);
                let Some((path, object)) = path.zip(Object::read(&kv.value)) else {
                    has_encrypted |= resource == ObjectKey::SERVICES;
                    continue;
                };

                if resource == ObjectKey::SERVICES {
                    let addresses = object.cluster_ips().into_iter().map(Claim::Address);
                    let ports = object.node_ports().into_iter().map(Claim::NodePort);
                    let all = addresses.chain(ports);
                    claims.extend(all.map(|claim| (claim, path.qualified_name())));
                } else if let Some(service) = object.parent_service() {
                    claims.push((Claim::Address(path.name.to_owned()), service));
                }
            }
        }
        Ok((claims, has_encrypted))
    }
}

/// Returns the keys of a namespace that the store lacks at `revision`. `scope` is the prefix of the API server.
pub(super) async fn find_missing(
    reader: &Reader,
    scope: &Scope,
    source: &NamespaceSource,
    revision: i64,
) -> Result<NamespaceKeys, AdminError> {
    let name = &*source.name;
    check_request(scope, source, revision)?;
    let now = Registry {
        reader,
        prefix: &scope.key,
        revision,
    };

    let own_key = now.key(ObjectKey::NAMESPACES, name);
    let current = now.get(&own_key).await?;
    if current.as_ref().is_some_and(is_terminating) {
        return Err(AdminError::conflict(format!(
            "the namespace {name} is still being deleted, so Kubernetes would delete its objects again; wait until it is \
             gone. `kubectl describe namespace {name}` shows what delays that"
        )));
    }

    let past_revision = last_intact_revision(reader, &own_key, source, revision).await?;
    let past_reader = reader.of(reader.store.at(&scope.key, true, past_revision).await?);
    let past = Registry {
        reader: &past_reader,
        revision: past_revision,
        ..now
    };

    // The mark can lie in a period that the backups have lost.
    let earlier = past.get(&own_key).await?;
    if earlier.is_none_or(|kv| is_terminating(&kv)) {
        return Err(AdminError::unprocessable(format!(
            "the backups lack the moment at which the namespace {name} was marked for deletion; choose a time or a \
             revision before the period that they lack"
        )));
    }

    let mut objects = missing_objects(&past, &now, name).await?;
    let mut notes = vec![VOLUMES_NOTE.to_owned()];
    let mut keys = reclaim_addresses(&past, &now, name, &mut objects, &mut notes).await?;
    keys.extend(owners_first(objects));
    keys.extend(current.is_none().then_some(own_key));

    Ok(NamespaceKeys {
        past: past_reader,
        revision: past_revision,
        keys: keys.into_iter(),
        notes,
    })
}

fn is_terminating(kv: &KeyValue) -> bool {
    Object::read(&kv.value).is_some_and(|object| object.is_terminating())
}

fn check_request(scope: &Scope, source: &NamespaceSource, revision: i64) -> Result<(), AdminError> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if !(1..=NAME_BYTES_MAX).contains(&source.name.len()) || !source.name.bytes().all(is_allowed) {
        return Err(AdminError::unprocessable(format!(
            "invalid namespace: the name must have 1 to {NAME_BYTES_MAX} lowercase letters, digits and hyphens"
        )));
    }
    if !scope.is_prefix || !scope.key.ends_with(b"/") {
        let message =
            "a namespace requires the API server's prefix with a final slash, such as /registry/";
        return Err(AdminError::unprocessable(message));
    }

    match source.revision {
        Some(past) if past > revision => Err(Error::FutureRevision.into()),
        Some(past) => positive_revision("revision", past).map(drop),
        None => Ok(()),
    }
}

/// Returns the latest revision at which the namespace existed and was not marked for deletion: up to the revision that the
/// user has chosen, or else before its last deletion.
async fn last_intact_revision(
    reader: &Reader,
    key: &[u8],
    source: &NamespaceSource,
    revision: i64,
) -> Result<i64, AdminError> {
    let name = &source.name;
    // The revision before the change that was examined last.
    let mut latest = source.revision.unwrap_or(revision);
    let mut is_wanted = source.revision.is_some();
    let mut has_existed = false;

    let mut next = Some(latest + 1);
    while let Some(before) = next {
        let auth_info = reader.auth_info.clone();
        let page = reader
            .store
            .past_history(auth_info, key.to_vec(), before, VERSIONS_PAGE)
            .await?;

        for change in &page.changes {
            has_existed = true;
            match change.kv.as_ref().map(|kv| Object::read(&kv.value)) {
                None => is_wanted = true,
                Some(_) if !is_wanted => {}
                Some(Some(object)) if object.is_terminating() => {}
                Some(None) if source.revision != Some(latest) => {
                    return Err(AdminError::unprocessable(format!(
                        "the namespace {name} is encrypted, so it is unknown when it was marked for deletion; choose a \
                         time or a revision before that"
                    )));
                }
                Some(_) => return Ok(latest),
            }
            latest = change.revision.main - 1;
        }
        if let Some(error) = page.past.error {
            return Err(AdminError::unavailable(error));
        }
        next = page.next.map(|next| next.min(latest + 1));
    }

    let problem = if has_existed && !is_wanted {
        format!(
            "the namespace {name} exists, and no deletion of it was found; to recreate objects that were deleted from it, \
             choose a time or a revision before that"
        )
    } else {
        format!(
            "found no version of the namespace {name} from before its deletion; check the name. Before the last \
             compaction, only the backups have it, and only an administrator can read them"
        )
    };
    Err(AdminError::new(ErrorCode::NotFound, problem))
}

/// Returns the objects that the namespace had in the past, and lacks now.
async fn missing_objects(
    past: &Registry<'_>,
    now: &Registry<'_>,
    namespace: &str,
) -> Result<Vec<Missing>, AdminError> {
    let mut objects = Vec::new();
    let mut keys = past.keys(past.prefix.to_vec());

    while let Some(key) = keys.next(past.reader).await? {
        let path = ObjectKey::parse(past.prefix, &key);
        let is_inside = path.is_some_and(|path| path.namespace == Some(namespace));
        if !is_inside || now.reader.mod_revision(&key, now.revision)?.is_some() {
            continue;
        }

        // Sorting the objects takes about as much again.
        if request_memory::measured_bytes() > request_memory::ceiling_bytes() / 2 {
            return Err(AdminError::too_large(format!(
                "the namespace {namespace} has more objects than fit into this member's memory; choose a time before it \
                 grew, or raise the memory limit"
            )));
        }

        // Only events have a lease, and nothing depends on them.
        let kv = past.get(&key).await?.ok_or(Error::Compacted)?;
        if kv.lease == 0 {
            let object = Object::read(&kv.value);
            objects.push(Missing {
                is_account: path.is_some_and(|path| path.resource == "serviceaccounts"),
                key,
                uid: object.as_ref().map(Object::uid),
                owners: object.as_ref().map(Object::owners).unwrap_or_default(),
            });
        }
    }
    Ok(objects)
}

/// Returns the keys of the missing services' addresses. Leaves out a service whose address or node port is taken, because
/// it would divert the traffic of the other service.
async fn reclaim_addresses(
    past: &Registry<'_>,
    now: &Registry<'_>,
    namespace: &str,
    objects: &mut Vec<Missing>,
    notes: &mut Vec<String>,
) -> Result<Vec<Vec<u8>>, AdminError> {
    let service_key = |service: &str| past.key(ObjectKey::SERVICES, service);
    let services = service_key("");
    let missing = objects.iter().map(|object| &object.key);
    let missing: HashSet<_> = missing
        .filter(|key| key.starts_with(&services))
        .cloned()
        .collect();

    let (mut wanted, has_encrypted) = past.claims(Some(namespace)).await?;
    wanted.retain(|(_, service)| missing.contains(&service_key(service)));
    notes.extend(has_encrypted.then(|| ENCRYPTED_NOTE.to_owned()));

    let holders: HashMap<Claim, String> = now.claims(None).await?.0.into_iter().collect();
    let mut displaced = HashSet::new();
    for (claim, service) in &wanted {
        if let Some(holder) = holders.get(claim).filter(|holder| *holder != service)
            && displaced.insert(service_key(service))
        {
            let [service, holder] = [service, holder].map(|name| escaped(name.as_bytes()));
            notes.push(format!(
                "The service {service} is left out, because its {claim} now belongs to {holder}. Create it again with \
                 kubectl."
            ));
        }
    }
    objects.retain(|object| !displaced.contains(&object.key));

    let mut keys = Vec::new();
    for (claim, service) in &wanted {
        if let Claim::Address(address) = claim
            && !displaced.contains(&service_key(service))
        {
            // Before Kubernetes 1.33, an address has no object.
            let key = past.key(ObjectKey::ADDRESSES, address);
            if past.get(&key).await?.is_some() && now.get(&key).await?.is_none() {
                keys.push(key);
            }
        }
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(keys)
}

/// Returns the keys so that each object follows its owners. Encrypted ones come last, because they may have any owner.
fn owners_first(objects: Vec<Missing>) -> Vec<Vec<u8>> {
    let positions: HashMap<&str, usize> = (objects.iter().enumerate())
        .filter_map(|(position, object)| Some((object.uid.as_deref()?, position)))
        .collect();

    let mut depths = vec![0; objects.len()];
    for _ in 0..OWNER_DEPTH_MAX {
        for (position, object) in objects.iter().enumerate() {
            let owners = object.owners.iter().filter_map(|uid| positions.get(&**uid));
            depths[position] = owners.map(|owner| depths[*owner] + 1).max().unwrap_or(0);
        }
    }

    let mut ordered = Vec::from_iter(objects.into_iter().zip(depths));
    ordered.sort_by_key(|(object, depth): &(Missing, usize)| {
        let is_early = object.is_account && *depth == 0;
        (!is_early, object.uid.is_none(), *depth)
    });
    ordered.into_iter().map(|(object, _)| object.key).collect()
}
