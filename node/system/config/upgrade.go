package config

import (
	"fmt"
	"strings"

	"fleet/node/fleet"
)

// Upgrade holds this host's requirements for a new agent binary.
type Upgrade struct {
	// Signers is an optional comma-separated list of public keys ("ed25519:..."). Each must have
	// signed the binary ("fleet debug sign"), in addition to the operator who sends it.
	Signers string `yaml:"signers,omitempty"`
}

// maxSigners limits Upgrade.Signers.
const maxSigners = 8

// UpgradeSigners returns the parsed Upgrade.Signers.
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

// parseKeys parses a comma-separated list of keys.
func parseKeys[K any](v string, limit int, parse func(string) (K, error)) ([]K, error) {
	if v == "" {
		return nil, nil
	}
	var keys []K
	for field := range strings.SplitSeq(v, ",") {
		k, err := parse(strings.TrimSpace(field))
		if err != nil {
			return nil, err
		}
		keys = append(keys, k)
	}
	if len(keys) > limit {
		return nil, fmt.Errorf("too many keys: %d, the limit is %d", len(keys), limit)
	}
	return keys, nil
}
