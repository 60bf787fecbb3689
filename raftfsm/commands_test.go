package raftfsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
)

// results is an entry in which targets of c report these rows.
func (w *world) results(c *fleet.Command, rows ...fleet.Invocation) *entry.Results {
	return &entry.Results{Stamp: w.now, Command: c.ID, Attempt: c.Attempt, Rows: rows}
}

// command returns the current row of command n, which must exist.
func (w *world) command(n int) *fleet.Command {
	w.tb.Helper()
	c, err := w.fsm.Store().FindCommand(fleet.CommandID(uuid(n)))
	testcheck.NoError(w.tb, err)
	return c
}

// A command for all hosts is stored with its sorted targets, its deadlines and the signed request's
// fields, and every target starts as Pending.
func TestSendCommand(t *testing.T) {
	w := newWorld(t)
	w.hosts(5)
	e := w.send(1, func(r *entry.SendCommandV1) { r.Comment, r.RunAs = "hello", "www-data" })

	c := w.must(e).(*fleet.Command)

	var ids []fleet.NodeID
	for _, n := range w.fsm.Store().Nodes() {
		ids = append(ids, n.ID)
	}
	if !slices.Equal(c.Targets, ids) || !slices.IsSorted(c.Targets) || len(ids) != 5 {
		t.Errorf("targets %v; want all five hosts, sorted: %v", c.Targets, ids)
	}

	// The request allows 60 seconds for delivery and 100 for execution.
	wantSame(t, "Created", c.Created, w.now)
	wantSame(t, "NotAfter", c.NotAfter, w.now+60*second)
	wantSame(t, "Expires", c.Expires, w.now+160*second+int64(entry.ExpiryGrace))
	wantSame(t, "Open", c.Open(), true)
	wantSame(t, "Mint", c.Mint, fleet.Mint{N: 1, NotBefore: w.now})
	wantSame(t, "Attempt", c.Attempt, 1)
	wantSame(t, "Index", c.Index, w.index)

	wantSame(t, "Request", c.Request, fleet.Sum(e.Request))
	wantSame(t, "Comment", c.Comment, "hello")
	wantSame(t, "RunAs", c.RunAs, "www-data")
	wantSame(t, "Operator", c.Operator, "ada")
	wantSame(t, "DocumentVersion", c.DocumentVersion, "1")
	want := wire.MustMarshal(wire.StringMap{"a": {"1", "2"}, "commands": {"true"}})
	if !slices.Equal(c.Parameters, want) || c.ParametersDigest != fleet.Sum(want) {
		t.Errorf("parameters %x; want %x", c.Parameters, want)
	}
	wantSame(t, "document", string(w.fsm.Store().Content(c.Document)), document)

	wantSame(t, "pending targets", c.Counts[fleet.Pending], 5)
	rows := w.fsm.Store().Invocations(c.ID)
	if len(rows) != 5 || rows[4].Index != 4 || rows[4].State != fleet.Pending {
		t.Errorf("got the rows %+v, want five, the last one Pending at index 4", rows)
	}

	none := w.must(w.send(2, func(r *entry.SendCommandV1) { r.Parameters = nil })).(*fleet.Command)
	if string(none.Parameters) != "\x80" {
		t.Errorf("no parameters are %x; want an empty map", none.Parameters)
	}
}

// A command whose selector matches no host ends at once, and takes neither a mint nor a result.
func TestSendCommandWithNoMatchingHosts(t *testing.T) {
	w := newWorld(t)
	c := w.must(w.send(1, func(r *entry.SendCommandV1) {
		r.Targets = []fleet.Target{{Key: "tag:role", Values: []string{"web"}}}
	})).(*fleet.Command)

	if len(c.Targets) != 0 || c.Ended != w.now || c.Open() || len(w.fsm.Store().OpenCommands()) != 0 {
		t.Errorf("command %+v; want one that has ended", c)
	}

	w.refused(&entry.Mint{Stamp: w.now, Command: c.ID, Attempt: 1, N: 2, NotBefore: w.now}, fleet.Conflict)
	w.refused(w.results(c, fleet.Invocation{State: fleet.Success}), fleet.Invalid)
}

