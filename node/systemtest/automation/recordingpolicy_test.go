package node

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
	"fleet/node/spec/warning"
)

func TestRecordingPolicy(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 3, 1, simulationOptions{}, func(f *stateFleet) {
		c, voters := f.client(), []string{"n1", "n2", "n3"}
		defer c.Close()
		expect := func(when, want string) {
			f.t.Helper()
			began := time.Now()
			got, err := f.nodes["n4"].ConfirmRecordingPolicies(f.t.Context())
			if took := time.Since(began); fmt.Sprint(got) != want || err != nil || took > 500*time.Millisecond {
				f.t.Errorf("%s: got %v, %v after %s; want %s", when, got, err, took, want)
			}
		}
		put := func(syslog bool) {
			_, err := sessions.PutRecordingPolicy(f.t.Context(), c, "web", fleet.RecordingPolicy{
				Labels: []fleet.LabelFilter{{Key: "role"}}, Auditors: []string{"age1mupxlej3jzc8eafj0plzefwn0y97gll2fr3yvjn0vcqqnur965sq04xr8u"}, Syslog: syslog,
			}, nil)
			testcheck.NoError(f.t, err)
		}
		put(false)
		expect("without the label", "[]")
		f.labelWeb(c, "n4")
		expect("right after labeling", "[web:1]")
		put(true)
		expect("right after a change", "[web:2]")
		time.Sleep(time.Minute)
		if warning := f.warning(warning.SessionsNotRecorded.Code); warning != "" {
			f.t.Errorf("unexpected warning: %s", warning)
		}

		id := f.id("n4")
		f.crash("n4")
		time.Sleep(time.Second)
		for _, name := range voters { // simulate a heartbeat from a 0.2.0 agent
			f.nodes[name].seen.Record(id, presence.Seen{LastSeen: f.nodes[name].Now()})
		}
		if warning := f.warning(warning.SessionsNotRecorded.Code); !strings.Contains(warning, "n4: the agent needs an upgrade") {
			f.t.Errorf("the warning about an earlier release is %q", warning)
		}

		f.net.Isolate(f.hosts["n4"])
		f.start("n4")
		if got := fmt.Sprint(f.nodes["n4"].RecordingPolicies()); got != "[web:2]" {
			f.t.Errorf("after a restart without voters: %s", got)
		}
		f.net.HealAll()
		time.Sleep(time.Minute)
		for _, name := range voters {
			if name != f.leader() {
				f.net.Isolate(f.hosts[name])
				break
			}
		}
		expect("with a silent voter", "[web:2]")
		f.net.HealAll()
		time.Sleep(time.Minute)
		_, err := definitions.Remove(f.t.Context(), c, fleet.RecordingPolicyType, []string{"web"})
		testcheck.NoError(f.t, err)
		expect("right after the removal", "[]")
	})
}
