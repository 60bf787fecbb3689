package api

import (
	"context"
	"slices"
	"strings"

	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// commandKind has the attributes of a command, other than its hosts, that read permissions depend on.
type commandKind struct{ document, account string }

// commandTest returns a test for the hosts on which the caller may read the commands of
// others. It caches its answers, because a list asks about each host once per command.
func (s *scope) commandTest(kind commandKind) func(fleet.NodeID) bool {
	if test := s.commandTests[kind]; test != nil {
		return test
	}

	permitted := s.hostTest(policy.Request{Operation: policy.ReadCommands, Document: kind.document, Account: kind.account})
	answers := map[fleet.NodeID]bool{}
	test := func(id fleet.NodeID) bool {
		answer, known := answers[id]
		if !known {
			answer = permitted(s.row(id))
			answers[id] = answer
		}
		return answer
	}

	if s.commandTests == nil {
		s.commandTests = map[commandKind]func(fleet.NodeID) bool{}
	}
	s.commandTests[kind] = test
	return test
}

// A portion is the part of a command that a caller may read.
type portion struct {
	cmd     *fleet.Command // as stored
	whole   bool           // nothing is hidden, not even in the selectors
	targets []fleet.NodeID // the visible ones, ascending
}

// sent reports whether the caller sent cmd. Unlike SentBy, it includes the executions of a
// person's earlier logins.
func (s *scope) sent(cmd *fleet.Command) bool {
	if s.store.SentBy(cmd, s.by) {
		return true
	}
	if cmd.Execution == "" || cmd.Operator != s.by.Name {
		return false
	}
	// An earlier operator with the same name is not the caller.
	return s.store.NamedSince(s.by) <= cmd.Created
}

// portionOf returns the visible part of a command, or nil if there is none or cmd is nil.
func (s *scope) portionOf(cmd *fleet.Command) *portion {
	if cmd == nil {
		return nil
	}
	if s.all || s.sent(cmd) {
		return &portion{cmd: cmd, whole: true, targets: cmd.Targets}
	}

	p := &portion{cmd: cmd}
	covered := s.commandTest(commandKind{cmd.DocumentName, policy.Account(cmd.RunAs)})
	for _, id := range cmd.Targets {
		if covered(id) {
			p.targets = append(p.targets, id)
		}
	}
	if len(p.targets) == 0 {
		return nil
	}
	return p
}

// has reports whether a host is a visible target.
func (p *portion) has(id fleet.NodeID) bool {
	_, found := slices.BinarySearch(p.targets, id)
	return found
}

func (p *portion) hidesTargets() bool { return len(p.targets) < len(p.cmd.Targets) }

// rows returns the invocations of the visible targets.
func (c *call) rows(ctx context.Context, store *state.Store, p *portion) ([]fleet.Invocation, error) {
	if p.cmd.History == nil {
		return p.visibleRows(store.Invocations(p.cmd.ID)), nil
	}
	archived, err := c.cfg.Control.History(ctx, p.cmd)
	if err != nil {
		return nil, err
	}
	return p.visibleRows(archived), nil
}

// visibleRows leaves out the invocations of hidden targets, without modifying rows.
func (p *portion) visibleRows(rows []fleet.Invocation) []fleet.Invocation {
	if !p.hidesTargets() {
		return rows
	}
	hidden := func(inv fleet.Invocation) bool { return !p.has(p.cmd.Targets[inv.Index]) }
	return slices.DeleteFunc(slices.Clone(rows), hidden)
}

// counted returns the command reduced to its visible targets, with counts recomputed from
// their invocations, rows. Invocation indexes do not match the reduced target list.
func (p *portion) counted(rows []fleet.Invocation) *fleet.Command {
	if !p.hidesTargets() {
		return p.cmd
	}
	return ssmview.Recounted(p.cmd, p.targets, rows)
}

// reduced returns the command as the caller sees it. If its archived invocations cannot
// be read, it returns the command without counts, and the error.
func (c *call) reduced(ctx context.Context, p *portion) (_ *fleet.Command, err error) {
	if p.whole {
		return p.cmd, nil
	}
	var rows []fleet.Invocation
	if p.hidesTargets() {
		rows, err = c.rows(ctx, c.scope.store, p)
	}

	cmd := *p.counted(rows)

	// Selectors can reveal hidden hosts and their labels. Keep the values that match a visible target.
	cmd.Selectors = nil
	for _, selector := range p.cmd.Selectors {
		var values []string
		for _, value := range selector.Values {
			if c.scope.selects(p, selector.Key, value) {
				values = append(values, value)
			}
		}
		if len(values) > 0 {
			cmd.Selectors = append(cmd.Selectors, fleet.Target{Key: selector.Key, Values: values})
		}
	}
	return &cmd, err
}

// selects reports whether one value of a selector matches a visible target.
func (s *scope) selects(p *portion, key, value string) bool {
	if key == "InstanceIds" {
		return value == "*" || p.has(fleet.NodeID(value))
	}
	filter := []fleet.LabelFilter{{Key: value}} // tag-key
	if label, ok := strings.CutPrefix(key, "tag:"); ok {
		filter[0] = fleet.LabelFilter{Key: label, Values: []string{value}}
	}
	return slices.ContainsFunc(p.targets, func(id fleet.NodeID) bool { return fleet.HasLabels(s.row(id).Labels, filter) })
}

// openCommands counts the commands that have not ended on a visible target.
func (c *call) openCommands(ctx context.Context) (n int) {
	for _, cmd := range c.scope.store.OpenCommands() {
		p := c.scope.portionOf(cmd)
		if p == nil {
			continue
		}
		shown, _ := c.reduced(ctx, p) // only ended commands are archived, so it cannot fail
		if shown.Open() {
			n++
		}
	}
	return n
}

// seesSession reports whether the caller may read the summary of a session, which can
// outlive its command.
func (s *scope) seesSession(summary *fleet.SessionSummary) bool {
	if s.all {
		return true
	}
	readableOn := s.commandTest(commandKind{entry.SessionDocument, summary.User})
	if readableOn(summary.InstanceId) {
		return true
	}
	if cmd := s.store.Command(summary.CommandId); cmd != nil {
		return s.sent(cmd)
	}

	// An earlier operator with the same name is not the caller.
	namesCaller := summary.Operator == string(s.by.Name) || summary.Person == string(s.by.Name)
	return namesCaller && summary.Began >= fleet.InstantOf(s.by.Created)
}
