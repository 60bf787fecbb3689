package enrollment

import (
	"math"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// blindRecovery is an empty machine with its own copy of the root key. It learns of no other recovery.
type blindRecovery struct {
	lost    *lostFleet
	dataDir string
	file    *identity.RootKeyFile
	force   bool
}

func newBlindRecovery(t *testing.T, f *lostFleet) *blindRecovery {
	r := &blindRecovery{lost: f, dataDir: filepath.Join(t.TempDir(), "data")}
	f.backup.Parts = must[map[string][]byte](t)(f.dir.HostParts())

	keyCopy := filepath.Join(t.TempDir(), "root.key")
	testcheck.NoError(t, os.WriteFile(keyCopy, must[[]byte](t)(os.ReadFile(f.file.Path)), 0o600))
	r.file = must[*identity.RootKeyFile](t)(identity.ReadRootKeyFile(keyCopy))
	return r
}

// restore restores on an empty machine whose clock is off by skew.
func (r *blindRecovery) restore(skew time.Duration) (*Recovered, error) {
	return RestoreFleet(r.lost.t.Context(), RestoreOptions{
		DataDir: r.dataDir,
		Backup:  r.lost.backup,
		Root:    r.lost.root,
		File:    r.file,
		Force:   r.force,
		Now:     func() time.Time { return time.Now().Add(skew) },
		Dial:    r.lost.net.Host("10.0.0.9").DialContext,
		Confirm: func(*Recoverable) error { return nil },
	})
}

func TestNewestRecoveryWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLostFleet(t)
		f.createLog()
		first, second := newBlindRecovery(t, f), newBlindRecovery(t, f)
		const force = false

		recovered := must[*Recovered](t)(f.recover(force))
		time.Sleep(time.Second)
		restored := must[*Recovered](t)(first.restore(0))
		time.Sleep(time.Second)
		restoredAgain := must[*Recovered](t)(second.restore(0))
		time.Sleep(time.Hour)
		recoveredAgain := must[*Recovered](t)(f.recover(force))

		// Versions must rise too, or the key copy of an earlier recovery would reject the fleet.
		previous := recovered
		for _, next := range []*Recovered{restored, restoredAgain, recoveredAgain} {
			if next.Epoch <= previous.Epoch || next.TrustVersion <= previous.TrustVersion {
				t.Errorf("trust.json %d.%d follows %d.%d", next.Epoch, next.TrustVersion, previous.Epoch, previous.TrustVersion)
			}
			previous = next
		}
	})
}

func TestRestoreChecksTheClock(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, c := range map[string]struct {
		skew       time.Duration
		idle       time.Duration // between the last change and the backup
		knownEpoch uint32
		force      bool
		want       string // the error, if any
	}{
		"behind the log":               {skew: -time.Hour, want: "the last change was committed at"},
		"behind the backup":            {idle: year, want: "the backup was made at"},
		"old backup":                   {skew: 2 * year},
		"far ahead":                    {skew: 20 * year, want: "years after"},
		"far ahead, forced":            {skew: 20 * year, force: true},
		"beyond any epoch":             {skew: 200 * year, force: true, want: "too late for an epoch"},
		"after a clock that was ahead": {knownEpoch: 3_000_000_000},
		"after the last epoch":         {knownEpoch: math.MaxUint32, want: "no higher one"},
	} {
		check := func(t *testing.T) {
			r := newBlindRecovery(t, newLostFleet(t))
			r.force = c.force
			r.file.Epoch = c.knownEpoch
			r.lost.backup.Signature.Made = time.Now().Add(c.idle).Unix()

			done, err := r.restore(c.skew)
			if c.want != "" {
				testcheck.Error(t, err, fleet.Conflict, c.want)
				return
			}
			testcheck.NoError(t, err)
			if done.Epoch <= c.knownEpoch {
				t.Errorf("epoch %d follows %d", done.Epoch, c.knownEpoch)
			}
		}
		t.Run(name, func(t *testing.T) { synctest.Test(t, check) })
	}
}
