package enrollment

import (
	"os"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestHostPartsOmitVoterKeys(t *testing.T) {
	parts := must[map[string][]byte](t)(newLostFleet(t).dir.HostParts())
	for _, name := range []string{"host/keys/quorum.key", "host/keys/issuer.key"} {
		if parts[name] != nil {
			t.Errorf("a scheduled backup would contain %s", name)
		}
	}
}

func TestHostPartsRejectDamagedFiles(t *testing.T) {
	for _, name := range hostFiles {
		t.Run(name, func(t *testing.T) {
			dir := newLostFleet(t).dir
			testcheck.NoError(t, os.Truncate(dir.File(name), 0))
			_, err := dir.HostParts()
			testcheck.Error(t, err, fleet.Corrupt, "cannot be backed up")
		})
	}
}
