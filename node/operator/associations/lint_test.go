package associations

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
)

func TestCheckOnOlderHosts(t *testing.T) {
	v := &fleet.DefinitionView{Name: "web", Version: 1}
	v.SetBytes([]byte("schemaVersion: '2.2'\nparameters: {Check: {type: String}}\nmainSteps: [{action: 'fleet:file', name: f, inputs: {path: /f}}]"))
	a := &fleet.Association{Document: "web", Parameters: map[string][]string{"Check": {"True"}}, Targets: []fleet.WindowTarget{{All: true}}}
	for version, unsafe := range map[string]bool{"0.4.0": false, "4abf8fca": true, "": true} {
		l := NewLinter(t.Context(), nil, commandbuild.StoreFunc(func(_, _ string) (*fleet.DefinitionView, error) { return v, nil }))
		l.nodes = func() ([]fleet.NodeView, error) { return []fleet.NodeView{{AgentVersion: version}}, nil }
		if got := l.Add("web", a, definitions.File{}).UnsafeCheck(); (len(got) > 0) != unsafe {
			t.Errorf("version %q: %v", version, got)
		}
	}
}
