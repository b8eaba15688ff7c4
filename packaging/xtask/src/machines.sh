#!/bin/sh
# Installs a Debian package ($1) on three fresh hosts, which systemd boots in containers below a directory ($2). Forms
# a cluster as the manual describes. Then cuts the power of one host, upgrades all, and purges one.
# Finally restores the cluster from its backups, and recovers it from a lost quorum.
set -eu
package=$1 dir=$2 network=10.77.23 bridge=br-kvorum
base=$dir/base

mkdir -p "$dir"
if [ ! -e "$base/usr/bin/sudo" ]; then
    rm -rf "$base"
    debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,iproute2,curl,sudo bookworm "$base"
fi

# Prints the PID of a host's systemd.
init_of() {
    container=$(cat "$dir/$1.pid")
    tr -d ' ' <"/proc/$container/task/$container/children"
}

# Runs a shell command as root on a host.
on() {
    nsenter --mount --uts --ipc --net --pid --cgroup --target "$(init_of "$1")" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -ec "$2"
}

boot() {
    SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 systemd-nspawn --quiet --register=no --keep-unit --boot --directory="$dir/$1" \
        --network-bridge=$bridge >"$dir/$1.console" 2>&1 </dev/null &
    echo $! >"$dir/$1.pid"
    tries=0
    until on "$1" 'ip route | grep -q default && systemctl is-active --quiet multi-user.target' 2>/dev/null; do
        tries=$((tries + 1))
        [ $tries -lt 150 ] || { echo "systemd failed to boot: see $dir/$1.console" >&2; exit 1; }
        sleep 0.2
    done
}

# Installs package $2 on host $1.
install() {
    cp "$2" "$dir/$1/root/kvorum.deb"
    on "$1" 'dpkg --install /root/kvorum.deb'
}

# Killing a host's systemd kills all of its processes.
cut_power() {
    kill -9 "$(init_of "$1")"
    wait "$(cat "$dir/$1.pid")" || true
    rm "$dir/$1.pid"
}

cleanup() {
    for name in a b c; do
        if [ -e "$dir/$name.pid" ]; then cut_power $name || true; fi
        rm -f "$dir/$name.pid"
    done
    ip link delete $bridge
}

ip link add $bridge type bridge
trap cleanup EXIT
trap 'exit 1' INT TERM
ip address add $network.1/24 dev $bridge
ip link set $bridge up
address=11
for name in a b c; do
    root=$dir/$name
    rm -rf "$root"
    cp -a "$base" "$root"
    rm -f "$root/etc/machine-id"
    echo $name >"$root/etc/hostname"
    printf '[Match]\nName=host0\n[Network]\nAddress=%s/24\nGateway=%s\n' $network.$address $network.1 \
        >"$root/etc/systemd/network/10-host0.network"
    ln -s /lib/systemd/system/systemd-networkd.service "$root/etc/systemd/system/multi-user.target.wants/"
    address=$((address + 1))
    boot $name
done

start=$(date +%s)
for name in a b c; do install $name "$package"; done
on b '! systemctl start kvorum && systemctl status kvorum | grep "run .kvorum init"'
on a 'kvorum init'
for name in b c; do on $name "$(on a 'kvorum token create')"; done
on c 'kvorum status'
took=$(($(date +%s) - start))
echo "machines: three voting members after $took s"

request='cd /var/lib/kvorum/pki && curl -fsS --cacert ca.pem --cert admin.crt --key admin.key https://127.0.0.1:2379/v3/kv'
on a "$request/put -d '{\"key\":\"YQ==\",\"value\":\"Yg==\"}'"
cut_power c
on a "$request/range -d '{\"key\":\"YQ==\"}' | grep Yg=="
boot c
# The same files under a higher version, as the next release would have.
rm -rf "$dir/newer"
dpkg-deb --raw-extract "$package" "$dir/newer"
sed -i 's/^Version: .*/&+next/' "$dir/newer/DEBIAN/control"
dpkg-deb --build "$dir/newer" "$dir/newer.deb"
on c 'until kvorum status; do sleep 0.2; done'
# The package leaves the old binary running, and `kvorum upgrade` replaces it inside the unit's sandbox.
executable='readlink /proc/$(systemctl show --value --property=MainPID kvorum)/exe'
for name in a b c; do
    install $name "$dir/newer.deb"
    on $name "$executable | grep deleted"
done
on a 'kvorum upgrade'
for name in a b c; do
    on $name "$executable | grep -x /usr/bin/kvorum; systemctl is-active kvorum"
done
on b 'dpkg --purge kvorum; test -d /var/lib/kvorum/log; ! test -e /etc/kvorum/kvorum.toml'
on a "$request/range -d '{\"key\":\"YQ==\"}' | grep Yg=="
echo 'machines: survived a power cut, an upgrade, and the purge of one member'

on a 'install -d -o kvorum /mnt/backups
    kvorum backup setup /mnt/backups --member a --recovery-key /root/recovery.key
    until kvorum status | grep "last verified 2"; do sleep 0.2; done'
cut_power c
on a 'systemctl stop kvorum; mv /var/lib/kvorum /var/lib/kvorum.old'
on a 'kvorum restore --from /mnt/backups --recovery-key /root/recovery.key --original-is-gone'
on a "$request/range -d '{\"key\":\"YQ==\"}' | grep Yg=="
mv "$dir/c/var/lib/kvorum" "$dir/c/var/lib/kvorum.old"
boot c
on c "$(on a 'kvorum token create')"
echo 'machines: restored the lost cluster from its backups, and joined it again'

cut_power c
on a 'until kvorum recover --plan >/root/plan && grep -q force-single /root/plan; do sleep 0.2; done'
on a "$(on a 'sed -n "/^== Recover/,/^== Restore/s/^      //p" /root/plan')"
on a "systemctl is-active kvorum; $request/range -d '{\"key\":\"YQ==\"}' | grep Yg=="
echo 'machines: recovered from a lost quorum with the printed commands'
