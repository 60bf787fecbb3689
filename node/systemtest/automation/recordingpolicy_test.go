package automation

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
	"fleet/node/operator/sessions"
	"fleet/node/peer/presence"
	"fleet/node/sim"
	"fleet/node/spec/warning"
)

// A host that confirms its recording policies gets every change at once, even while a voter is
// silent, and remembers them across a restart.
func TestRecordingPolicy(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 3, 1, sim.Options{}, func(f *stateFleet) {
		c, voters := f.Client(), []string{"n1", "n2", "n3"}
		defer c.Close()
		expect := func(when, want string) {
			f.T.Helper()
			began := time.Now()
			got, err := f.Nodes["n4"].ConfirmRecordingPolicies(f.T.Context())
			if took := time.Since(began); fmt.Sprint(got) != want || err != nil || took > 500*time.Millisecond {
				f.T.Errorf("%s: got %v, %v after %s; want %s within 500ms", when, got, err, took, want)
			}
		}
		put := func(syslog bool) {
			_, err := sessions.PutRecordingPolicy(f.T.Context(), c, "web", fleet.RecordingPolicy{
				Labels:   []fleet.LabelFilter{{Key: "role"}},
				Auditors: []string{"age1mupxlej3jzc8eafj0plzefwn0y97gll2fr3yvjn0vcqqnur965sq04xr8u"},
				Syslog:   syslog,
			}, nil)
			testcheck.NoError(f.T, err)
		}

		put(false)
		expect("without the label", "[]")
		f.LabelAsWeb(c, "n4")
		expect("right after labeling", "[web:1]")
		put(true)
		expect("right after a change", "[web:2]")
		time.Sleep(time.Minute)
		if warning := f.Warning(warning.SessionsNotRecorded.Code); warning != "" {
			f.T.Errorf("got the warning %q, want none while the host records", warning)
		}

		// Status warns about a host that is too old to record.
		id := f.ID("n4")
		f.Crash("n4")
		time.Sleep(time.Second)
		for _, name := range voters { // simulate a heartbeat from a 0.2.0 agent
			f.Nodes[name].Seen.Record(id, presence.Seen{LastSeen: f.Nodes[name].Now()})
		}
		if warning := f.Warning(warning.SessionsNotRecorded.Code); !strings.Contains(warning, "n4: the agent needs an upgrade") {
			f.T.Errorf("got the warning %q, want one that n4 needs an upgrade", warning)
		}

		f.Net.Isolate(f.Hosts["n4"])
		f.Start("n4")
		if got := fmt.Sprint(f.Nodes["n4"].RecordingPolicies()); got != "[web:2]" {
			f.T.Errorf("after a restart without voters: got %s, want [web:2]", got)
		}

		f.Net.HealAll()
		time.Sleep(time.Minute)
		for _, name := range voters {
			if name != f.Leader() {
				f.Net.Isolate(f.Hosts[name])
				break
			}
		}
		expect("with a silent voter", "[web:2]")

		f.Net.HealAll()
		time.Sleep(time.Minute)
		_, err := definitions.Remove(f.T.Context(), c, fleet.RecordingPolicyType, []string{"web"})
		testcheck.NoError(f.T, err)
		expect("right after the removal", "[]")
	})
}
