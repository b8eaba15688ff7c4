# Runs in the guest at every boot. $PHASE names a function below. $ACKNOWLEDGED writes of earlier boots must have survived.
set -eu
config=/etc/kvorum/kvorum.toml count=$ACKNOWLEDGED
trap 'status=$?; journalctl --boot --unit kvorum --no-pager; echo "finished $status"' EXIT

# Repeats a shell command until it succeeds, for up to three minutes.
retry() {
    timeout 180 sh -c "until $1; do sleep 1; done"
}

write_next() {
    kvorum put "/writes/$((count + 1))" $((count + 1)) >/dev/null || return
    count=$((count + 1))
    echo "acknowledged $count"
}

write_some() {
    retry 'kvorum put /ready yes'
    for _ in $(seq 10); do write_next; done
}

check_writes() {
    retry 'kvorum get --prefix /writes/ --print-value-only >/run/values'
    test "$(sort -n /run/values | head -n "$count")" = "$(seq "$count")"
}

first_boot() {
    uname -r
    systemctl enable systemd-networkd systemd-networkd-wait-online
    mkdir /etc/kvorum
    echo 'cluster-name = "guest"' >$config
    dpkg --install /root/kvorum.deb
    sync

    kvorum init --advertise 127.0.0.1
    curl --silent http://127.0.0.1:2381/metrics | grep '^process_open_fds '
    write_some
}

fill_disk() {
    check_writes
    test "$(systemctl is-active systemd-networkd-wait-online)" = inactive

    echo 'log-levl = "warn"' >>$config
    if systemctl reload kvorum || kvorum member can-restart --allow-downtime; then exit 1; fi
    retry 'journalctl --unit kvorum --priority err --output cat | grep "^kvorum: .*line 2"'
    retry 'systemctl status kvorum | grep "Status:.*failing check"'
    journalctl --unit kvorum --output cat | grep '^ready to serve'
    sed -i 2d $config
    systemctl reload kvorum
    write_some

    # Root also takes the blocks that are reserved for it. Both commands end with an error once the disk is full.
    fallocate --length 3G /filler || true
    cat /dev/zero >>/filler || true
    sync
}

free_disk() {
    test "$(df --output=avail / | tail -n 1)" -eq 0
    retry 'systemctl is-active kvorum'
    kvorum status || true

    rm /filler
    check_writes
    write_some
}

last_boot() {
    check_writes
}

$PHASE
systemctl show --property NRestarts kvorum | grep -x NRestarts=0

# The power fails while writes are in progress.
echo 'finished 0'
while true; do write_next || true; done
