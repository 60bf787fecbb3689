# Write an inventory with only this host. The script's directory is removed after the last step.
inventory=$0.inventory
rm -rf "$inventory"
mkdir -p "$inventory/plugins" "$inventory/host_vars/$FLEET_ANSIBLE_NAME"
printf '%s\n' "$FLEET_ANSIBLE_HOST" >"$inventory/host.json"
printf '%s\n' "$FLEET_ANSIBLE_PLUGIN" >"$inventory/plugins/fleet_host.py"
unset FLEET_ANSIBLE_HOST FLEET_ANSIBLE_PLUGIN

# The variables of localhost apply too. Those under the host's own name take precedence.
beside=$(cd "$(dirname "${playbook:-.}")" && pwd)
for suffix in "" .yml .yaml .json; do
  variables=$beside/host_vars/localhost$suffix
  [ ! -e "$variables" ] || ln -s "$variables" "$inventory/host_vars/$FLEET_ANSIBLE_NAME/"
done

# Without the last setting, Ansible would continue without an inventory if the plugin fails.
export ANSIBLE_INVENTORY_PLUGINS="$inventory/plugins"
export ANSIBLE_INVENTORY_ENABLED=fleet_host
export ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED=True
