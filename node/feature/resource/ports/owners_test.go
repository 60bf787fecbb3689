//go:build linux

package ports

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

const goldenOwners = "testdata/port-owners.v1.json"

// The record is written as in the golden file, and read back from it.
func TestOwnersGolden(t *testing.T) {
	want := []ownedRule{
		{"ssh", backendUFW, mustPortRule(t, "open 22/tcp from 10.0.0.0/8")},
		{anyCommand, backendWindows, mustPortRule(t, "closed 50-53/udp")},
	}
	path := filepath.Join(t.TempDir(), ownersFile)

	testcheck.NoError(t, storeOwners(path, want))
	got, err := loadOwners(goldenOwners)

	if err != nil || !slices.Equal(got, want) {
		t.Errorf("read %v, %v; want %v", got, err, want)
	}
	written, _ := os.ReadFile(path)
	if golden, _ := os.ReadFile(goldenOwners); string(written) != strings.TrimSpace(string(golden)) {
		t.Errorf("wrote %s, want %s", written, golden)
	}
}

// A record that may be incomplete must not be used, or overwritten.
func TestDamagedOwnersAreRefused(t *testing.T) {
	for name, content := range map[string]string{
		"empty":         "",
		"truncated":     `{"version":1,"rules":[`,
		"newer":         `{"version":2}`,
		"invalid rule":  `{"version":1,"rules":[{"rule":"open 0/tcp"}]}`,
		"missing rule":  `{"version":1,"rules":[{"owner":"ssh"}]}`,
		"far too large": `{"version":1}` + strings.Repeat(" ", maxOwnersSize),
	} {
		path := filepath.Join(t.TempDir(), ownersFile)
		testcheck.NoError(t, os.WriteFile(path, []byte(content), 0o600))

		if got, err := loadOwners(path); err == nil {
			t.Errorf("%s: got %v, want an error", name, got)
		}
	}
}

// Every rule in an accepted record is one that a step could have asked for.
func FuzzParseOwners(f *testing.F) {
	golden, err := os.ReadFile(goldenOwners)
	testcheck.NoError(f, err)
	f.Add(golden)
	f.Fuzz(func(t *testing.T, content []byte) {
		rules, _ := parseOwners(content)
		for _, o := range rules {
			if _, valid := portRuleOf(o.Rule.String()); !valid {
				t.Errorf("got the rule %q, want a valid one", o.Rule)
			}
		}
	})
}

// ufw deletes by number, and only a rule with fleet's comment may go.
func TestPlanUFWRemoval(t *testing.T) {
	for rule, want := range map[string]string{
		"open 22/tcp from 10.0.0.0/8":   "[[ufw --force delete 13]] false",
		"closed 22/tcp from 10.0.0.0/8": "[] false",
		"closed 23/tcp from 0.0.0.0/0":  "[] true",
	} {
		const earlierRules = 10
		commands, foreign := planUFWRemoval(parseUFW(ufwSample), earlierRules, mustPortRule(t, rule))

		if got := fmt.Sprint(commands, foreign); got != want {
			t.Errorf("%s: got %s, want %s", rule, got, want)
		}
	}
}
