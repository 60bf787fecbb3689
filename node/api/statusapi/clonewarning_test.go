package statusapi

import (
	"strings"
	"testing"

	"fleet/node/api/clusterview"
	"fleet/node/fleet"
	"fleet/node/identity"
)

// A restored voter is a copy of the original, but must not be the machine that is purged.
func TestCloneWarningSparesRestoredVoter(t *testing.T) {
	for _, c := range []struct {
		epoch uint32
		host  fleet.NodeID
		want  string
	}{
		{epoch: 1, host: "voter", want: "on the copy"},
		{epoch: 2, host: "other", want: "on the copy"},
		{epoch: 2, host: "voter", want: "run fleet status on each machine; if one reports that another machine now votes as web1"},
	} {
		var cluster clusterview.View
		cluster.Quorum.Trust = &identity.Trust{Epoch: c.epoch, Voters: []identity.TrustVoter{{Node: "voter"}}}

		got := cloneWarning(&cluster, &fleet.Node{ID: c.host, Name: "web1"}, []string{"192.0.2.1", "192.0.2.2"})
		if got.Code != fleet.WarnCloned || !strings.HasPrefix(got.Remedy, c.want) {
			t.Errorf("%s in epoch %d: %+v", c.host, c.epoch, got)
		}
	}
}
