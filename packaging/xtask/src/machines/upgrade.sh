# The upgrade of a site from the previous release ($PREVIOUS_PACKAGE), under load and with the commands of the manual: one host,
# failovers and swaps while the versions are mixed, the other hosts, a rollback, another upgrade, its finalization, a power
# failure, and a swap for a spare with an old file. Each step must keep the writes, leases, credentials, exported files, backups and
# notifications. Finally restores a point from before the upgrade, and one from after it. The applications use etcd's own client ($ETCDCTL).

finalize=$(block $manual/upgrade.md 'Finalize the upgrade' console)
downgrade=$(block $manual/upgrade.md Downgrade console)
version_of() { dpkg-deb --field "$1" Version | sed 's/-[^-]*$//'; }
old=$(version_of "$PREVIOUS_PACKAGE") new=$(version_of "$package")
if [ "$old" = "$new" ]; then
    echo "machines: both packages have version $old; raise the version in Cargo.toml" >&2
    exit 1
fi
# Keys whose puts have succeeded on hosts that were swapped since.
acknowledged=$dir/acknowledged
# For each step's revision, the files REVISION.acknowledged and REVISION.stored.
points=$dir/points
# What the webhook has received, one line each.
notifications=$dir/notifications
# `check_access` keeps connecting with credentials that have ended, so a warning about their users is correct.
healthy='kvorum status | tee /dev/stderr >/root/status
    grep "3 of 3 voters online" /root/status && ! grep -E "\((warning|critical)" /root/status | grep -vwE "stolen|lost|gone|brief|dave|bob"'

cat >"$files/application" <<'END'
#!/bin/sh -e
# Reads its credentials once, then holds a lease, watches and writes. Fails as soon as the lease or the watch is lost.
cp -rT /var/lib/kvorum-clients/shop /root/shop
. /root/client.env
id=$(hostname)-$(date +%s)
lease=$(etcdctl lease grant 60 | cut -d ' ' -f 2)
etcdctl put "/shop/alive/$id" yes --lease "$lease"
etcdctl lease keep-alive "$lease" >/dev/null &
renewer=$!
etcdctl watch --prefix /shop/orders/ --rev 1 >/root/watched &
watcher=$!

number=0
while kill -0 $renewer && kill -0 $watcher; do
    key=/shop/orders/$id-$((number += 1))
    if [ ! -e /root/pause ] && etcdctl put "$key" paid >/dev/null; then echo "$key" >>/root/acknowledged; fi
    sleep 0.1
done
exit 1
END
cat >"$files/client.env" <<'END'
export ETCDCTL_ENDPOINTS=https://kv1.site:2379,https://kv2.site:2379,https://kv3.site:2379
export ETCDCTL_CACERT=/root/shop/ca.crt ETCDCTL_CERT=/root/shop/shop.crt ETCDCTL_KEY=/root/shop/shop.key
END
cat >"$files/shop.env" <<END
EXPORT_PREFIX=/shop/files/
EXPORT_DIR=/srv/shop
KVORUM_ENDPOINTS=https://kv1.site:2379,https://kv2.site:2379,https://kv3.site:2379
KVORUM_CACERT=$clients/shop/ca.crt
KVORUM_CERT=$clients/shop/shop.crt
KVORUM_KEY=$clients/shop/shop.key
END
cat >"$files/check_backups.py" <<'END'
import json, sys
backups = json.load(sys.stdin)
print(backups)
[period] = backups["ranges"]
assert period["from_revision"] <= int(sys.argv[1]) and period["to_revision"] >= int(sys.argv[2])
assert not backups.get("lost") and not backups["is_last_known"]
END

serve_webhook() {
    python3 -u -c '
import http.server, json, sys
class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        print(body["member"], body["status"], *(check["name"] for check in body["checks"]))
        self.send_response_only(204)
        self.end_headers()
http.server.HTTPServer((sys.argv[1], 8080), Webhook).serve_forever()
' "$network.1" >>"$notifications" &
    servers="$servers $!"
}

install_release() {
    cp "$2" "$dir/$1/root/$package_name"
    admin "$1" "$install_package" >/dev/null
}

