package enroll

import (
	"context"
	"fmt"
)

// firewallScripts open $port for TCP and UDP.
var firewallScripts = map[string]string{
	"ufw":       `ufw allow $port`,
	"firewalld": firewalldScript,
}

// firewalldScript changes every zone that has an interface, and the default zone, which covers the
// other interfaces. It skips zones that have only sources, because those can be block lists.
//
// Each rule is added twice, because reloading firewalld instead would discard the rules that other
// programs have added at run time.
const firewalldScript = `(
	set -e
	default=$(firewall-cmd --get-default-zone)
	active=$(firewall-cmd --get-active-zones)
	bound=$(echo "$active" | awk '/^[^ ]/ { zone = $1 } $1 == "interfaces:" { print zone }')
	for zone in $default $bound; do
		firewall-cmd --zone=$zone --add-port=$port/tcp --add-port=$port/udp --permanent
		firewall-cmd --zone=$zone --add-port=$port/tcp --add-port=$port/udp
	done
)`

func (h *host) hasFirewall() bool { return firewallScripts[h.system.firewall] != "" }

func openFirewall(ctx context.Context, h *host) error {
	script := fmt.Sprintf("port=%d; %s", h.facts.Port, firewallScripts[h.system.firewall])
	if _, err := h.run(ctx, script); err != nil {
		return fmt.Errorf("open port %d in %s: %w", h.facts.Port, h.system.firewall, err)
	}
	return nil
}
