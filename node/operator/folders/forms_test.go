package folders

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/raftfsm/entry"
)

func TestEveryTypeIsComplete(t *testing.T) {
	for _, typ := range definition.InFolders() {
		f, converted := forms[typ.Name]
		for part, present := range map[string]bool{
			"Noun": typ.Noun != "", "Command": typ.Command != "", "Check": typ.Check != nil, "Dir": typ.Dir != "", "Stage": typ.Stage > 0,
			"a valid Level": typ.Level == 0 && typ.Kind == "" || typ.Level >= entry.Level5,
			"export":        !converted || f.export != nil,
			"convert":       !converted || f.convert != nil || typ.Name == fleet.RoleType,
			"statuses":      typ.Owned == (f.statuses != nil),
		} {
			if !present {
				t.Errorf("%s lacks %s", typ.Name, part)
			}
		}
	}
}
