package node

import (
	"os"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

var restoreHint = regexp.MustCompile(`move (\S+) away, and .*fleet backup restore`)

func TestOnlyVoterFollowsRestoreHints(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newDamageFixture(t, 1, "n1")
		defer f.stopAll()
		f.surviveByRestore("quorum/raft.db")
		f.surviveByRestore("keys/agent.key", spareOf("agent.key"))
		f.surviveByRestore("trust.json", spareOf("trust.json"))
	})
}

// surviveByRestore empties files of the victim, and follows the hint to restore a backup.
func (f *damageFixture) surviveByRestore(names ...string) {
	saved, _ := (&windowFleet{simulation: f.simulation}).backup()
	keys, err := f.nodes[f.victim].self.Dir().HostParts()
	testcheck.NoError(f.t, err)
	saved.Parts = keys

	f.crash(f.victim)
	for _, name := range names {
		f.damageFile(f.victim, name, "empty")
	}
	fromDoctor := f.problemsOf(f.victim)[0].Remedy
	err = f.tryStart(f.victim)
	fromAgent := fleet.HintOf(err)
	if err == nil {
		fromAgent = f.votingHint(f.victim)
		f.crash(f.victim)
	}
	match := restoreHint.FindStringSubmatch(fromAgent)
	if match == nil || fromAgent != fromDoctor {
		f.t.Fatalf("%v: the agent advises %q, and doctor %q", names, fromAgent, fromDoctor)
	}

	testcheck.NoError(f.t, os.RemoveAll(match[1]))
	file, root := f.rootKey()
	_, err = enrollment.RestoreFleet(f.t.Context(), enrollment.RestoreOptions{
		DataDir: f.data(f.victim),
		Backup:  saved,
		Root:    root,
		File:    file,
		Confirm: func(*enrollment.Recoverable) error { return nil },
		Now:     f.clock(f.victim),
		Dial:    f.hosts[f.victim].DialContext,
	})
	testcheck.NoError(f.t, err)

	f.start(f.victim)
	time.Sleep(time.Minute) // until the other host has followed
	f.runEverywhere()
}
