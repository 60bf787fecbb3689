package downtime

import (
	"strings"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

// The fleet has seven hosts, with the clusters {a1, a2}, {b1, b2} and {v2, w1}. v1 and v2 are
// voters, and v1 is the leader. Like the dispatcher, the test checks each target of a command
// in order, while other commands are running.
func TestApart(t *testing.T) {
	const staged, whole = "50%", fleet.Unlimited
	type row = map[fleet.NodeID]fleet.InvocationState
	for _, c := range []struct {
		name        string
		concurrency string // rate control of the command under test
		to          string
		others      []row // earlier commands, with their hosts and progress
		later       []row
		scans       bool // the earlier commands are scans
		voterDown   bool // another voter does not answer
		want        string
	}{
		{name: "alone", concurrency: staged, to: "a1 b1", want: "a1 b1"},
		{name: "in one rollout", concurrency: staged, to: "a1 a2 b1 b2", want: "a1 b1"},
		{name: "typed for all at once", concurrency: whole, to: "a1 a2 b1 b2", want: "a1 b1"},
		{name: "another rollout is at it", concurrency: staged, to: "a2 b2", others: []row{{"a1": fleet.InProgress, "b1": fleet.Staged}}, want: "b2"},
		{name: "and was given its turn", concurrency: staged, to: "a2 b2", later: []row{{"a1": fleet.Released, "b1": fleet.Staged}}, want: "b2"},
		{name: "it is over", concurrency: staged, to: "a2 b2", others: []row{{"a1": fleet.Success, "b1": fleet.Staged}}, want: "a2 b2"},
		{name: "one host, typed before", concurrency: staged, to: "a2 b2", others: []row{{"a1": fleet.Pending}}, want: "b2"},
		{name: "one host, typed since", concurrency: staged, to: "a2 b2", later: []row{{"a1": fleet.Pending}}, want: "b2"},
		{name: "two typed for one host each", concurrency: whole, to: "a2", others: []row{{"a1": fleet.Pending}}, want: ""},
		{name: "of which the first begins", concurrency: whole, to: "a1", later: []row{{"a2": fleet.Pending}}, want: "a1"},
		{name: "the same host again", concurrency: whole, to: "a1", others: []row{{"a1": fleet.InProgress}}, want: ""},
		{name: "a scan holds nobody", concurrency: staged, to: "a2 b2", others: []row{{"a1": fleet.InProgress}}, scans: true, want: "a2 b2"},
		{name: "a percentage does not count voters", concurrency: staged, to: "a1 b1 v1 v2", want: "a1"},
		{name: "voters after all others", concurrency: staged, to: "a1 v1 v2", want: "a1"},
		{name: "then one by one, the leader last", concurrency: staged, to: "v1 v2", want: "v2"},
		{name: "unstaged, the leader last", concurrency: whole, to: "v1 v2", want: "v2"},
		{name: "unstaged, a voter after its cluster peer", concurrency: whole, to: "v2 w1", want: "w1"},
		{name: "the leader", concurrency: whole, to: "v1", want: "v1"},
		{name: "not while another is away", concurrency: whole, to: "v1", voterDown: true, want: ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			store := state.New()
			tx := store.Write()
			for id, cluster := range map[fleet.NodeID]string{"a1": "a", "a2": "a", "b1": "b", "b2": "b", "v1": "", "v2": "w", "w1": "w"} {
				tx.PutNode(&fleet.Node{ID: id, Name: string(id), Labels: map[string]string{fleet.ClusterLabel: cluster}})
			}
			tx.PutTrust(&identity.Trust{Voters: []identity.TrustVoter{{Node: "v1"}, {Node: "v2"}}})
			created := int64(0)
			command := func(concurrency, operation string, targets []fleet.NodeID, rows row) *fleet.Command {
				created++
				c := &fleet.Command{
					ID: fleet.CommandID(strings.Repeat("0", int(created))), Created: created, DocumentName: definition.PatchDocument, Targets: targets,
					Parameters: wire.MustMarshal(map[string][]string{"Operation": {operation}}), MaxConcurrency: concurrency, MaxErrors: concurrency,
				}
				shard := &state.Shard{Command: c.ID}
				for i, id := range targets {
					s, known := rows[id]
					if !known && c.Staged() {
						s = fleet.Staged
					}
					shard.Rows = append(shard.Rows, fleet.Invocation{Index: uint32(i), State: s})
				}
				tx.PutCommand(c)
				tx.PutShard(shard)
				return c
			}
			all := func(some []row) {
				for _, rows := range some {
					var targets []fleet.NodeID
					for _, id := range []fleet.NodeID{"a1", "a2", "b1", "b2"} {
						if _, is := rows[id]; is {
							targets = append(targets, id)
						}
					}
					operation := fleet.PatchInstall
					if c.scans {
						operation = fleet.PatchScan
					}
					command(staged, operation, targets, rows)
				}
			}
			all(c.others)
			var targets []fleet.NodeID
			for id := range strings.FieldsSeq(c.to) {
				targets = append(targets, fleet.NodeID(id))
			}
			asked := command(c.concurrency, fleet.PatchInstall, targets, nil)
			all(c.later)
			tx.Commit()
			turns := New(&leader{store: store, voterDown: c.voterDown})
			ask := func() string {
				held := turns.Apart(t.Context(), asked)
				var begin []string
				for _, id := range targets {
					if !held(id) {
						begin = append(begin, string(id))
					}
				}
				return strings.Join(begin, " ")
			}
			if got := ask(); got != c.want {
				t.Errorf("%q begin, want %q", got, c.want)
			}
			if got := ask(); got != c.want { // nothing was committed in between
				t.Errorf("asked again: %q begin, want %q", got, c.want)
			}
		})
	}
}

