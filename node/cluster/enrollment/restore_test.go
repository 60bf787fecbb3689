package enrollment

import (
	"os"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/transport"
)

func TestRestoreRefusesToReplaceRunningVoter(t *testing.T) {
	f := newLostFleet(t)
	original := f.newTransport("10.0.0.1", f.quorumCert(), nil)
	original.Listener(transport.API)
	f.run(original.Run)
	r := newBlindRecovery(t, f)

	_, err := r.restore(0)
	testcheck.Error(t, err, fleet.Conflict, "host1 is still running")

	r.force = true
	_, err = r.restore(0)
	testcheck.NoError(t, err)
}

func TestRestoreOnDamagedHost(t *testing.T) {
	for _, name := range []string{"fleet.json", "trust.json", "keys/agent.key"} {
		t.Run(name, func(t *testing.T) { restoreWithEmptyFile(t, name) })
	}
}

func restoreWithEmptyFile(t *testing.T, name string) {
	f := newLostFleet(t)
	testcheck.NoError(t, os.Truncate(f.dir.File(name), 0))

	_, err := RestoreFleet(t.Context(), RestoreOptions{
		DataDir: f.options.DataDir,
		Backup:  f.backup,
		Root:    f.root,
		File:    f.file,
		Now:     time.Now,
		Dial:    f.net.Host("10.0.0.9").DialContext,
		Confirm: func(*Recoverable) error {
			t.Error("a dry run would have passed")
			return nil
		},
	})
	if hint := fleet.HintOf(err); !strings.Contains(hint, "--with-keys") {
		t.Errorf("got %v, with the hint %q", err, hint)
	}
}

// Anyone can sign a backup. If the fleet never knew the signer's key, a restore needs --force.
func TestRestoreRefusesAnUnknownSigner(t *testing.T) {
	f := newLostFleet(t)
	f.backup.Signature.Key = fleet.PublicKey{1}
	r := newBlindRecovery(t, f)

	_, err := r.restore(0)
	testcheck.Error(t, err, fleet.Denied, "did not belong to any operator or voter")

	r.force = true
	_, err = r.restore(0)
	testcheck.NoError(t, err)
}
