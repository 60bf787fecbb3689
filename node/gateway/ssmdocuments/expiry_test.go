package ssmdocuments

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/gateway/objects"
)

func TestVersionInUseHasNotExpired(t *testing.T) {
	onVoters := func() (map[string]bool, error) { return map[string]bool{"shop:2": false}, nil }
	e := &expiry{kind: objects.Package, byDefault: 3, onVoters: onVoters}
	for version, expired := range map[uint32]bool{1: true, 2: false, 3: false, 40: false} {
		err := e.check(&fleet.DefinitionView{Name: "shop", Version: version, Newest: 40})
		if (err != nil) != expired {
			t.Errorf("version %d: got %v", version, err)
		}
	}
}
