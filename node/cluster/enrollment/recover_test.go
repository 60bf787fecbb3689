package enrollment

import (
	"os"
	"strings"
	"testing"
	"time"

	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// lostFleet is a world whose only voter is stopped and has no log.
type lostFleet struct {
	*world
	file   *identity.RootKeyFile
	root   identity.PrivateKey
	backup *backup.Backup // signed by the voter

	survivorTrust []byte // what the only reachable host returns
}

func newLostFleet(t *testing.T) *lostFleet {
	network := memnet.New(1)
	t.Cleanup(network.Close)

	f := &lostFleet{world: newWorld(t, network)}
	var err error
	f.file, f.root, err = identity.OpenRootKeyFile(f.options.RootKeyPath, nil)
	testcheck.NoError(t, err)

	voter := must[*Identity](t)(f.dir.LoadIdentity(Quorum))
	f.backup = &backup.Backup{FSM: f.fsm, Signature: identity.FileSignature{Operator: "ada", Key: voter.Key.Public(), Made: time.Now().Unix()}}
	return f
}

// startSurvivor starts an ordinary host at the only address that the state has.
func (f *lostFleet) startSurvivor() {
	f.serve("10.0.0.1", nil, f.agentCert(), func(c *ServerConfig) {
		c.Enrol, c.Issuing = nil, nil
		c.SwapTrust = func([]byte) []byte { return f.survivorTrust }
	})
}

// replaceVoter gives the survivor a trust.json that a copy of the root key file has signed.
func (f *lostFleet) replaceVoter() {
	other := fleet.NodeIDOf(testKey('A', 2).Public())
	f.survivorTrust = must[[]byte](f.t)(identity.SignTrust(f.root, identity.Trust{
		Fleet: f.result.Fleet, Epoch: 1, Version: 2, K: 1,
		Voters:  []identity.TrustVoter{{Node: other, Key: testKey('Q', 2).Public()}},
		Issuers: []identity.TrustIssuer{{Node: other, Key: testKey('I', 2).Public()}},
	}))
}

func (f *lostFleet) forgeLabel() {
	txn := f.fsm.Store().Write()
	node := *txn.Node(f.result.Node)
	node.Labels = map[string]string{"tier": "1"}
	txn.PutNode(&node)
	txn.Commit()
}

func (f *lostFleet) createLog() {
	last := &entry.Features{Stamp: time.Now().UnixNano(), Level: entry.Level6}
	testcheck.NoError(f.t, quorum.CreateFrom(f.dir.File("quorum"), f.result.Node, f.index, f.fsm.WriteState, raftfsm.New(f.result.Fleet), last, time.Now()))
}

func (f *lostFleet) recover(force bool) (*Recovered, error) {
	return RecoverFleet(f.t.Context(), RecoverOptions{
		DataDir: f.options.DataDir, Root: f.root, File: f.file, Force: force,
		Now: time.Now, Dial: f.net.Host("10.0.0.9").DialContext, Confirm: func(*Recoverable) error { return nil },
	})
}

// wantUnproven checks that the report contains want, or is empty if want is.
func (f *lostFleet) wantUnproven(done *Recovered, want string) {
	f.t.Helper()
	got := strings.Join(done.Unproven, "\n")
	if !strings.Contains(got, want) || (want == "" && got != "") {
		f.t.Errorf("reported %q, want %q", got, want)
	}
}

func TestRestoreNamesWhatIsUnproven(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*lostFleet)
		want   string
	}{
		{"honest", func(*lostFleet) {}, ""},
		{"unsigned label", (*lostFleet).forgeLabel, "label tier=1 on host1"},
		{"removed voter", (*lostFleet).replaceVoter, "no longer a voter's"},
		{"newer root key file", func(f *lostFleet) { f.file.TrustShown = 2 }, "may no longer be a voter"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newLostFleet(t)
			c.change(f)
			f.startSurvivor()

			done, err := RestoreFleet(t.Context(), RestoreOptions{
				DataDir: f.options.DataDir, Backup: f.backup, Root: f.root, File: f.file,
				Now: time.Now, Dial: f.net.Host("10.0.0.9").DialContext, Confirm: func(*Recoverable) error { return nil },
			})
			testcheck.NoError(t, err)
			f.wantUnproven(done, c.want)
		})
	}
}

func TestRecoverReviewsUnconfirmedState(t *testing.T) {
	f := newLostFleet(t)
	f.forgeLabel()
	f.createLog()
	f.startSurvivor()
	f.wantUnproven(must[*Recovered](t)(f.recover(false)), "")

	testcheck.NoError(t, os.WriteFile(f.dir.File(UnconfirmedFile), nil, 0o600))
	f.wantUnproven(must[*Recovered](t)(f.recover(false)), "label tier=1 on host1")
}

func TestRecoverWithNewerTrustElsewhere(t *testing.T) {
	f := newLostFleet(t)
	f.createLog()
	f.replaceVoter()
	f.startSurvivor()

	_, err := f.recover(false)
	testcheck.Error(t, err, fleet.Conflict, "this host is out of date")

	must[*Recovered](t)(f.recover(true))
	next := must[*identity.Trust](t)(f.dir.Trust(f.result.Root))
	if !next.HasVoter(f.result.Node) || !next.Issuer(testKey('I', 2).Public(), time.Now()) {
		t.Errorf("trust.json lacks this voter, or the issuing key of version 2: %+v", next)
	}
}
