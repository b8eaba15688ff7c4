//! The rows of the sweep. Counts are those of the full size; [`Testbed::shell`](super::testbed::Testbed::shell) lists the
//! variables of the scripts.

use super::{
    calls, files,
    inputs::FULL_SIZE as ALL,
    row::{Group, Row, call, curl, own, page, pair, same, step},
    testbed::{CHANGE_FILES, DECLARED, Setup},
};

#[rustfmt::skip]
pub(super) const GROUPS: &[Group] = &[
    Group { name: "grpc", setup: Setup::Compared, rows: GRPC },
    Group { name: "cluster", setup: Setup::Cluster, rows: CLUSTER },
    Group { name: "json", setup: Setup::Compared, rows: JSON },
    Group { name: "ctl", setup: Setup::Compared, rows: CTL },
    Group { name: "keys", setup: Setup::Own, rows: KEYS },
    Group { name: "backup", setup: Setup::Own, rows: BACKUP },
    Group { name: "past", setup: Setup::Own, rows: PAST },
    Group { name: "admin", setup: Setup::Own, rows: ADMIN },
    Group { name: "declared", setup: Setup::Declared, rows: SECTIONS },
    Group { name: "console", setup: Setup::Own, rows: CONSOLE },
    Group { name: "s3", setup: Setup::ChangeFiles, rows: S3 },
];

const V0_6: [u32; 2] = [0, 6];
const V0_7: [u32; 2] = [0, 7];
/// Number of keys in the files that are imported.
const IMPORTED: u64 = 200_000;

#[rustfmt::skip]
const GRPC: &[Row] = &[
    call("{} gets, 1 client", calls::gets).of(3000),
    call("{} lease renewals, 1 client", calls::renewals).of(3000),
    call("RangeStream of {} keys", calls::stream_store).of(ALL),
    call("grant {} permissions to a role", calls::grants).of(3000).writes(),
    call("restart after `kill -9` with {} keys", calls::restart).of(ALL).writes(),
];

#[rustfmt::skip]
const CLUSTER: &[Row] = &[
    call("{} puts, 1 client", calls::puts::<1, 256>).of(500),
    call("{} puts, 64 clients", calls::puts::<64, 256>).of(5000),
    call("{} puts of 100 kB", calls::puts::<4, 100_000>).of(200),
    call("{} puts in transactions of 100", calls::transactions).of(20_000),
    call("{} gets, 1 client", calls::gets).of(1000),
    call("{} connections with one get", calls::connections).of(200),
    call("9 lists of {} values of 5 kB", calls::lists).of(2000),
    call("delete a range of {} keys", calls::delete_range).of(20_000),
    call("{} lease renewals, 1 client", calls::renewals).of(1000),
    call("grant, use and revoke {} leases", calls::short_leases).of(500),
    call("revoke a lease of {} keys", calls::revoke).of(2000),
    call("create {} watchers", calls::watchers).of(3000),
    call("watch {} past events", calls::past_events).of(20_000),
];

