# Installs the package on three hosts, and forms a cluster with `init` and `join`. Then cuts the power of one host,
# upgrades all, and purges one. Finally restores the cluster from its backups, and recovers it from a lost quorum.

# Installs package $2 on host $1.
install() {
    cp "$2" "$dir/$1/root/kvorum.deb"
    on "$1" 'dpkg --install /root/kvorum.deb'
}

create a 11
create b 12
create c 13
for name in a b c; do boot $name; done

start=$(date +%s)
for name in a b c; do install $name "$package"; done
on b '! systemctl start kvorum && systemctl status kvorum | grep "run .kvorum init"'
# Behind NAT, both hosts have the same address. The join fails until its advice is followed.
for name in a b; do on $name 'ip address add 10.0.2.15/32 dev host0'; done
on a 'kvorum init --advertise 10.0.2.15'
on b "timeout 3 $(on a 'kvorum token create') 2>&1 | grep 'address of this host.*advertise'"
on a "echo 'advertise = \"$network.11\"' >>/etc/kvorum/kvorum.toml; systemctl restart kvorum"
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
dpkg-deb -Znone --build "$dir/newer" "$dir/newer.deb"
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
on b 'systemctl enable --now kvorum-cert-renew@etc-app.timer'
on b 'dpkg --purge kvorum; test -d /var/lib/kvorum/log; ! test -e /etc/kvorum/kvorum.toml'
on b '! find /etc/systemd | grep kvorum && ! systemctl is-active kvorum-cert-renew@etc-app.timer'
on a "$request/range -d '{\"key\":\"YQ==\"}' | grep Yg=="
echo 'machines: survived a power cut, an upgrade, and the purge of one member'

on a 'install -d -o kvorum /mnt/backups/kvorum
    kvorum backup setup /mnt/backups/kvorum --member a --recovery-key /root/recovery.key
    until kvorum status | grep "last verified 2"; do sleep 0.2; done'
cut_power c
on a 'systemctl stop kvorum'
on a 'kvorum restore --from /mnt/backups/kvorum --recovery-key /root/recovery.key --original-is-gone --replace-files'
on a "$request/range -d '{\"key\":\"YQ==\"}' | grep Yg=="
boot c
on c "systemctl stop kvorum; $(on a 'kvorum token create') --replace-files"
echo 'machines: restored the lost cluster from its backups, and joined it again'

cut_power c
on a 'until kvorum recover plan >/root/plan && grep -q force-single /root/plan; do sleep 0.2; done'
on a "$(on a 'sed -n "/^== Recover/,/^== Restore/s/^      //p" /root/plan')"
on a "systemctl is-active kvorum; $request/range -d '{\"key\":\"YQ==\"}' | grep Yg=="
echo 'machines: recovered from a lost quorum with the printed commands'

on a 'cd /root; cp /var/lib/kvorum/pki/ca.pem .; kvorum snapshot save site.db
    sudo systemctl stop kvorum
    sudo kvorum restore --from site.db --pki-dir /var/lib/kvorum/pki --replace-files
    cmp ca.pem /var/lib/kvorum/pki/ca.pem'
retry_on a "$request/range -d '{\"key\":\"YQ==\"}' | grep Yg=="
echo 'machines: restored a snapshot file with its CA'