// An invalid command is refused with the error code that SSM uses for it, if there is one.
func TestSendCommandRefuses(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(*entry.SendCommandV1)
		more func(*entry.SendCommand)
		code string
	}{
		"unknown node": {func(r *entry.SendCommandV1) {
			r.Targets, r.InstanceIds = nil, []string{string(nodeID(44))}
		}, nil, "InvalidInstanceId"},
		"unknown target": {func(r *entry.SendCommandV1) { r.Targets[0].Values = []string{string(nodeID(44))} }, nil, "InvalidInstanceId"},
		"a node twice": {func(r *entry.SendCommandV1) {
			r.Targets, r.InstanceIds = nil, []string{string(firstNode), string(firstNode)}
		}, nil, "DuplicateInstanceId"},
		"another version":      {func(r *entry.SendCommandV1) { r.DocumentVersion = "2" }, nil, "InvalidDocumentVersion"},
		"another content":      {func(r *entry.SendCommandV1) { r.DocumentHash = fleet.Sum(nil).String() }, nil, "InvalidDocument"},
		"rate control":         {func(r *entry.SendCommandV1) { r.MaxErrors = "-1" }, nil, "ValidationException"},
		"no execution time":    {nil, func(e *entry.SendCommand) { e.ExecutionSeconds = 0 }, ""},
		"an ID that is a name": {nil, func(e *entry.SendCommand) { e.ID = "command" }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			e := w.send(1, c.edit)
			if c.more != nil {
				c.more(e)
			}

			answer := w.apply(e)
			err, ok := answer.Err.(*fleet.Error)
			if !ok || err.Code != c.code {
				t.Errorf("answered %v, %+v; want the code %q", answer.Value, answer.Err, c.code)
			}
		})
	}
}

// Four targets report, some of them repeatedly or late. A row only moves forward, its first final
// result stands, and the command ends with its last target.
func TestResults(t *testing.T) {
	w := newWorld(t)
	w.hosts(4)
	c := w.must(w.send(1, nil)).(*fleet.Command)
	row := func(index uint32, s fleet.InvocationState) fleet.Invocation {
		return fleet.Invocation{Index: index, State: s, Code: int32(s)}
	}

	// The exit code of each row is its state's number, which shows later which report was kept.
	type rows = []fleet.Invocation
	type states = []fleet.InvocationState
	for _, step := range []struct {
		name string
		in   rows
		want states // the states that Apply returns
		open bool
	}{
		{"two start", rows{row(0, ip), row(2, ip)}, states{ip, ip}, true},
		{"one succeeds", rows{row(0, ok)}, states{ok}, true},
		{"a start after its result", rows{row(0, ip)}, states{ok}, true},
		{"a second result, and a first", rows{row(0, no), row(1, no)}, states{ok, no}, true},
		{"a second start", rows{row(2, ip)}, states{ip}, true},
		{"the last two end", rows{row(2, fleet.Interrupted), row(3, und)}, states{fleet.Interrupted, und}, false},
		{"a result after the command ended", rows{row(3, ok)}, states{und}, false},
	} {
		w.now += second
		got := w.must(w.results(c, step.in...)).([]fleet.Invocation)

		for i, s := range step.want {
			if got[i].State != s || got[i].Index != step.in[i].Index || s.Final() != (got[i].Decided > 0) {
				t.Errorf("%s: row %+v; want %s", step.name, got[i], s)
			}
		}
		if open := w.command(1).Open(); open != step.open {
			t.Errorf("%s: open %v; want %v", step.name, open, step.open)
		}
	}

	// The sixth step ended the command, and the second one decided target 0.
	done := w.command(1)
	wantSame(t, "Ended", done.Ended, start+6*second)
	wantSame(t, "successful targets", done.Counts[fleet.Success], 1)
	wantSame(t, "failed targets", done.Counts[fleet.Failed], 1)
	wantSame(t, "pending targets", done.Counts[fleet.Pending], 0)
	if first := w.fsm.Store().Invocation(c.ID, 0); first.Code != int32(fleet.Success) || first.Decided != w.index-5 {
		t.Errorf("row %+v; want the first result, from entry %d", first, w.index-5)
	}
	wantSame(t, "pending targets in the row that was read at the start", c.Counts[fleet.Pending], 4)

	// A target, a shard, an attempt and a command that do not exist.
	w.refused(w.results(c, row(4, fleet.Success)), fleet.Invalid)
	w.refused(w.results(c, row(300, fleet.Success)), fleet.Invalid)
	success := rows{row(0, fleet.Success)}
	w.refused(&entry.Results{Stamp: w.now, Command: c.ID, Attempt: 2, Rows: success}, fleet.Conflict)
	w.refused(&entry.Results{Stamp: w.now, Command: fleet.CommandID(uuid(9)), Attempt: 1, Rows: success}, fleet.NotFound)
}

