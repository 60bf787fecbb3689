package bootstrap

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/savedtext"
)

// RecordFile is where a host keeps its Record.
const RecordFile = "/etc/fleet/enroll.json"

// MaxRecord limits the size of RecordFile.
const MaxRecord = 48 << 10

const recordVersion = 1

// A Record lists what "fleet enroll" has changed for a host, so that later runs undo nothing else.
// It comes from the host, and is therefore untrusted input.
type Record struct {
	Version  int              `json:"version"`
	Node     fleet.NodeID     `json:"node,omitempty"` // to which the labels belong
	Labels   map[string]Label `json:"labels,omitempty"`
	Firewall []FirewallRule   `json:"firewall,omitempty"`
}

// A Label is the value that a run gave a label.
type Label struct {
	Value     string `json:"value"`
	Inventory string `json:"inventory,omitempty"` // for a group, the name of its file, without the directory
}

// The firewalls.
const (
	UFW       = "ufw"
	Firewalld = "firewalld"
)

// A FirewallRule opens fleet's port.
type FirewallRule struct {
	Firewall string `json:"firewall"`
	Port     uint16 `json:"port"`

	// A rule of ufw has none of these: it covers TCP and UDP, now and after a reboot.
	Zone      string `json:"zone,omitempty"`
	Protocol  string `json:"protocol,omitempty"`
	Permanent bool   `json:"permanent,omitempty"`
}

var zoneName = lazyregexp.New(`^[\w+/-]{1,128}$`)

// Check rejects a rule that would be unsafe in a command.
func (r FirewallRule) Check() error {
	if r.Firewall == UFW {
		return nil
	}
	if r.Firewall != Firewalld || !zoneName.MatchString(r.Zone) || !slices.Contains([]string{"tcp", "udp"}, r.Protocol) {
		return fleet.Errorf(fleet.Corrupt, "invalid rule for the firewall %.40q in the zone %.40q", r.Firewall, r.Zone)
	}
	return nil
}

// AddCommand returns the shell command that adds the rule.
func (r FirewallRule) AddCommand() string {
	if r.Firewall == UFW {
		return fmt.Sprintf("ufw allow %d", r.Port)
	}
	return r.firewallCmd("add")
}

// RemoveCommand returns the shell command that removes the rule. It succeeds if the rule is gone.
func (r FirewallRule) RemoveCommand() string {
	if r.Firewall == UFW {
		return fmt.Sprintf("ufw delete allow %d", r.Port)
	}
	return r.firewallCmd("remove")
}

// QueryCommand returns a shell command that succeeds if the rule exists.
func (r FirewallRule) QueryCommand() string {
	if r.Firewall == UFW {
		return fmt.Sprintf("ufw show added | grep -qE '^%s( comment .*)?$'", r.AddCommand())
	}
	return r.firewallCmd("query")
}

func (r FirewallRule) firewallCmd(verb string) string {
	command := fmt.Sprintf("firewall-cmd --zone=%s --%s-port=%d/%s", r.Zone, verb, r.Port, r.Protocol)
	if r.Permanent {
		command += " --permanent"
	}
	return command
}

// ParseRecord reads the content of RecordFile. A missing file is the same as an empty one.
func ParseRecord(content string) (record Record, _ error) {
	if strings.TrimSpace(content) == "" {
		return record, nil
	}

	damaged := func(cause error) error {
		return fleet.Errorf(fleet.Corrupt, "%s: %w", RecordFile, cause).
			WithHint("use the release that wrote the file, or delete it; fleet then keeps the labels and firewall rules that it lists")
	}
	if len(content) > MaxRecord {
		return Record{}, damaged(fmt.Errorf("larger than %d bytes", MaxRecord))
	}
	text, err := savedtext.UTF8([]byte(content))
	if err != nil {
		return Record{}, damaged(err)
	}
	if err := json.Unmarshal(text, &record); err != nil {
		return Record{}, damaged(err)
	}
	if record.Version != recordVersion {
		return Record{}, damaged(fmt.Errorf("unknown version %d", record.Version))
	}
	for _, rule := range record.Firewall {
		if err := rule.Check(); err != nil {
			return Record{}, damaged(err)
		}
	}
	return record, nil
}

// Encode returns the content of RecordFile.
func (r Record) Encode() ([]byte, error) {
	r.Version = recordVersion
	return json.Marshal(r)
}
