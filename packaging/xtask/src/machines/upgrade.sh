# The upgrade of a site from the previous release ($PREVIOUS_PACKAGE), under load and with the commands of the manual: one host,
# failovers and swaps while the versions are mixed, the other hosts, a rollback, another upgrade, and its finalization. Finally
# restores a backup that the previous release has written. The applications use etcd's own client ($ETCDCTL).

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
# `check_access` keeps connecting with the revoked certificate of `stolen`, so a warning about that user is correct.
healthy='kvorum status | tee /dev/stderr >/root/status
    grep "3 of 3 voters online" /root/status && ! grep -E "\((warning|critical)" /root/status | grep -v stolen'

cat >"$files/application" <<'END'
#!/bin/sh -e
# Reads its credentials once, then holds a lease, watches and writes. Fails as soon as the lease or the watch is lost.
cp -r /var/lib/kvorum-clients/shop /root/shop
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
    retry_on "$1" 'test -s /root/acknowledged'
}

swap() {
    cut_power "$1"
    cat "$dir/$1/root/acknowledged" >>"$acknowledged"
    provision "$1" "$2"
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

# Fails unless host $1 has all keys of the file $2.
check_keys() {
    on "$1" 'kvorum get --prefix /shop/orders/ --keys-only' >"$dir/stored"
    test -s "$2"
    if grep -vxFf "$dir/stored" "$2"; then return 1; fi
}

# The member of host $1 serves the application's key, and rejects the revoked one.
check_access() {
    get="etcdctl --endpoints https://$1.site:2379 --cacert $clients/shop/ca.crt --dial-timeout 2s get /shop/orders/none"
    retry_on "$1" "$get --cert $clients/shop/shop.crt --key $clients/shop/shop.key"
    on "$1" "if $get --command-timeout 2s --cert /root/stolen/stolen.crt --key /root/stolen/stolen.key 2>/dev/null; then exit 1; fi"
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

    cat "$acknowledged" "$dir"/kv?/root/acknowledged >"$dir/expected"
    for name in $hosts; do
        on $name 'systemctl is-active --quiet shop && kvorum get --prefix /shop/alive/$(hostname) | grep -qx yes'
        check_keys $name "$dir/expected"
        check_charts $name
    done
    on_all check_access
    echo "machines: $4; all $(wc -l <"$dir/expected") acknowledged writes exist"
}

serve_names
serve_s3
: >"$acknowledged"
(cd "$files" && eval "$create_secret")
dpkg-deb --extract "$PREVIOUS_PACKAGE" "$dir/previous"
(cd "$files" && PATH=$dir/previous/usr/bin:$PATH && eval "$create_backup_keys")
{
    block $manual/declared-cluster.md 'Applications, backups and notifications' toml | sed -n -e 's|/mnt/backups/kvorum|s3://backups/site|' -e '/^backup/p'
    block README.md 'A site from one file' toml | grep -v '^backup'
} >"$files/kvorum.toml"

provision_previous() { provision "$1" "$PREVIOUS_PACKAGE"; }
on_all provision_previous
retry_on kv2 "$healthy"

stop_member() { on "$1" 'systemctl stop kvorum'; }
resume_member() { on "$1" 'systemctl start kvorum'; }
on_all stop_member
sleep 10
on_all resume_member
retry_on kv2 "$healthy"
check_outage
on_all start_application

admin kv1 'mkdir stolen; kvorum app add stolen --prefix /shop/ --out-dir stolen
    etcdctl --endpoints https://kv1.site:2379 --cacert stolen/ca.crt --cert stolen/stolen.crt --key stolen/stolen.key get /shop/orders/none
    kvorum cert revoke --user stolen' >/dev/null
for root in "$files" "$dir/kv2/root" "$dir/kv3/root"; do cp -r "$dir/kv1/root/stolen" "$root"; done

retry_on kv1 'kvorum backup now'
wait_for_writes
cat "$dir"/kv?/root/acknowledged >"$dir/backed-up"
old_revision=$(on kv1 'kvorum put /shop/marker yes -w json' | grep -o '"revision":[0-9]*' | cut -d : -f 2)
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

for name in $hosts; do on $name 'touch /root/pause'; done
cat "$acknowledged" "$dir"/kv?/root/acknowledged >"$files/expected"
for name in $hosts; do
    cp "$files/expected" "$dir/$name/root"
    retry_on $name '! grep -vxFf /root/watched /root/expected'
    on $name 'test -z "$(grep ^/shop/ /root/watched | sort | uniq -d)"'
done
echo 'machines: each watch delivered each write once'

for name in $hosts; do cut_power $name; done
provision_new() { provision "$1" "$package"; }
on_all provision_new
admin kv2 "${restore%%#*} --revision $old_revision"
retry_on kv2 "$healthy"
check_keys kv1 "$dir/backed-up"
on_all check_access
echo "machines: restored a backup of $old"
