package consensus

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cluster/crosscheck"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/warning"
)

// TestStatesAreCompared modifies a voter's state outside the log. Every voter must report it
// within about a minute, and the warning must clear once that voter replays its log.
func TestStatesAreCompared(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		named := func() (by []string) {
			for _, name := range []string{"n1", "n2", "n3"} {
				for _, w := range f.Nodes[name].LocalStatus().Warnings {
					if w.Code == warning.VoterStateDiffers.Code && strings.HasPrefix(w.Message, "the state of n2 differs") && w.Remedy != "" {
						by = append(by, name)
					} else if w.Code == warning.VoterStateDiffers.Code {
						t.Errorf("%s warns: %s", name, w.Message)
					}
				}
			}
			return by
		}
		time.Sleep(5 * time.Minute)
		if by := named(); by != nil {
			t.Errorf("%v say that a state differs, and none does", by)
		}
		if of := f.Nodes["n1"].Voter().Checks.Compared(); of != 3 {
			t.Errorf("the last comparison was of %d voters, want one of three", of)
		}
		txn := f.Nodes["n2"].Voter().Store().Write()
		row := *txn.Node(f.Nodes["n4"].ID())
		row.Labels = map[string]string{"role": "db"}
		txn.PutNode(&row)
		txn.Commit()
		began := time.Now()
		for len(named()) < 3 && time.Since(began) < 5*time.Minute {
			time.Sleep(time.Second)
		}
		took := time.Since(began)
		t.Logf("named by all after %v", took)
		if took > crosscheck.MarkEvery+crosscheck.StatesTime {
			t.Errorf("named by %v after %v, want all within %v", named(), took, crosscheck.MarkEvery+crosscheck.StatesTime)
		}
		if f.AwaitLeader() == "n2" {
			t.Error("a voter whose state differs leads on")
		}
		f.Crash("n2")
		f.Start("n2")
		f.AwaitReady("n2")
		time.Sleep(2*crosscheck.MarkEvery + crosscheck.StatesTime)
		if by := named(); by != nil {
			t.Errorf("%v say that a state differs after a restart", by)
		}
	})
}
