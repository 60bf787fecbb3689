package rootrecovery

import (
	"path/filepath"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

type host struct {
	Host
	dir   string
	now   time.Time
	trust identity.Trust
}

func (*host) ID() fleet.NodeID            { return "self" }
func (*host) RootKeys() []fleet.PublicKey { return nil }
func (h *host) Trust() *identity.Trust    { return &h.trust }
func (h *host) File(name string) string   { return filepath.Join(h.dir, name) }
func (h *host) Now() time.Time            { return h.now }

func TestApprovalAfterARestart(t *testing.T) {
	key := identity.KeyFromSeed([32]byte{1})
	for name, c := range map[string]struct {
		wait    time.Duration
		version uint32
		want    bool
	}{
		"too early": {72*time.Hour - time.Second, 1, false},
		"due":       {72 * time.Hour, 1, true},
		"vetoed":    {72 * time.Hour, 2, false},
	} {
		h := &host{dir: t.TempDir(), now: time.Unix(1e9, 0), trust: identity.Trust{Version: 1}}
		_, err := Open(h).Confirm(key.Public().Text())
		testcheck.NoError(t, err)
		h.now, h.trust.Version = h.now.Add(c.wait), c.version
		if got := Open(h).Approve(key).Approval != nil; got != c.want {
			t.Errorf("%s: approved %t, want %t", name, got, c.want)
		}
	}
}
