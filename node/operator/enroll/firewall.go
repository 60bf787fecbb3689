package enroll

import (
	"context"
	"fmt"
)

// firewallScripts open $port for TCP and UDP. firewalld gets the rule twice, because reloading it
// instead would discard the rules that other programs have added at run time.
var firewallScripts = map[string]string{
	"ufw": `ufw allow $port`,
	"firewalld": `firewall-cmd --permanent --add-port=$port/tcp --add-port=$port/udp &&
		firewall-cmd --add-port=$port/tcp --add-port=$port/udp`,
}

func (h *host) hasFirewall() bool { return firewallScripts[h.system.firewall] != "" }

func openFirewall(ctx context.Context, h *host) error {
	script := fmt.Sprintf("port=%d; %s", h.facts.Port, firewallScripts[h.system.firewall])
	if _, err := h.run(ctx, script); err != nil {
		return fmt.Errorf("open port %d in %s: %w", h.facts.Port, h.system.firewall, err)
	}
	return nil
}
