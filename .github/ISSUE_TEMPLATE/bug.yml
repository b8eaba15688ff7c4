name: Bug report
description: kvorum fails, or behaves differently from its manual or from etcd.
body:
  - type: markdown
    attributes:
      value: >
        Do not report a vulnerability here: use **Report a vulnerability** on the repository's **Security** tab.
        Never attach private keys, tokens, snapshots, backups or data directories.
  - type: textarea
    id: problem
    attributes:
      label: Problem
      description: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: If a client is involved, include its library and version.
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `kvorum version`.
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Support bundle
      description: >
        Run `sudo kvorum doctor --bundle support.tar.gz` on an affected member's host, and attach the file. It contains
        member names, addresses and file paths, but no keys, values or secrets. Attachments are public.
