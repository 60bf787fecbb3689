package params

import (
	"fmt"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

func TestLostHistoryMayHideExposedValues(t *testing.T) {
	const lastExposed = 1
	version := func(n uint32, key int) fleet.DefinitionView {
		return fleet.DefinitionView{Version: n, Attributes: map[string]string{
			definition.ParameterType: definition.TypeSecureString,
			definition.ParameterKey:  fmt.Sprint(key),
		}}
	}
	type history = []fleet.DefinitionView

	for name, c := range map[string]struct {
		versions history
		want     bool
	}{
		"complete":                         {history{version(1, 1), version(2, 2)}, false},
		"created after the exposure":       {history{version(1, 2)}, false},
		"removed and stored again":         {history{version(3, 2)}, true},
		"pushed out beside a label":        {history{version(1, 1), version(50, 2)}, true},
		"the last exposed version is kept": {history{version(50, 1), version(51, 2)}, false},
		"only later versions are lost":     {history{version(1, 1), version(2, 2), version(50, 2)}, false},
	} {
		if got := mayHaveLostExposed(c.versions, lastExposed); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
