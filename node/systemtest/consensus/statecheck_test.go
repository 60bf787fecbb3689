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

		// named returns the voters that warn about n2's state. No voter may blame another.
		named := func() (by []string) {
			for _, name := range []string{"n1", "n2", "n3"} {
				for _, w := range f.Nodes[name].LocalStatus().Warnings {
					if w.Code != warning.VoterStateDiffers.Code {
						continue
					}
					if strings.HasPrefix(w.Message, "the state of n2 differs") && w.Remedy != "" {
						by = append(by, name)
					} else {
						t.Errorf("%s warns of %+v, want it to name n2 and a remedy", name, w)
					}
				}
			}
			return by
		}

		time.Sleep(5 * time.Minute)
		if by := named(); by != nil {
			t.Errorf("%v say that a state differs, want none in a healthy fleet", by)
		}
		if of := f.Nodes["n1"].Voter().Checks.Compared(); of != 3 {
			t.Errorf("the last comparison was of %d voters, want 3", of)
		}

		// Change a label in n2's state only.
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
			t.Error("n2 leads although its state differs, want another leader")
		}

		f.Crash("n2")
		f.Start("n2")
		f.AwaitReady("n2")
		time.Sleep(2*crosscheck.MarkEvery + crosscheck.StatesTime)
		if by := named(); by != nil {
			t.Errorf("%v say that a state differs after n2 restarted, want none", by)
		}
	})
}
