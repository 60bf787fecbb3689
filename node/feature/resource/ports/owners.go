package ports

// A firewall does not know who asked for a rule, so the host records that. The record lets an
// association remove its own earlier rules, and no others; see replace.go.

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
)

const (
	ownersFile    = "port-owners.json"
	ownersVersion = 1

	maxOwnedRules = 4096 // beyond that, the oldest are forgotten
	maxOwnersSize = 4 << 20

	anyCommand = "" // the owner of the rules that no association declares
)

// ownersRecord is the content of ownersFile.
type ownersRecord struct {
	Version int         `json:"version"`
	Rules   []ownedRule `json:"rules"` // oldest first
}

// ownedRule records that an owner has asked a backend for a rule. A rule can have several owners.
type ownedRule struct {
	Owner   string   `json:"owner"` // the name of an association, or anyCommand
	Backend string   `json:"backend"`
	Rule    portRule `json:"rule"`
}

func (o ownedRule) setter() string {
	if o.Owner == anyCommand {
		return "a command"
	}
	return "association " + o.Owner
}

// MarshalText implements encoding.TextMarshaler.
func (r portRule) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *portRule) UnmarshalText(text []byte) error {
	parsed, ok := portRuleOf(string(text))
	if !ok {
		return fmt.Errorf("invalid rule %.100q", text)
	}
	*r = parsed
	return nil
}

func loadOwners(path string) ([]ownedRule, error) {
	content, err := bounded.ReadFile(path, maxOwnersSize)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	rules, err := parseOwners(content)
	if err != nil {
		return nil, fmt.Errorf("%s is damaged or has an unsupported version; remove it to continue: %w", path, err)
	}
	return rules, nil
}

func parseOwners(content []byte) ([]ownedRule, error) {
	var record ownersRecord
	if err := json.Unmarshal(content, &record); err != nil {
		return nil, err
	}
	if record.Version != ownersVersion {
		return nil, fmt.Errorf("version %d", record.Version)
	}
	if slices.ContainsFunc(record.Rules, func(o ownedRule) bool { return o.Rule == portRule{} }) {
		return nil, errors.New("an entry has no rule")
	}
	return record.Rules, nil
}

func storeOwners(path string, rules []ownedRule) error {
	excess := max(0, len(rules)-maxOwnedRules)
	content, err := json.Marshal(ownersRecord{Version: ownersVersion, Rules: rules[excess:]})
	if err != nil {
		return err
	}
	return private.Replace(path, content, 0o600)
}

// withRule returns the record after a backend has applied a rule. It follows what the backend has done
// to the opposite rules, so that their owners can find what is left of them.
func withRule(record []ownedRule, applied ownedRule) (updated []ownedRule) {
	add := func(o ownedRule) {
		if !slices.Contains(updated, o) {
			updated = append(updated, o)
		}
	}

	r := applied.Rule
	for _, o := range record {
		// ufw splits no range. It replaces a rule for the same ports, and only shadows others.
		onlyShadowed := o.Backend == backendUFW && o.Rule.match() != r.match()
		if o.Backend != applied.Backend || onlyShadowed {
			add(o)
			continue
		}
		for _, rest := range r.subtractFromOpposing([]portRule{o.Rule}) {
			add(ownedRule{Owner: o.Owner, Backend: o.Backend, Rule: rest})
		}
	}
	add(applied)
	return updated
}
