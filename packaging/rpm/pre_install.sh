# The group must exist before rpm installs the configuration file. The line is that of kvorum.sysusers.
echo 'u kvorum - "kvorum key-value store" /var/lib/kvorum' | systemd-sysusers --replace=/usr/lib/sysusers.d/kvorum.conf -
