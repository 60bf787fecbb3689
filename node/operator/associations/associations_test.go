package associations

import (
	"reflect"
	"testing"

	"fleet/node/fleet"
)

func TestGroupsAreWorstFirstAndIgnoreEarlierChanges(t *testing.T) {
	got := Groups([]fleet.AssociationHost{
		{Host: "a", Status: fleet.SyncInSync, Changes: "earlier"},
		{Host: "b", Status: fleet.SyncInSync},
		{Host: "c", Status: fleet.SyncFailed, Changes: "motd"},
	})
	want := []Group{{Status: fleet.SyncFailed, Changes: "motd", Hosts: []string{"c"}}, {Status: fleet.SyncInSync, Hosts: []string{"a", "b"}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
