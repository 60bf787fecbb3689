package filestore

import (
	"os"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
)

// No store has the files of a definition. The problem that fleet status quotes names the command for its type.
func TestLostFilesAdvice(t *testing.T) {
	t.Parallel()
	for typ, want := range map[string]string{
		fleet.PackageType:          "fleet package put",
		fleet.HardeningContentType: "fleet hardening content put",
		fleet.AdvisoriesType:       "fleet cve import",
		fleet.SnapshotType:         "import the bundle",
	} {
		var net rpctest.Net
		h := newHost(t, &net, 1)
		lost := rpc.StoredSet{Type: typ, Name: "lost", Manifest: fleet.Sum(nil), Stores: []fleet.NodeID{h.id}}

		err := (&reconciler{Store: h.Store, verified: time.Now()}).repair(t.Context(), &rpc.StoredSetsResponse{Sets: []rpc.StoredSet{lost}})

		testcheck.Error(t, err, fleet.NotFound, want)
	}
}

// This host's copy is damaged. Copy sends it once, and the intact copy of another store after that.
func TestCopyAfterDamage(t *testing.T) {
	t.Parallel()
	var net rpctest.Net
	h, other := newHost(t, &net, 1), newHost(t, &net, 2)
	h.upload("a")
	other.upload("a")
	testcheck.NoError(t, os.WriteFile(h.path(fileOf("a").SHA256), []byte("x"), 0o600))

	for _, want := range []string{"x", "a"} {
		var got strings.Builder
		testcheck.NoError(t, h.From([]fleet.NodeID{other.id}).Copy(t.Context(), fleet.Sum([]byte("a")), &got))
		if got.String() != want {
			t.Errorf("got %q, want %q", &got, want)
		}
	}
}
