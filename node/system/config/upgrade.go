package config

import (
	"fmt"
	"strings"

	"fleet/node/fleet"
)

// Upgrade is what this host demands of a new program for its agent.
type Upgrade struct {
	// Signers are public keys of builders, "ed25519:...", separated by commas:
	// every one of them must have signed a program ("fleet debug sign"), besides
	// the operator who sends it. "" demands nobody.
	Signers string `yaml:"signers,omitempty"`
}

// maxSigners bounds the list.
const maxSigners = 8

// UpgradeSigners gives the keys of Upgrade.Signers.
func (c *Config) UpgradeSigners() ([]fleet.PublicKey, error) {
	keys, err := parseSigners(c.Upgrade.Signers)
	if err != nil {
		return nil, fmt.Errorf("upgrade.signers: %w", err)
	}
	return keys, nil
}

func parseSigners(v string) ([]fleet.PublicKey, error) {
	return parseKeys(v, maxSigners, fleet.ParsePublicKey)
}

// parseKeys reads keys with commas between them.
func parseKeys[K any](v string, most int, parse func(string) (K, error)) ([]K, error) {
	if v == "" {
		return nil, nil
	}
	var keys []K
	for word := range strings.SplitSeq(v, ",") {
		k, err := parse(strings.TrimSpace(word))
		if err != nil {
			return nil, err
		}
		keys = append(keys, k)
	}
	if len(keys) > most {
		return nil, fmt.Errorf("too many keys: %d, the limit is %d", len(keys), most)
	}
	return keys, nil
}
