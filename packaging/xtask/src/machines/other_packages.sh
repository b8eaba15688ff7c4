# Installs and removes the RPM package and the tarball, each on a new host.

# Installs with the command $1, and removes with $2.
check() {
    create d 14
    cp "$(dirname "$package")"/*.rpm "$(dirname "$package")"/*.tar.gz "$dir/d/root"
    boot d

    on d "cd /root; $1"
    on d 'cd /usr/share/licenses/kvorum; test -s LICENSE; grep "^redb " THIRD-PARTY-NOTICES; grep "^leptos " THIRD-PARTY-NOTICES'
    cmp packaging/kvorum.toml "$dir/d/etc/kvorum/kvorum.toml"
    on d 'kvorum init; kvorum put greeting hello; systemctl enable --now kvorum-cert-renew@etc-app.timer'
    on d 'mkdir /etc/kvorum/export; printf "EXPORT_PREFIX=/app/\nEXPORT_DIR=/srv/app\n" >/etc/kvorum/export/app.env'
    on d 'kvorum put /app/greeting hello; systemctl enable --now kvorum-export@app; grep hello /srv/app/greeting'

    on d "cd /root; $2" >"$dir/uninstall.log"
    grep '/var/lib/kvorum: data' "$dir/uninstall.log"
    on d '! find /etc/systemd /usr ! -type d | grep kvorum && ! systemctl is-active kvorum kvorum-cert-renew@etc-app.timer kvorum-export@app'
    cut_power d
}

# On Debian, rpm does not know that systemd is installed.
check 'rpm --nodeps -U ./*.rpm; rpm --nodeps -V kvorum; rpm --restore kvorum' 'rpm -e kvorum'
check 'tar -xzf ./*.tar.gz; sh kvorum-*/install.sh' 'sh kvorum-*/install.sh --uninstall'
echo 'machines: installed and removed the RPM package and the tarball'