// Two commands can be evaluated concurrently, before an invocation shows that either has started.
func TestApartAtOnce(t *testing.T) {
	store := state.New()
	tx := store.Write()
	var commands []*fleet.Command
	for i, id := range []fleet.NodeID{"a1", "a2"} {
		tx.PutNode(&fleet.Node{ID: id, Name: string(id), Labels: map[string]string{fleet.ClusterLabel: "a"}})
		c := &fleet.Command{
			ID: fleet.CommandID(id), Created: int64(i + 1), DocumentName: definition.PatchDocument, Targets: []fleet.NodeID{id, "x"},
			Parameters: wire.MustMarshal(map[string][]string{"Operation": {fleet.PatchInstall}}), MaxConcurrency: "1", MaxErrors: "0",
		}
		tx.PutCommand(c)
		tx.PutShard(&state.Shard{Command: c.ID, Rows: []fleet.Invocation{{State: fleet.Staged}, {Index: 1, State: fleet.Staged}}})
		commands = append(commands, c)
	}
	tx.Commit()
	turns := New(&leader{store: store})
	first := turns.Apart(t.Context(), commands[0])
	second := turns.Apart(t.Context(), commands[1])
	if first("a1") || !second("a2") {
		t.Error("both begin")
	}
}

// A custom document can run the patch document as a step.
func TestApartNested(t *testing.T) {
	checkApart(t, `{"schemaVersion": "2.2", "mainSteps": [{"action": "fleet\u003apatch", "name": "p", "inputs": {"operation": "Install"}}]}`)
	checkApart(t, `schemaVersion: "2.2"
mainSteps:
  - {action: "aws:runDocument", name: patch, inputs: {documentType: SSMDocument, documentPath: AWS-RunPatchBaseline, documentParameters: {Operation: Install}}}
`)
}

// checkApart runs a document on two hosts of one cluster: the second must wait.
func checkApart(t *testing.T, text string) {
	t.Helper()
	content := []byte(text)
	d, err := document.Parse(content)
	if err != nil {
		t.Fatal(err)
	}
	params, err := document.Bind(d, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	store := state.New()
	tx := store.Write()
	tx.PutContent(content)
	var commands []*fleet.Command
	for i, id := range []fleet.NodeID{"a1", "a2"} {
		tx.PutNode(&fleet.Node{ID: id, Name: string(id), Labels: map[string]string{fleet.ClusterLabel: "a"}})
		c := &fleet.Command{
			ID: fleet.CommandID(id), Created: int64(i + 1), DocumentName: "mine", Document: fleet.Sum(content), Targets: []fleet.NodeID{id},
			Parameters: wire.MustMarshal(params), MaxConcurrency: fleet.Unlimited, MaxErrors: fleet.Unlimited,
		}
		tx.PutCommand(c)
		tx.PutShard(&state.Shard{Command: c.ID, Rows: []fleet.Invocation{{State: fleet.Pending}}})
		commands = append(commands, c)
	}
	tx.Commit()
	turns := New(&leader{store: store})
	for i, want := range []bool{false, true} {
		if held := turns.Apart(t.Context(), commands[i]); held == nil || held(commands[i].Targets[0]) != want {
			t.Errorf("%s waits: not %v", commands[i].Targets[0], want)
		}
	}
}
