"""Reads each config entry that a line of the input names, and writes it back, with the generated Python client."""
import importlib
import json
import os
import pkgutil
import sys

import weft_client
from weft_client.api.config import get_config_kind_name, put_config
from weft_client.models import ConfigKind

for module in pkgutil.walk_packages(weft_client.__path__, "weft_client."):
    importlib.import_module(module.name)

client = weft_client.AuthenticatedClient(os.environ["CONSUL_HTTP_ADDR"], token=os.environ["CONSUL_HTTP_TOKEN"])
for line in sys.stdin:
    kind, name, namespace = json.loads(line)
    entry = get_config_kind_name.sync(ConfigKind(kind), name, client=client, ns=namespace)
    print(json.dumps(put_config.sync(client=client, body=entry, cas=entry.modify_index), default=str), flush=True)
