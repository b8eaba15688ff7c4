# The site's configuration file with dpkg and rpm: written before the package, and kept through an upgrade from the previous
# release ($PREVIOUS_PACKAGE, with its RPM package in the same directory) and the rollback.

config=/etc/kvorum/kvorum.toml

# Fails unless the file has the site's content and the group $1.
check_file() {
    on d "cmp /root/site.toml $config; stat -c '%G %a' $config | grep -x '$1 640'"
}

# Installs packages of the format $1 with the command $2, and removes them with $3. No one is there to answer a question.
check() {
    create d 14
    cp "$(dirname "$package")"/*."$1" "$dir/d/root/new.$1"
    cp "$(dirname "$PREVIOUS_PACKAGE")"/*."$1" "$dir/d/root/old.$1"
    echo 'log-level = "warn"' >"$dir/d/root/site.toml"
    boot d

    on d "install -D -m 640 /root/site.toml $config; $2 /root/new.$1" </dev/null
    check_file kvorum
    on d "$3; rm -rf /etc/kvorum"

    on d "$2 /root/old.$1; cat /root/site.toml >$config; chgrp staff $config" </dev/null
    for release in new old new; do
        on d "$2 /root/$release.$1" </dev/null
        check_file staff
    done
    cut_power d
}

check deb 'apt-get install --yes --allow-downgrades' 'dpkg --purge kvorum'
check rpm 'rpm --nodeps --upgrade --oldpackage' 'rpm --erase kvorum'
echo 'machines: kept the configuration file with dpkg and rpm'
