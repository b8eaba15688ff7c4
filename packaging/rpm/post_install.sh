# 1 means a first installation. The site's file may be older than the group.
if [ "$1" = 1 ] && [ "$(stat -L -c %g /etc/kvorum/kvorum.toml)" = 0 ]; then
    chgrp kvorum /etc/kvorum/kvorum.toml
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
if systemctl --quiet is-active kvorum 2>/dev/null; then
    echo 'The previous kvorum version is still running. Install this version on every member, then run on one of them: kvorum upgrade'
fi
