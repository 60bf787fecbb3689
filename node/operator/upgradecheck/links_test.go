package upgradecheck

import (
	"testing"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/sim"
	"fleet/raftfsm/entry"
)

func TestRoleThatCouldWriteThroughALink(t *testing.T) {
	content, _, _ := document.Builtin("Fleet-File")

	withFleetToUpgrade(t, func(f *sim.Fleet, admin *client.Client) {
		for name, parameters := range map[string]map[string][]string{
			"any-target": {"Path": {"/etc/motd"}, "Content": {}, "State": {}, "Target": {}},
			"one-target": {"Path": {"/etc/motd"}, "Content": {}, "State": {}, "Target": {"/run/motd"}},
			"no-target":  {"Path": {"/etc/motd"}, "Content": {}},
			"any-path":   {"Path": {}, "Content": {}, "State": {}, "Target": {}},
		} {
			file := fleet.DocumentRule{Name: "Fleet-File", SHA256: []string{fleet.Sum(content).String()}, Parameters: parameters}
			f.PutRole(admin, name, fleet.AccessRule{Operations: []string{"SendCommand"}, Documents: []fleet.DocumentRule{file}})
		}

		if got := Run(f.T.Context(), admin, entry.MaxLevel).Changes; len(got) != 1 || got[0].Name != "any-target" {
			f.T.Errorf("got %+v, want only the role any-target", got)
		}
	})
}
