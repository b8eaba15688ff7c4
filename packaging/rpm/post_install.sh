systemd-sysusers kvorum.conf
chgrp kvorum /etc/kvorum/kvorum.toml
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
if systemctl --quiet is-active kvorum 2>/dev/null; then
    echo 'The previous kvorum version is still running. Restart one member at a time: systemctl restart kvorum'
fi
