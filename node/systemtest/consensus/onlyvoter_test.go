package consensus

import (
	"os"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

var restoreHint = regexp.MustCompile(`move (\S+) away, and .*fleet backup restore`)

// The only voter loses files that no other host can replace. The agent and doctor both advise a
// restore, and following that advice brings the fleet back.
func TestOnlyVoterFollowsRestoreHints(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newDamageFixture(t, 1, "n1")
		defer f.StopAll()
		f.surviveByRestore("quorum/raft.db")
		f.surviveByRestore("keys/agent.key", sim.SpareOf("agent.key"))
		f.surviveByRestore("trust.json", sim.SpareOf("trust.json"))
	})
}

// surviveByRestore empties files of the victim, and follows the hint to restore a backup.
func (f *damageFixture) surviveByRestore(names ...string) {
	saved, _ := f.Backup()
	keys, err := f.Nodes[f.victim].Self.Dir().HostParts()
	testcheck.NoError(f.T, err)
	saved.Parts = keys

	f.Crash(f.victim)
	for _, name := range names {
		f.DamageFile(f.victim, name, "empty")
	}
	fromDoctor := f.DamagedFiles(f.victim)[0].Remedy
	err = f.TryStart(f.victim)
	fromAgent := fleet.HintOf(err)
	if err == nil {
		fromAgent = f.VotingHint(f.victim)
		f.Crash(f.victim)
	}
	match := restoreHint.FindStringSubmatch(fromAgent)
	if match == nil || fromAgent != fromDoctor {
		f.T.Fatalf("%v: the agent advises %q, and doctor %q; want the same advice to restore a backup", names, fromAgent, fromDoctor)
	}

	testcheck.NoError(f.T, os.RemoveAll(match[1]))
	file, root := f.RootKey()
	_, err = enrollment.RestoreFleet(f.T.Context(), enrollment.RestoreOptions{
		DataDir: f.DataDir(f.victim),
		Backup:  saved,
		Root:    root,
		File:    file,
		Confirm: func(*enrollment.Recoverable) error { return nil },
		Now:     f.Clock(f.victim),
		Dial:    f.Hosts[f.victim].DialContext,
	})
	testcheck.NoError(f.T, err)

	f.Start(f.victim)
	time.Sleep(time.Minute) // until the other host has followed
	f.runEverywhere()
}
