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
			"any-target":  {"Path": {"/etc/motd"}, "Content": {}, "State": {}, "Target": {}},
			"one-target":  {"Path": {"/etc/motd"}, "Content": {}, "State": {}, "Target": {"/run/motd"}},
			"no-target":   {"Path": {"/etc/motd"}, "Content": {}},
			"only-links":  {"Path": {"/srv/current"}, "State": {"link"}, "Target": {}},
			"any-command": {"Path": {"/etc/motd"}, "State": {}, "Target": {}, "Validate": {}},
			"any-path":    {"Path": {}, "Content": {}, "State": {}, "Target": {}},
		} {
			file := fleet.DocumentRule{Name: "Fleet-File", SHA256: []string{fleet.Sum(content).String()}, Parameters: parameters}
			f.PutRole(admin, name, fleet.AccessRule{Operations: []string{"SendCommand"}, Documents: []fleet.DocumentRule{file}})
		}

		r := Run(f.T.Context(), admin, entry.MaxLevel)
		if len(r.Blocks) != 1 || r.Blocks[0].Name != "any-target" || r.Blocks[0].Remedy == "" || r.Refusal() == nil {
			f.T.Errorf("got %+v and %v, want a refusal for only the role any-target", r.Blocks, r.Refusal())
		}
		if len(r.Unsafe) != 1 || r.Unsafe[0].Name != "any-command" || len(r.NotChecked) > 0 {
			f.T.Errorf("got %+v and the gaps %v, want only the role any-command to stay unsafe", r.Unsafe, r.NotChecked)
		}
	})
}