// Mints, which authorize new tickets, are numbered consecutively and are valid only during the command's life.
func TestMint(t *testing.T) {
	w := newWorld(t)
	c := w.must(w.send(1, nil)).(*fleet.Command)
	next := func(n uint32) *entry.Mint {
		return &entry.Mint{Stamp: w.now, Command: c.ID, Attempt: 1, N: n, NotBefore: w.now}
	}

	// The command itself is mint 1, so only 2 can follow.
	w.refused(next(1), fleet.Conflict)
	w.refused(next(3), fleet.Conflict)
	w.now += 30 * second
	if got := w.must(next(2)).(*fleet.Command); got.Mint != (fleet.Mint{N: 2, NotBefore: w.now}) || got.Index != w.index {
		t.Errorf("got the mint %+v at entry %d, want number 2 from %d at entry %d", got.Mint, got.Index, w.now, w.index)
	}
	w.refused(next(2), fleet.Conflict)

	// A mint cannot start before the command, or further ahead than clocks may differ.
	early, late := next(3), next(3)
	early.NotBefore = c.Created - 1
	late.NotBefore = w.now + int64(entry.Skew) + 1
	w.refused(early, fleet.Invalid)
	w.refused(late, fleet.Invalid)

	// An expired or finished command gets none.
	w.now = c.Expires - 1
	w.must(next(3))
	w.now = c.Expires
	w.refused(next(4), fleet.Expired)
	w.must(w.results(c, fleet.Invocation{State: fleet.Success}))
	w.refused(next(4), fleet.Conflict)
}

// A host's last refusal becomes its row's reason, unless it accepted the command.
func TestExpireRecordsRefusals(t *testing.T) {
	w := newWorld(t)
	w.hosts(3)
	c := w.must(w.send(1, nil)).(*fleet.Command)
	w.must(w.results(c, fleet.Invocation{Index: 1, State: fleet.InProgress, Code: -1, Started: 5}))

	text := strings.Repeat("x", entry.MaxSaidText)
	w.now = c.Expires + int64(entry.Skew) + 1
	said := []entry.Said{{Index: 0, Text: text}, {Index: 1, Text: text}, {Index: 99, Text: text}}
	w.must(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1, Said: said})

	rows := w.fsm.Store().Invocations(c.ID)
	if r := rows[0].Reason; !strings.HasSuffix(r, "; its last answer: "+text) || strings.Contains(r, "not reached") || len(r) > entry.MaxReason {
		t.Errorf("host 0 has the reason %q, want its last answer instead of \"not reached\", within %d bytes", r, entry.MaxReason)
	}
	wantSame(t, "reason of host 1, which accepted the command", rows[1].Reason, fleet.ReasonNotReported)
	wantSame(t, "reason of host 2, which never answered", rows[2].Reason, fleet.ReasonNotDelivered)
}

// Pending targets time out after the start deadline, and a running one after the command expires. Both
// deadlines allow for clock skew.
func TestExpire(t *testing.T) {
	w := newWorld(t)
	w.hosts(3)
	c := w.must(w.send(1, nil)).(*fleet.Command)
	w.must(w.results(c, fleet.Invocation{Index: 1, State: fleet.InProgress, Code: -1, Started: 5}))

	skew := int64(entry.Skew)
	for _, step := range []struct {
		at   int64
		want []fleet.InvocationState
	}{
		{c.NotAfter + skew, []fleet.InvocationState{fleet.Pending, fleet.InProgress, fleet.Pending}},
		{c.NotAfter + skew + 1, []fleet.InvocationState{fleet.DeliveryTimedOut, fleet.InProgress, fleet.DeliveryTimedOut}},
		{c.Expires + skew, []fleet.InvocationState{fleet.DeliveryTimedOut, fleet.InProgress, fleet.DeliveryTimedOut}},
		{c.Expires + skew + 1, []fleet.InvocationState{fleet.DeliveryTimedOut, fleet.DeliveryTimedOut, fleet.DeliveryTimedOut}},
	} {
		w.now = step.at
		w.must(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1})

		for i, r := range w.fsm.Store().Invocations(c.ID) {
			if r.State != step.want[i] {
				t.Errorf("at %d row %+v; want %s", step.at-c.Created, r, step.want[i])
			}
			if r.State.Final() && (r.Reason == "" || r.Code != -1) {
				t.Errorf("at %d row %+v; want a reason and the code -1", step.at-c.Created, r)
			}
		}
	}
	if got := w.command(1); got.Open() || got.Counts[fleet.DeliveryTimedOut] != 3 {
		t.Errorf("got %+v, want an ended command with three targets timed out", got)
	}

	hash := w.fsm.Hash()
	w.must(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 1})
	wantSame(t, "hash after a repeated Expire", w.fsm.Hash(), hash)

	w.refused(&entry.Expire{Stamp: w.now, Command: c.ID, Attempt: 2}, fleet.Conflict)
	w.refused(&entry.Expire{Stamp: w.now, Command: fleet.CommandID(uuid(9)), Attempt: 1}, fleet.NotFound)
}

