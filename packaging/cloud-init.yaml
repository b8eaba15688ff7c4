#cloud-config
# User data for every host of a site that runs Debian or Ubuntu. See "cloud-init" on the manual's page "Roll out to many sites".
# Replace the names of the hosts, BOOTSTRAP_SECRET, PACKAGE_URL and PACKAGE_SHA256.

write_files:
  - path: /etc/kvorum/kvorum.toml
    permissions: "0640"
    content: |
      members = ["kv1.site", "kv2.site", "kv3.site"]
      bootstrap-secret-file = "/etc/kvorum/bootstrap-secret"

      [applications.shop]
      prefix = "/shop/"
      certificate-dir = "/var/lib/kvorum-clients/shop"
      group = "shop"
  - path: /etc/kvorum/bootstrap-secret
    permissions: "0640"
    content: "BOOTSTRAP_SECRET"

runcmd:
  - |
    set -e
    curl --fail --location --retry 30 --retry-all-errors --output /root/kvorum.deb 'PACKAGE_URL'
    echo 'PACKAGE_SHA256  /root/kvorum.deb' | sha256sum --check
    dpkg --install /root/kvorum.deb
    chgrp kvorum /etc/kvorum/bootstrap-secret

    # The application's user.
    useradd --system --user-group shop

    systemctl enable --now --no-block kvorum
