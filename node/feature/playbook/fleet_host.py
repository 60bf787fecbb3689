# An Ansible inventory plugin for one host that is also localhost. A static inventory cannot
# express that: localhost would be a second host, with facts of its own, and a play for
# "all,localhost" would run twice.

import json
import os

from ansible.plugins.inventory import BaseInventoryPlugin


class InventoryModule(BaseInventoryPlugin):
    NAME = "fleet_host"

    def parse(self, inventory, loader, path, cache=True):
        super(InventoryModule, self).parse(inventory, loader, path, cache)
        with open(path) as source:
            host = json.load(source)

        name = host["name"]
        inventory.add_host(name)
        for group in host["groups"]:
            inventory.add_host(name, inventory.add_group(group))
        for key, value in host["vars"].items():
            inventory.set_variable(name, key, value)
        inventory.set_variable(name, "ansible_host", "localhost")

        # Ansible resolves localhost, 127.0.0.1 and ::1 to this host.
        inventory.localhost = inventory.get_host(name)

        # A task may run Ansible itself, with an inventory of its own.
        for setting in ("PLUGINS", "ENABLED", "ANY_UNPARSED_IS_FAILED"):
            os.environ.pop("ANSIBLE_INVENTORY_" + setting, None)