// TestResultsAgainstModel compares Apply with a reference model, in which a row moves only
// forward from Pending to InProgress to a final state.
func TestResultsAgainstModel(t *testing.T) {
	testcheck.Long(t)
	const hosts = 600 // three shards
	w := newWorld(t)
	w.quick = true
	w.hosts(hosts)
	c := w.must(w.send(1, nil)).(*fleet.Command)

	// In each round, a third of one shard's targets report a random state.
	model := make([]fleet.InvocationState, hosts)
	r := rand.New(rand.NewPCG(3, 4))
	for round := 0; w.command(1).Open(); round++ {
		shard := uint32(r.IntN(3))
		e := w.results(c)
		for i := shard * fleet.ShardSize; i < min((shard+1)*fleet.ShardSize, hosts); i++ {
			if r.IntN(3) > 0 {
				continue
			}
			s := fleet.InvocationState(1 + r.IntN(10))
			e.Rows = append(e.Rows, fleet.Invocation{Index: i, State: s})
			if !model[i].Final() && (s.Final() || model[i] == fleet.Pending) {
				model[i] = s
			}
		}
		if len(e.Rows) == 0 {
			continue
		}

		for _, row := range w.must(e).([]fleet.Invocation) {
			if row.State != model[row.Index] {
				t.Fatalf("round %d: row %d is answered %s; want %s", round, row.Index, row.State, model[row.Index])
			}
		}
	}

	counts := make([]uint32, countedStates)
	for i, row := range w.fsm.Store().Invocations(c.ID) {
		counts[model[i]]++
		if row.State != model[i] || !row.State.Final() {
			t.Errorf("row %d is %s; want %s", i, row.State, model[i])
		}
	}
	if got := w.command(1).Counts; !slices.Equal(got, counts) {
		t.Errorf("counts %v; want %v", got, counts)
	}
	mustRoundTrip(t, w.fsm)
}

func TestCountsGrow(t *testing.T) {
	c := fleet.Command{Counts: make([]uint32, countedStates)}
	adjustStateCount(&c, fleet.InvocationState(12), 1)
	if fmt.Sprint(c.Counts) != "[0 0 0 0 0 0 0 0 0 0 0 0 1]" {
		t.Errorf("counts %v; want them extended to state 12, which has 1", c.Counts)
	}
}

// A snapshot cannot widen a command whose selector names nodes.
func TestSelectorsThatNameNodesAreChecked(t *testing.T) {
	ids := func(n ...int) (all []fleet.NodeID) {
		for _, i := range n {
			all = append(all, nodeID(i))
		}
		return all
	}
	named := fleet.Target{Key: "InstanceIds", Values: []string{string(nodeID(1)), string(nodeID(2))}}
	label := fleet.Target{Key: "tag:role", Values: []string{"web"}}

	for name, c := range map[string]struct {
		targets   []fleet.NodeID
		selectors []fleet.Target
		ok        bool
	}{
		"those named":              {ids(1, 2), []fleet.Target{named}, true},
		"one of those named":       {ids(1), []fleet.Target{named}, false},
		"one who is not named":     {ids(1, 3), []fleet.Target{named}, false},
		"narrowed by a label":      {ids(1), []fleet.Target{named, label}, true},
		"widened behind a label":   {ids(1, 3), []fleet.Target{label, named}, false},
		"only a label":             {ids(1, 3), []fleet.Target{label}, true},
		"all":                      {ids(1, 2, 3), []fleet.Target{{Key: "InstanceIds", Values: []string{"*"}}}, true},
		"all and, useless, a name": {ids(1, 3), []fleet.Target{{Key: "InstanceIds", Values: []string{string(nodeID(1)), "*"}}}, true},
	} {
		if err := checkSelected(c.targets, c.selectors); (err == nil) != c.ok {
			t.Errorf("%s: got %v, want accepted: %v", name, err, c.ok)
		}
	}
}
