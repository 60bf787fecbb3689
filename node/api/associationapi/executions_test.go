package associationapi

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
)

var midnight = time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)

// hourlyHistory is the history of an association whose hosts run it once in each hour after midnight.
type hourlyHistory struct {
	*history
	timetable *association.Timetable
}

func newHourlyHistory(t *testing.T, expression string) hourlyHistory {
	timetable, err := association.TimetableOf(association.Schedule{Expression: expression}, association.ScheduleOrigin)
	testcheck.NoError(t, err)

	versions := map[uint32]versionContent{1: {timetable: timetable}}
	return hourlyHistory{newHistory("fleet", "web", versions, midnight.Add(1000*time.Hour)), timetable}
}

// answer returns a host's runs, newest first. Each letter is an hour: in sync, failed, or "-" for no run.
func (h hourlyHistory) answer(host fleet.NodeID, hours string) *rpc.RunsResponse {
	answer := &rpc.RunsResponse{}
	for hour, letter := range hours {
		due := h.timetable.Next(host, h.name, midnight.Add(time.Duration(hour)*time.Hour-1))
		started := fleet.InstantOf(due.Add(40 * time.Second).UnixNano()) // it waited for another association
		if status := map[rune]fleet.SyncStatus{'s': fleet.SyncInSync, 'f': fleet.SyncFailed}[letter]; status != "" {
			answer.Runs = append(answer.Runs, fleet.AssociationRun{Version: 1, Started: started, Ended: started + 1, Status: status})
		}
	}
	slices.Reverse(answer.Runs)
	return answer
}

func (h hourlyHistory) ran(host fleet.NodeID, hours string) {
	h.add(&fleet.Node{ID: host}, h.answer(host, hours), "")
}

// summary returns "SUCCEEDED/FAILED/UNKNOWN" for each execution, oldest first.
func (h hourlyHistory) summary() string {
	var parts []string
	for _, e := range slices.Backward(h.list()) {
		parts = append(parts, fmt.Sprintf("%d/%d/%d", e.Hosts.InSync, e.Hosts.Failed, e.Hosts.Unknown))
	}
	return strings.Join(parts, " ")
}

// Host a succeeds for three hours. What host b did decides the counts of each hour's execution.
func TestRunsAreGroupedByScheduledTime(t *testing.T) {
	b := &fleet.Node{ID: "b"}
	for name, c := range map[string]struct {
		addB func(h hourlyHistory)
		want string
	}{
		"it failed once": {func(h hourlyHistory) { h.ran("b", "sfs") }, "2/0/0 1/1/0 2/0/0"},
		"it missed one":  {func(h hourlyHistory) { h.ran("b", "s-s") }, "2/0/0 1/0/1 2/0/0"},
		"it is offline":  {func(h hourlyHistory) { h.add(b, &rpc.RunsResponse{}, "offline") }, "1/0/1 1/0/1 1/0/1"},

		"it is too old to say when it began": {func(h hourlyHistory) { h.ran("b", "--s") }, "1/0/1 1/0/1 2/0/0"},
		"it got the association later": {func(h hourlyHistory) {
			answer := h.answer("b", "--s")
			answer.Began = answer.Runs[0].Started
			h.add(b, answer, "")
		}, "1/0/0 1/0/0 2/0/0"},
		"a second run does not hide its failure": {func(h hourlyHistory) {
			answer := h.answer("b", "ssf")
			again := answer.Runs[0]
			again.Started, again.Status = again.Started+60, fleet.SyncInSync
			answer.Runs = slices.Insert(answer.Runs, 0, again)
			h.add(b, answer, "")
		}, "2/0/0 2/0/0 1/1/0 1/0/0"},
		"its runs are a rollout, of a removed version, and still open": {func(h hourlyHistory) {
			answer := h.answer("b", "sss")
			answer.Runs[2].Rollout, answer.Runs[1].Version, answer.Runs[0].Ended = true, 7, 0
			h.add(b, answer, "")
		}, "1/0/1 1/0/1 1/0/1"},
		"it reports impossible times": {func(h hourlyHistory) {
			answer := h.answer("b", "sss")
			answer.Runs[2].Started, answer.Runs[1].Started, answer.Runs[0].Started = -1, fleet.Instant(math.NaN()), 1e300
			answer.Began = 1e300
			h.add(b, answer, "")
		}, "1/0/1 1/0/1 1/0/1"},
	} {
		for _, schedule := range []string{"rate(1 hour)", "cron(0 * * * ? *)"} {
			h := newHourlyHistory(t, schedule)
			h.ran("a", "sss")

			c.addB(h)

			if got := h.summary(); got != c.want {
				t.Errorf("%s, with %s: got %s, want %s", name, schedule, got, c.want)
			}
		}
	}
}

// A host runs an association half an hour after it was due, as after a boot. That is an execution of
// its own, in which the other hosts are not expected.
func TestUnscheduledRunIsAnExecutionOfItsOwn(t *testing.T) {
	for _, schedule := range []string{"rate(1 hour)", "cron(0 * * * ? *)"} {
		h := newHourlyHistory(t, schedule)
		h.ran("a", "")
		late := h.answer("b", "f")
		late.Runs[0].Started += 30 * 60
		h.add(&fleet.Node{ID: "b"}, late, "")

		got, exists := h.find(h.list()[0].ExecutionId)

		if !exists || got.Scheduled || len(got.Results) != 1 || got.Results[0].Status != fleet.SyncFailed {
			t.Errorf("%s: got %+v, want an unscheduled execution with only the failure of b", schedule, got)
		}
	}
}

// A host keeps failures longer than successes. They stay listed beyond the newest executions.
func TestOldFailuresStayListed(t *testing.T) {
	h := newHourlyHistory(t, "rate(1 hour)")
	h.ran("a", "f"+strings.Repeat("s", fleet.KeptHostRuns+10))

	want := "0/1/0" + strings.Repeat(" 1/0/0", fleet.KeptHostRuns)
	if got := h.summary(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// A host failed around the time of an execution, and is no longer a target. That does not count if it
// ran a deleted association of the same name, whose version numbers were not reused.
func TestFailureOfADeletedNamesakeDoesNotCount(t *testing.T) {
	for version, want := range map[uint32]string{1: "1/0/1", 7: "1/0/0"} {
		h := newHourlyHistory(t, "rate(1 hour)")
		h.ran("a", "s")
		h.failures = map[fleet.NodeID][]inventorydb.FailurePeriod{"b": {{Version: version, From: midnight, Until: midnight.Add(24 * time.Hour)}}}

		if got := h.summary(); got != want {
			t.Errorf("with a failure of version %d: got %s, want %s", version, got, want)
		}
	}
}
