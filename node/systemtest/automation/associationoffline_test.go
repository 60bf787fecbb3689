package automation

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/secrets"
	"fleet/node/sim"
	"fleet/node/spec/definition"
)

// grantSecret stores a secret that every host may read.
func (f *stateFleet) grantSecret(name string) {
	f.T.Helper()
	c, err := client.Open(f.T.Context(), f.Credential, client.Options{
		Dial: f.OperatorHost.DialContext, Now: f.Clock(sim.Operator), KeepTrust: func(fleet.PublicKey, *identity.Trust) {},
	})
	testcheck.NoError(f.T, err)
	defer c.Close()

	key, err := c.SecretKey(f.T.Context())
	testcheck.NoError(f.T, err)
	sealed, err := secrets.Seal(key, name, []byte("value"))
	testcheck.NoError(f.T, err)

	f.Define(definition.Parameter, client.Change{Content: sealed, DefineItem: fleet.DefineItem{
		Name:       name,
		Attributes: map[string]string{definition.ParameterType: definition.TypeSecureString, definition.ParameterKey: fmt.Sprint(key.N)},
	}})
	everyone := &fleet.ReadGrant{Readers: []fleet.Reader{{}}}
	f.Define(fleet.GrantType, client.Change{DefineItem: fleet.DefineItem{Name: name}, Content: everyone.Encode()})
}

// TestThirtyDaysOffline isolates a host until its cached secret and its certificate have
// expired. The clocks skip most of each day; package assignments tests the full duration.
func TestThirtyDaysOffline(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 1, 1, sim.Options{}, func(f *stateFleet) {
		f.grantSecret("/password")
		f.activate("plain", everyHost("changed: plain", sim.Nightly))
		f.activate("secret", f.withDocument("first step\nsecond {{ssm:/password}}", sim.Nightly))

		f.Net.Isolate(f.Hosts["n2"])
		var files int
		var size int64
		for day := 1; day <= 32; day++ {
			f.expectRuns(fmt.Sprint("day ", day), "changed: plain", 1, f.nextDay)
			if day == 22 { // the run histories are at their limit, so disk usage must stop growing
				files, size = f.stored("n2", "")
			}
		}

		if nowFiles, nowSize := f.stored("n2", ""); nowFiles > files || nowSize > size+1<<10 {
			f.T.Errorf("the data directory has %d files with %d bytes, want no more than the %d with about %d of day 22",
				nowFiles, nowSize, files, size)
		}
		if n := f.count("n2", "first step"); n != 3 {
			f.T.Errorf("the first step ran %d times, want the rollout and two days with the cached secret", n)
		}
		const noSecret = "cannot read the secret /password"
		if row := f.row("n2", "secret"); row.Status != string(fleet.SyncUnknown) || !strings.Contains(row.Reason, noSecret) {
			f.T.Errorf("without the secret: got %+v, want Unknown with %q", row, noSecret)
		}
		if row := f.row("n2", "plain"); row.Status != string(fleet.SyncCorrected) || row.RecurringDrift != "1" {
			f.T.Errorf("after daily corrections: got %+v, want Corrected with recurring drift", row)
		}
		if expiry := f.Nodes["n2"].Self.AgentCert().Leaf.NotAfter; expiry.After(f.Now()) {
			f.T.Errorf("the certificate is valid until %s, want it expired by %s", expiry, f.Now())
		}

		// Back in the network, the host recovers without help.
		f.Net.HealAll()
		f.Await(20*time.Minute, "the association with the secret runs again", func() bool {
			return f.row("n2", "secret").Status == string(fleet.SyncInSync)
		})
		c := f.Client()
		defer c.Close()
		if counts := f.CheckInvariants(f.Send(c)); counts[fleet.Success] != 2 {
			f.T.Errorf("a command afterwards: got %v, want 2 Success", counts)
		}
		f.expectRuns("a change afterwards", "changed: again", 1, func() { f.activate("plain", everyHost("changed: again", sim.Nightly)) })
	})
}
