package run

import (
	"testing"

	"fleet/node/spec/definition"
)

func TestDelaysApproval(t *testing.T) {
	for rule, want := range map[string]bool{
		"ApproveAfterDays: 3": true, "approveafterdays: 3": true, "approve_until_date: '2026-01-01'": true, "ApproveAfterDays: 0": false,
	} {
		text := "OperatingSystem: DEBIAN\nApprovalRules:\n  - " + rule + "\n"
		for name, value := range map[string]string{"BaselineOverride": text, "Baselines": definition.Carry("web:1", nil, []byte(text))} {
			if got := delaysApproval(map[string][]string{name: {value}}); got != want {
				t.Errorf("%s in %s: %v, want %v", rule, name, got, want)
			}
		}
	}
}
