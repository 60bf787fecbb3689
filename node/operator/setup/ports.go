package setup

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
)

// dropRule matches a rule of ports.nft that closes ports, such as "tcp dport 6000-6010 drop".
var dropRule = lazyregexp.New(`(tcp|udp) dport ([0-9-]+) drop`)

// ClosedPortWarnings names the ports that are closed only as long as the agent starts at boot. It loads
// fleet's nftables table, whereas firewalld, ufw and Windows Firewall keep their rules by themselves.
func ClosedPortWarnings(dataDir string) []fleet.Warning {
	const (
		maxScript = 16 << 20
		remedy    = `to keep them closed, add the output of "nft list table inet fleet" to the rules that this host loads at boot`
	)

	script, err := bounded.ReadFile(filepath.Join(dataDir, "ports.nft"), maxScript)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return []fleet.Warning{{Message: "ports that fleet has closed may open at the next boot: " + err.Error(), Remedy: remedy}}
	}

	var ports []string
	for _, rule := range dropRule.FindAllStringSubmatch(string(script), -1) {
		ports = append(ports, rule[2]+"/"+rule[1])
	}
	if len(ports) == 0 {
		return nil
	}

	slices.Sort(ports)
	message := "without the agent, these closed ports open at the next boot: " + strings.Join(slices.Compact(ports), ", ")
	return []fleet.Warning{{Message: message, Remedy: remedy}}
}
