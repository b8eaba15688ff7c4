"""Reads a member's status with the client that was generated into the current directory.

Usage: read_status.py ADMIN_SOCKET
"""

import sys

import httpx

sys.path.insert(0, ".")
from generated import Client
from generated.api.default import get_status, list_health_checks

transport = httpx.HTTPTransport(uds=sys.argv[1])
client = Client(base_url="http://localhost", httpx_args={"transport": transport})

assert isinstance(list_health_checks.sync(client=client), list)
print(get_status.sync(client=client).members[0].name)
