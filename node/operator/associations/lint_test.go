package associations

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
)

func TestUnsafeCheck(t *testing.T) {
	a := &fleet.Association{Document: "web", Parameters: map[string][]string{"Check": {"True"}}, Targets: []fleet.WindowTarget{{All: true}}}
	for step, unsafe := range map[string]bool{
		"{action: 'fleet:file', name: f, inputs: {path: /f}}":                       false,
		"{action: 'aws:runShellScript', name: s, inputs: {runCommand: [touch /f]}}": true,
	} {
		v := &fleet.DefinitionView{Name: "web", Version: 1}
		v.SetBytes([]byte("schemaVersion: '2.2'\nparameters: {Check: {type: String}}\nmainSteps: [" + step + "]"))
		l := NewLinter(t.Context(), nil, commandbuild.StoreFunc(func(_, _ string) (*fleet.DefinitionView, error) { return v, nil }))
		l.nodes = func() ([]fleet.NodeView, error) { return []fleet.NodeView{{Name: "web1"}}, nil }
		if got := l.Add("web", a, definitions.File{}).UnsafeCheck(); (len(got) > 0) != unsafe {
			t.Errorf("%s: got the reasons %v, want some: %t", step, got, unsafe)
		}
	}
}
