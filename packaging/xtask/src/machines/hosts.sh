# Hosts that systemd boots in containers below a directory ($2), to test a Debian package ($1).
# One of the other scripts is appended to this one, and both run in a new network namespace.
set -eu
package=$1 dir=$2 network=10.77.23 bridge=br-kvorum
base=$dir/debian
cgroups=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)$(sed -n 's/^0:://p' /proc/self/cgroup)/kvorum-$$
# PIDs of other processes to stop at the end.
servers=

# Prints the PID of a host's systemd.
init_of() {
    container=$(cat "$dir/$1.pid")
    tr -d ' ' <"/proc/$container/task/$container/children"
}

# Runs a shell command as root on a host. No one is there to answer a question.
on() {
    nsenter --mount --uts --ipc --net --pid --cgroup --target "$(init_of "$1")" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -ec "$2" </dev/null
}

# Repeats a shell command on a host until it succeeds, for up to three minutes.
retry_on() {
    deadline=$(($(date +%s) + 180))
    until on "$1" "$2" >"$dir/output" 2>&1; do
        if [ "$(date +%s)" -ge $deadline ]; then
            cat "$dir/output" >&2
            echo "timed out on $1: $2; see $dir/$1.console and $dir/$1/var/log" >&2
            exit 1
        fi
        sleep 0.5
    done
}

# Gives host $1 a new disk with Debian, and an address that ends with $2.
create() {
    root=$dir/$1
    rm -rf "$root"
    cp -a "$base" "$root"
    rm -f "$root/etc/machine-id"
    echo "$1" >"$root/etc/hostname"
    echo "127.0.1.1 $1" >>"$root/etc/hosts"
    echo "nameserver $network.1" >"$root/etc/resolv.conf"
    printf '[Match]\nName=host0\n[Network]\nAddress=%s/24\nGateway=%s\n' "$network.$2" $network.1 \
        >"$root/etc/systemd/network/10-host0.network"
    ln -s /lib/systemd/system/systemd-networkd.service "$root/etc/systemd/system/multi-user.target.wants/"
}

# Starts the name server of a site with the hosts kv1 to kv3.
serve_names() {
    chroot "$base" dnsmasq --keep-in-foreground --pid-file= --no-resolv --no-hosts --local=/#/ \
        --host-record=kv1.site,$network.11 --host-record=kv2.site,$network.12 --host-record=kv3.site,$network.13 &
    servers="$servers $!"
}

# Starts a host without waiting for it.
power_on() {
    # In a shared cgroup, each systemd would take the services of the others for its own.
    mkdir -p "$cgroups/$1"
    (
        echo 0 >"$cgroups/$1/cgroup.procs"
        export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
        exec systemd-nspawn --quiet --register=no --keep-unit --boot --directory="$dir/$1" --network-bridge=$bridge
    ) >"$dir/$1.console" 2>&1 </dev/null &
    echo $! >"$dir/$1.pid"
}

wait_booted() {
    retry_on "$1" 'ip route | grep -q default && systemctl is-active --quiet multi-user.target'
}

boot() {
    power_on "$1"
    wait_booted "$1"
}

# Killing a host's systemd kills all of its processes.
cut_power() {
    kill -9 "$(init_of "$1")"
    # Not `wait`, because another shell may have booted the host.
    while grep -q 'populated 1' "$cgroups/$1/cgroup.events"; do sleep 0.1; done
    rm "$dir/$1.pid"
    find "$cgroups/$1" -type d -delete
}

cleanup() {
    for file in "$dir"/*.pid; do
        if [ -e "$file" ]; then cut_power "$(basename "$file" .pid)" || true; fi
    done
    for pid in $servers; do kill "$pid"; done
    # With cgroup v1, systemd-nspawn has mirrored the directory in another hierarchy.
    find /sys/fs/cgroup -type d \( -name kvorum-$$ -o -path "*/kvorum-$$/*" \) -delete
}

rm -f "$dir"/*.pid
trap cleanup EXIT
trap 'exit 1' INT TERM
ip link set lo up
# Without an address of its own, the bridge takes that of a host, and changes it when that host goes down.
ip link add $bridge address 02:00:00:00:00:01 type bridge
ip address add $network.1/24 dev $bridge
ip link set $bridge up