# Boots host $1 with an empty disk, and starts its member from package $2.
provision() {
    create "$1" "1${1#kv}"
    cp -r "$files/." "$dir/$1/root"
    cp "$ETCDCTL" "$dir/$1/usr/bin/etcdctl"
    boot "$1"
    install_release "$1" "$2"
    admin "$1" "cat kvorum.toml >$config
        install -m 640 -g kvorum backup.key /etc/kvorum
        $install_credentials
        $start_member"
}

start_application() {
    retry_on "$1" "test -e $clients/shop/shop.crt"
    on "$1" 'systemd-run --quiet --unit=shop sh -e /root/application'
    admin "$1" 'install -D -t /etc/kvorum/export shop.env; systemctl enable --quiet --now kvorum-export@shop'
    retry_on "$1" 'test -s /root/acknowledged'
}

replace() {
    cut_power "$1"
    cat "$dir/$1/root/acknowledged" >>"$acknowledged"
    provision "$1" "$2"
}

swap() {
    replace "$1" "$2"
    retry_on "$1" "$healthy"
    start_application "$1"
}

# Waits until a member's line in the status matches a pattern.
wait_for_member() { retry_on kv2 "kvorum status | grep -E '^$1'"; }

make_leader() {
    id=$(on kv2 'kvorum member list' | awk -v name="$1" '$2 == name { print $1 }')
    leader=$(on kv2 'kvorum status' | awk '$2 == "leader" { print $1 }')
    if [ "$leader" != "$1" ]; then on "$leader" "kvorum ctl move-leader $id"; fi
    wait_for_member "$1 +leader"
}

# Crashes the leader $1, and keeps it down until a member with version $2 leads and the applications have written.
fail_over() {
    on "$1" 'systemctl kill --signal=KILL kvorum; systemctl stop kvorum'
    retry_on "$3" "kvorum status | grep -E ' leader .* $2 '"
    wait_for_writes
    on "$1" 'systemctl start kvorum'
}

wait_for_writes() {
    for name in $hosts; do
        retry_on $name "test \$(wc -l </root/acknowledged) -ge $(($(wc -l <"$dir/$name/root/acknowledged") + 10))"
    done
}

# Sets $revision to a new one, and records what was acknowledged before it and what is stored at it.
record_point() {
    cat "$acknowledged" "$dir"/kv?/root/acknowledged >"$dir/expected"
    revision=$(on kv1 'kvorum put /shop/marker yes -w json' | grep -o '"revision":[0-9]*' | cut -d : -f 2)
    mv "$dir/expected" "$points/$revision.acknowledged"
    on kv1 "kvorum get --prefix /shop/orders/ --rev $revision" >"$points/$revision.stored"
}

# Fails unless host $1 has all keys that were acknowledged before the revision $2.
check_keys() {
    on "$1" 'kvorum get --prefix /shop/orders/' >"$dir/stored"
    test -s "$points/$2.acknowledged"
    if grep -vxFf "$dir/stored" "$points/$2.acknowledged"; then return 1; fi
}