/// In base64, `L2FwcC8=` to `L2FwcDA=` is the prefix `/app/`, and `L2FwcC9sYXN0` is `/app/last`.
#[rustfmt::skip]
const JSON: &[Row] = &[
    curl("{} gets, 1 client", r#"$CURL -d '{"key":"L2FwcC9sYXN0"}' "$GATEWAY/v3/kv/range?[1-$COUNT]""#).of(1000),
    curl("list {} keys", r#"$CURL -d '{"key":"L2FwcC8=","range_end":"L2FwcDA=","limit":'$COUNT} $GATEWAY/v3/kv/range"#).of(100_000),
    curl("watch {} past events", r#"until_line L2FwcC9sYXN0 $CURL -N -d '{"create_request":{"key":"L2FwcC8=","range_end":"L2FwcDA=","start_revision":1}}' $GATEWAY/v3/watch"#).of(ALL),
    curl("{} puts, 1 client", r#"$CURL -d '{"key":"L2FwcC9sYXN0","value":"MQ=="}' "$GATEWAY/v3/kv/put?[1-$COUNT]""#).of(500),
    curl("grant {} leases", r#"$CURL -d '{"TTL":600}' "$GATEWAY/v3/lease/grant?[1-$COUNT]""#).of(500),
];

#[rustfmt::skip]
const CTL: &[Row] = &[
    same("`get`", "$CTL get /app/last"),
    same("`get --prefix` of {} keys", "$CTL get --prefix /app/").of(ALL),
    same("`get --prefix -w json` of {} keys", "$CTL get --prefix /app/ -w json").of(ALL),
    same("`get --prefix --keys-only` of {} keys", "$CTL get --prefix /app/ --keys-only").of(ALL),
    same("`watch` of {} past events", "until_line /app/last $CTL watch --prefix /app/ --rev 1").of(ALL),
    same("`endpoint status`", "$CTL endpoint status"),
    same("`endpoint hashkv` of {} keys", "$CTL endpoint hashkv").of(ALL),
    pair("`snapshot save` of {} keys", "kvorum snapshot save saved.db", "etcdctl snapshot save saved.db").of(ALL).writes(),
    pair("`snapshot status` of {} keys", "kvorum snapshot status saved.db", "etcdutl snapshot status saved.db").of(ALL),
    pair("restore a snapshot of {} keys", "KVORUM_DATA_DIR=$NEW kvorum restore --from saved.db --name new", "etcdutl snapshot restore saved.db --data-dir $NEW").of(ALL),
    own("`migrate import` of {} keys", "KVORUM_DATA_DIR=$NEW kvorum migrate import saved.db --name new").of(ALL),
    same("`put`", "$CTL put /other value"),
    same("`lock`", "$CTL lock /lock true"),
    same("`user add` with a password", "$CTL user add someone:long-enough-password").writes(),
    same("`del --prefix` of {} keys", "$CTL del --prefix /app/").of(ALL).writes(),
    SAVE_REVISION,
    same("`compaction --physical` of {} keys", "$CTL compaction --physical $(<revision)").of(ALL).writes(),
];

const SAVE_REVISION: Row =
    step(r#"$CTL get none -w json | grep -o '"revision":[0-9]*' | cut -d: -f2 >revision"#);

#[rustfmt::skip]
const KEYS: &[Row] = &[
    SAVE_REVISION,
    own("`list` a folder of folders", "kvorum keys list /app/"),
    own("`history` of a key", "kvorum keys history /app/last"),
    own("`history --revision` of a key", "kvorum keys history /app/last --revision $(<revision)").since(V0_7),
    own("`export` {} keys as YAML", "kvorum keys export /app/").of(ALL),
    own("`export` {} keys as JSON", "kvorum keys export /app/ --json").of(ALL),
    call("`export --follow`, from a put to {} new files", files::follow::<false>).of(1000).since(V0_6),
    call("`export --follow --check`, from a put to {} new files", files::follow::<true>).of(1000).since(V0_7),
    call("", files::write_maps).of(IMPORTED).writes(),
    own("`import --dry-run` of {} keys", "kvorum keys import first.json --dry-run").of(IMPORTED),
    own("`import` {} keys", "kvorum keys import first.json --yes").of(IMPORTED).writes(),
    SAVE_REVISION,
    own("`import --dry-run --exit-code` of {} equal keys", "kvorum keys import first.json --dry-run --exit-code").of(IMPORTED).since(V0_6),
    own("`import` {} changed keys", "kvorum keys import second.json --prefix /import/ --prune --yes").of(IMPORTED).writes(),
    own("`changes` after both imports", "kvorum keys changes /import/"),
    own("`changes` of a quiet folder", "kvorum keys changes $FOLDER"),
    own("`rollback` {} keys", "kvorum keys rollback --prefix /import/ --revision $(<revision) --prune --yes").of(IMPORTED).writes(),
    own("`copy` {} keys", "kvorum keys copy --prefix /import/ /copy/ --yes").of(IMPORTED).writes(),
    own("`rename` {} keys", "kvorum keys rename --prefix /copy/ /moved/ --yes").of(IMPORTED).writes(),
    own("`delete-prefix` of {} keys", "kvorum keys delete-prefix /moved/ --yes").of(IMPORTED).writes(),
    call("", files::write_tree).of(5000).writes(),
    own("`import` {} files", "kvorum keys import tree --prefix /tree/ --yes").of(5000).writes(),
    own("`import --dry-run --exclude` of {} files", "kvorum keys import tree --prefix /tree/ --exclude /tree/$(ls tree | head -1)/ --dry-run").of(5000).since(V0_7),
    own("`export` {} files", "kvorum keys export /tree/ --out-dir $NEW").of(5000),
];

const SET_UP_BACKUPS: &str =
    "kvorum backup setup $PWD/backups --recovery-key recovery.key; kvorum backup now";

#[rustfmt::skip]
const BACKUP: &[Row] = &[
    step(SET_UP_BACKUPS),
    step("kvorum put /other value"),
    own("`backup now` of {} keys", "kvorum backup now").of(ALL).writes(),
    own("`backup list`", "kvorum backup list"),
    own("`backup browse` in {} keys", "kvorum backup browse $FOLDER").of(ALL).writes(),
    own("`restore --dry-run` of {} keys", "KVORUM_DATA_DIR=$NEW kvorum restore --from $PWD/backups --recovery-key recovery.key --name new --dry-run").of(ALL),
    own("`restore` {} keys", "KVORUM_DATA_DIR=$NEW kvorum restore --from $PWD/backups --recovery-key recovery.key --name new").of(ALL),
];

/// Number of keys that change before the compaction.
const CHANGED: u64 = 20_000;

/// After the compaction, only the backups have the answers. A member caches what it has read, so each row runs once.
#[rustfmt::skip]
const PAST: &[Row] = &[
    step(SET_UP_BACKUPS),
    call("", files::write_maps).of(CHANGED).writes(),
    step("kvorum keys import first.json --yes; kvorum put /app/last older"),
    SAVE_REVISION,
    step("mv revision imported; kvorum keys import second.json --prefix /import/ --prune --yes; kvorum put /app/last old"),
    call("", calls::add_namespace).of(2000).writes(),
    step("kvorum del --prefix /registry/configmaps/; kvorum del /registry/namespaces/shop; kvorum put /app/last new"),
    SAVE_REVISION,
    step("kvorum backup now; kvorum compaction --physical $(<revision)"),
    own("`history` of a key", "kvorum keys history /app/last --json | grep older").writes().since(V0_7),
    own("`changes` after two imports of {} keys", "kvorum keys changes /import/ | grep ' [+~][0-9]'").of(CHANGED).writes().since(V0_7),
    own("`rollback` {} keys", "kvorum keys rollback --prefix /import/ --revision $(<imported) --prune --yes").of(CHANGED).writes(),
    own("`rollback --namespace` with {} objects", "kvorum keys rollback --namespace shop --yes").of(2000).writes().since(V0_7),
];

#[rustfmt::skip]
const ADD_APPLICATIONS: Row = own("`app add` for {} applications", "for n in $(seq $COUNT); do kvorum app add app-$n --prefix /app/$n/; done").of(30).writes();
#[rustfmt::skip]
const ADD_USERS: Row = own("`user add` for {} users", "for n in $(seq $COUNT); do kvorum user add user-$n --no-password; done").of(100).writes();
const ADD_CLIENTS: Row = call("", calls::add_leases_and_watchers).of(3000).writes();

/// `doctor` finds fault with a member that runs as root, so its output shows whether it has worked.
#[rustfmt::skip]
const ADMIN: &[Row] = &[
    ADD_APPLICATIONS,
    ADD_USERS,
    ADD_CLIENTS,
    own("`app list`", "kvorum app list"),
    own("`access`", "kvorum access").since(V0_6),
    own("`cert list`", "kvorum cert list"),
    own("`admin keygen`", "kvorum admin keygen carol --access observer --out-dir $NEW").since(V0_6),
    own("`token create`", "kvorum token create"),
    own("`config set`", "kvorum config set cluster-name=site-$RANDOM"),
    own("`status`", "kvorum status"),
    own("`events`", "kvorum events"),
    own("`logs`", "kvorum logs"),
    own("`doctor`", "kvorum doctor >$NEW || grep '^NOTE no-backups' $NEW"),
    own("`doctor --bundle`", "kvorum doctor --bundle $NEW || tar -tzf $NEW | grep status.json"),
];

/// The CPU time of the last row is that of an idle member.
#[rustfmt::skip]
const SECTIONS: &[Row] = &[
    step("timeout 60 bash -c 'until kvorum user get user-0; do sleep 0.1; done'"),
    own("`status` with {} users and applications each", "kvorum status").of(DECLARED).since(V0_6),
    own("`app list` of {} applications", "kvorum app list").of(DECLARED).since(V0_6),
    own("`access` with {} users and applications each", "kvorum access").of(DECLARED).since(V0_6),
    own("5 s without requests, with {} users and applications each", "sleep 5").of(DECLARED).since(V0_6),
];

#[rustfmt::skip]
const CONSOLE: &[Row] = &[
    ADD_APPLICATIONS.unreported(),
    ADD_USERS.unreported(),
    ADD_CLIENTS,
    step(SET_UP_BACKUPS),
    page("first visit, with an empty cache", "reload"),
    page("Overview", "/"),
    page("Keys, a folder of folders", "/keys?prefix=/app/"),
    page("Keys, a value's history", "/keys?prefix=/app/&key=/app/last&tab=history"),
    page("Keys, search in {} names", "/keys?prefix=/app/&find=/app/last").of(ALL),
    page("Keys, search in {} values", "/keys?prefix=/app/&find=needle&in=values").of(ALL),
    page("Changes", "/keys/changes"),
    page("Watches, {} watchers", "/watches").of(3000),
    page("Leases, {} leases", "/leases").of(3000),
    page("Locks", "/leases?view=locks"),
    page("Storage of {} keys", "/storage").of(ALL),
    page("Metrics", "/metrics"),
    page("Clients", "/clients"),
    page("Events", "/events"),
    page("Logs", "/logs"),
    page("Members", "/members"),
    page("Backups", "/backups"),
    page("Applications", "/applications"),
    page("Access", "/users"),
    page("Roles", "/users?view=roles"),
    page("Certificates", "/certificates"),
    page("Settings", "/settings"),
    page("Notifications", "/notifications"),
];

#[rustfmt::skip]
const S3: &[Row] = &[
    own("`restore` {} change files, round trip of 50 ms", "KVORUM_DATA_DIR=$NEW kvorum restore --from s3://b/site --recovery-key recovery.key --name new").of(CHANGE_FILES).per("file"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Results are joined and recorded by name.
    #[test]
    fn names_are_unique() {
        let mut names = BTreeSet::new();
        for group in GROUPS {
            for row in group.rows.iter().filter(|row| !row.is_step()) {
                let name = group.row_name(row, ALL);
                assert!(names.insert(name.clone()), "{name}");
            }
        }
    }
}
