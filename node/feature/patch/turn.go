package patch

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

// This file is for the quorum: who of those that are to be patched must wait for others,
// in one rollout or in several commands that were typed.

// Cluster is the label of hosts that stand in for each other: two with the same value
// are never patched at once.
const Cluster = "cluster"

// voting is the cluster of the voters; no label can be that.
const voting = "\x00"

// installs reports whether a command may install patches; of a document that runs ours as
// one of its steps nobody knows more than that.
func (t *Turns) installs(store *state.Store, c *fleet.Command) bool {
	if c.DocumentName != Document {
		return bytes.Contains(store.Content(c.Document), []byte(Action)) || bytes.Contains(c.Parameters, []byte(Action)) ||
			!definition.BuiltIn(c.DocumentName) && t.hasPatchStep(store, c)
	}
	var params wire.StringMap
	err := wire.Unmarshal(c.Parameters, &params)
	return err != nil || slices.Contains(params["Operation"], Install)
}

// maxParsed bounds Turns.parsed, which is emptied when it is full.
const maxParsed = 4096

// hasPatchStep finds the steps that a text search misses: JSON and YAML can escape
// any character of the action.
func (t *Turns) hasPatchStep(store *state.Store, c *fleet.Command) bool {
	t.parsing.Lock()
	defer t.parsing.Unlock()
	has, known := t.parsed[c.ID]
	if known {
		return has
	}
	var params wire.StringMap
	if d, err := document.Parse(store.Content(c.Document)); err == nil && wire.Unmarshal(c.Parameters, &params) == nil {
		steps, err := definition.PatchSteps(d, params)
		has = err == nil && len(steps) > 0
	}
	if t.parsed == nil || len(t.parsed) >= maxParsed {
		t.parsed = map[fleet.CommandID]bool{}
	}
	t.parsed[c.ID] = has
	return has
}

// Turns is who may be patched, as the leader decides it for all commands.
type Turns struct {
	mu    sync.Mutex // guards:
	given map[string]turn

	parsing sync.Mutex // guards:
	parsed  map[fleet.CommandID]bool
}

// turn is the last of a cluster. Two commands may be decided about at once, before a row
// of either says that it began.
type turn struct {
	command fleet.CommandID
	node    fleet.NodeID
	at      time.Time
}

// turnKnown is when a row says what came of a turn, if anything did.
const turnKnown = time.Minute

// has is who has a turn that may not stand in any row yet.
func (t *turn) has(store *state.Store) fleet.NodeID {
	c := store.Command(t.command)
	if c == nil || time.Since(t.at) > turnKnown {
		return ""
	}
	i, _ := state.TargetIndex(c, t.node)
	if row := store.Invocation(c.ID, i); row == nil || row.State.Final() {
		return ""
	}
	return t.node
}

// openRows returns the unfinished targets of a command in patch order: other hosts,
// then voters, then the leader. In any other order, the first host of a cluster
// could be a voter that waits for the hosts behind it.
func openRows(store *state.Store, c *fleet.Command, voters []fleet.NodeID, leader fleet.NodeID) []fleet.Invocation {
	var others, followers, last []fleet.Invocation
	for _, row := range store.Invocations(c.ID) {
		switch id := c.Targets[row.Index]; {
		case row.State.Final():
		case id == leader:
			last = append(last, row)
		case slices.Contains(voters, id):
			followers = append(followers, row)
		default:
			others = append(others, row)
		}
	}
	return slices.Concat(others, followers, last)
}

// Apart says which targets of a command must not begin now: those of whose cluster
// another host is being patched. Voters come one by one after all others, while the
// other voters answer, and the leader last. nil holds nobody. What it lets begin has
// its turn.
func (t *Turns) Apart(store *state.Store, c *fleet.Command, leader fleet.NodeID, answer func() bool) func(fleet.NodeID) bool {
	if !t.installs(store, c) {
		return nil
	}
	var voters []fleet.NodeID
	if trust := store.Trust(); trust != nil {
		for _, v := range trust.Voters {
			voters = append(voters, v.Node)
		}
	}
	clusters := func(id fleet.NodeID) (all []string) {
		if n := store.Node(id); n != nil && n.Labels[Cluster] != "" {
			all = append(all, n.Labels[Cluster])
		}
		if slices.Contains(voters, id) {
			all = append(all, voting)
		}
		return all
	}
	busy, first := map[string]fleet.NodeID{}, map[string]fleet.NodeID{}
	others, waiting := 0, map[fleet.NodeID]bool{} // open targets of this command that do not vote, and that do
	for _, o := range store.OpenCommands() {
		if !t.installs(store, o) {
			continue
		}
		before := cmp.Or(cmp.Compare(o.Created, c.Created), cmp.Compare(o.ID, c.ID)) < 0
		for _, row := range openRows(store, o, voters, leader) {
			id := o.Targets[row.Index]
			if o.ID == c.ID {
				if slices.Contains(voters, id) {
					waiting[id] = true
				} else {
					others++
				}
			}
			// A host that takes a command begins it, unless it is staged: nobody may have
			// heard of that yet.
			begun := row.State == fleet.Released || row.State == fleet.InProgress || row.State == fleet.CancelInProgress
			for _, cluster := range clusters(id) {
				switch {
				case begun:
					busy[cluster] = id
				case !o.Staged() && (before || o.ID == c.ID || c.Staged()) && first[cluster] == "":
					first[cluster] = id
				}
			}
		}
	}
	free := freeSlots(c, voters)
	return func(id fleet.NodeID) bool {
		t.mu.Lock()
		defer t.mu.Unlock()
		if free <= 0 {
			return true
		}
		mine := clusters(id)
		for _, cluster := range mine {
			last := t.given[cluster]
			for _, by := range []fleet.NodeID{busy[cluster], first[cluster], last.has(store)} {
				if by != "" && by != id {
					return true
				}
			}
		}
		if slices.Contains(mine, voting) && (others > 0 && len(c.Targets) > 1 || id == leader && len(waiting) > 1 || !answer()) {
			return true
		}
		for _, cluster := range mine {
			if t.given == nil {
				t.given = map[string]turn{}
			}
			t.given[cluster] = turn{c.ID, id, time.Now()}
		}
		free--
		return false
	}
}

// freeSlots is how many more hosts may start. Voters go last and alone, so a percentage does
// not count them: 50% of two web servers and three voters is one web server.
func freeSlots(c *fleet.Command, voters []fleet.NodeID) int {
	if !c.Staged() || !strings.HasSuffix(c.MaxConcurrency, "%") {
		return math.MaxInt
	}
	others := fleet.Command{MaxConcurrency: c.MaxConcurrency}
	others.Targets = slices.DeleteFunc(slices.Clone(c.Targets), func(id fleet.NodeID) bool { return slices.Contains(voters, id) })
	if len(others.Targets) == len(c.Targets) {
		return math.MaxInt // the dispatcher applies the same limit
	}
	limit, _ := others.Limits()
	return limit - c.Held()
}