# The long lease from before the upgrade still has its key, and the application may renew it.
check_lease() {
    on "$1" "cd $clients/shop
        lease() { etcdctl --endpoints https://$1.site:2379 --cacert ca.crt --cert shop.crt --key shop.key lease \"\$@\" $long_lease; }
        lease timetolive --keys | grep -q /shop/license
        lease keep-alive --once >/dev/null"
}

# The backups cover one period, from the revision $1 or earlier to $2 or later, and have lost none.
check_backups() {
    retry_on kv2 "kvorum backup list --json | python3 /root/check_backups.py $1 $2"
}

# The member of host $1 can deliver a notification.
check_channel() {
    sent=$(grep -c "^$1 test" "$notifications" || true)
    on "$1" 'kvorum notify test ops' >/dev/null
    test "$(grep -c "^$1 test" "$notifications")" -gt "$sent"
}

# Waits until the webhook has been notified of the health check $1.
wait_for_notification() {
    timeout 180 sh -c 'until grep -qw "$0" "$1"; do sleep 0.5; done' "$1" "$notifications"
}

# Pauses the applications until each watch has delivered each write, which it must have done once.
check_watches() {
    for name in $hosts; do on $name 'touch /root/pause'; done
    cat "$acknowledged" "$dir"/kv?/root/acknowledged >"$dir/expected"
    for name in $hosts; do
        cp "$dir/expected" "$dir/$name/root"
        retry_on $name '! grep -vxFf /root/watched /root/expected'
        on $name 'test -z "$(grep ^/shop/ /root/watched | sort | uniq -d)"; rm /root/pause'
    done
    echo 'machines: each watch delivered each write once'
}

# Each host's exporter writes a change, which is the text $1.
check_exporters() {
    on kv1 "kvorum put /shop/files/step '$1'" >/dev/null
    for name in $hosts; do retry_on $name "grep -qxF '$1' /srv/shop/step"; done
}

# Waits until the charts, which have a point every ten seconds, show the current writes.
fill_charts() {
    sleep 20
    charts_until=$(date +%s)
}

# Fails unless the site remembers that all of its members were stopped.
check_outage() {
    retry_on kv2 'curl -fsS --unix-socket /var/lib/kvorum/admin.sock http://localhost/admin/v1/availability | grep -q all_stopped'
}

# The charts on host $1 show the writes that kv1 and kv2 have served before the time $charts_until.
check_charts() {
    on "$1" 'curl -fsS --unix-socket /var/lib/kvorum/admin.sock "http://localhost/admin/v1/metrics/history?span_s=3600"' | python3 -c '
import json, sys
members = {member["member_name"]: member["report"] for member in json.load(sys.stdin)["members"]}
for name in "kv1", "kv2":
    assert any(point["unix_s"] < int(sys.argv[1]) and point.get("puts_per_s", 0) > 0 for point in members[name]), name
' "$charts_until"
}

# Verifies the site, whose members must run the versions $1 to $3, and reports the step $4.
check_site() {
    retry_on kv2 "$healthy"
    wait_for_member "kv1 .* $1 "
    wait_for_member "kv2 .* $2 "
    wait_for_member "kv3 .* $3 "
    wait_for_writes

    record_point
    for name in $hosts; do
        on $name 'systemctl is-active --quiet shop && kvorum get --prefix /shop/alive/$(hostname) | grep -qx yes'
        check_keys $name "$revision"
        check_lease $name
        check_channel $name
        check_charts $name
    done
    on_all check_access
    check_exporters "$revision"
    check_backups "${old_revision:=$revision}" "$revision"
    echo "machines: $4; all $(wc -l <"$points/$revision.acknowledged") acknowledged writes exist"
}

# Replaces all hosts, restores the revision $1, and reports it as $2.
check_restore() {
    on_all cut_power
    on_all provision_new
    admin kv2 "${restore%%#*} --revision $1"
    retry_on kv2 "$healthy"
    for name in $hosts; do
        check_keys $name "$1"
        cmp "$dir/stored" "$points/$1.stored"
        check_access $name
        check_lease $name
        check_channel $name
    done
    echo "machines: restored $2, with all $(wc -l <"$points/$1.acknowledged") writes that were acknowledged by then"
}

rm -rf "$points"
mkdir "$points"
: >"$acknowledged"
: >"$notifications"
serve_names
serve_s3
serve_webhook
(cd "$files" && eval "$create_secret")
dpkg-deb --extract "$PREVIOUS_PACKAGE" "$dir/previous"
(cd "$files" && PATH=$dir/previous/usr/bin:$PATH && eval "$create_backup_keys")
{
    echo 'client-cert-auth = false'
    block $manual/declared-cluster.md 'Set up a site' toml | sed -n -e 's|/mnt/backups/kvorum|s3://backups/site|' -e '/^backup/p'
    block README.md 'A site from one file' toml | grep -v '^backup'
    (cd "$files" && PATH=$dir/previous/usr/bin:$PATH && declare_users)
} >"$files/kvorum.toml"

provision_previous() { provision "$1" "$PREVIOUS_PACKAGE"; }
provision_new() { provision "$1" "$package"; }
on_all provision_previous
retry_on kv2 "kvorum status | grep '3 of 3 voters online'"
retry_on kv1 'kvorum ca export'
issue_credentials
retry_on kv2 "$healthy"
admin kv1 "kvorum notify add ops --webhook http://$network.1:8080/kvorum"

stop_member() { on "$1" 'systemctl stop kvorum'; }
resume_member() { on "$1" 'systemctl start kvorum'; }
on_all stop_member
sleep 10
on_all resume_member
retry_on kv2 "$healthy"
check_outage
# An exporter of 0.6.0 is not ready while its prefix is empty.
on kv1 'kvorum put /shop/files/first yes' >/dev/null
on_all start_application

long_lease=$(admin kv1 '. ./client.env; etcdctl lease grant 86400' | cut -d ' ' -f 2)
admin kv1 ". ./client.env; etcdctl put /shop/license yes --lease $long_lease" >/dev/null

retry_on kv1 'kvorum backup now'
fill_charts
check_site "$old" "$old" "$old" "formed a site of $old"

install_release kv1 "$package"
admin kv1 "$upgrade"
check_site "$new" "$old" "$old" 'upgraded one host'

make_leader kv1
swap kv3 "$PREVIOUS_PACKAGE"
check_site "$new" "$old" "$old" "swapped a host for one with $old, under a leader with $new"
make_leader kv1
fail_over kv1 "$old" kv2
check_site "$new" "$old" "$old" "failed over from $new to $old"

make_leader kv2
swap kv3 "$package"
check_site "$new" "$old" "$new" "swapped a host for one with $new, under a leader with $old"
make_leader kv2
fail_over kv2 "$new" kv1
check_site "$new" "$old" "$new" "failed over from $old to $new"

install_release kv2 "$package"
admin kv1 "$upgrade"
check_site "$new" "$new" "$new" 'finished the upgrade'
check_outage

for name in $hosts; do
    cp "$PREVIOUS_PACKAGE" "$dir/$name/root/${downgrade##* }"
    admin $name "$downgrade" >/dev/null
done
admin kv1 "$upgrade"
check_site "$old" "$old" "$old" 'rolled back'

for name in $hosts; do install_release $name "$package"; done
admin kv1 "$upgrade"
admin kv1 "$finalize"
admin kv1 '! kvorum status | grep "Feature level"'
check_site "$new" "$new" "$new" 'upgraded again, and finalized'
check_watches

wait_for_writes
on_all cut_power
: >"$notifications"
on_all boot
retry_on kv2 "$healthy"
on_all start_application
check_site "$new" "$new" "$new" 'cut the power of all hosts'
wait_for_notification outage

make_leader kv3
cp "$dir/old.toml" "$files/kvorum.toml"
replace kv3 "$package"
retry_on kv3 "kvorum status | grep '3 of 3 voters online'"
make_leader kv3
on_all check_access
for root in "$files" "$dir/kv3/root"; do cp "$dir/kv1/root/kvorum.toml" "$root"; done
install_config kv3
start_application kv3
check_site "$new" "$new" "$new" "swapped the leader's host for a spare with an old file"
wait_for_notification member-replaced
check_watches
# The leases of the applications that were cut off expire.
retry_on kv2 'test "$(kvorum get --prefix /shop/alive/ | grep -cx yes)" = 3'

# This compares all files in the target with the list of backups.
admin kv1 'kvorum backup now'
check_site "$new" "$new" "$new" 'found no gap in the backups'
for file in "$points"/*.stored; do
    admin kv1 "kvorum restore --recovery-key recovery.key --dry-run --json --revision $(basename "$file" .stored)" |
        grep -q '"warnings": *\[\]'
done

# The first value of this key is now only in the backups of the previous release.
admin kv1 "kvorum compaction $revision --physical" >/dev/null
first_step=$(on kv1 'kvorum keys history /shop/files/step --json' | grep -oE '"revision": *[0-9]+' | tr -cd '0-9\n' | sort -n | head -1)
test "$(on kv1 "kvorum keys history /shop/files/step --revision $first_step")" = "$old_revision"
echo "machines: read a key's history from the backups of $old"

check_restore "$old_revision" "a point of $old"
check_restore "$revision" "a point of $new"
