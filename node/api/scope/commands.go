package scope

import (
	"slices"
	"strings"

	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

// commandKind has the attributes of a command, other than its hosts, that read permissions depend on.
type commandKind struct{ document, account string }

// commandTest returns a test for the hosts on which the caller may read the commands of
// others. It caches its answers, because a list asks about each host once per command.
func (s *Scope) commandTest(kind commandKind) func(fleet.NodeID) bool {
	if test := s.commandTests[kind]; test != nil {
		return test
	}

	permitted := s.HostTest(policy.Request{Operation: policy.ReadCommands, Document: kind.document, Account: kind.account})
	answers := map[fleet.NodeID]bool{}
	test := func(id fleet.NodeID) bool {
		answer, known := answers[id]
		if !known {
			answer = permitted(s.Row(id))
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

// A Portion is the part of a command that a caller may read.
type Portion struct {
	Command *fleet.Command // as stored
	Whole   bool           // nothing is hidden, not even in the selectors or parameters
	Targets []fleet.NodeID // the visible ones, ascending
}

// Sent reports whether the caller sent cmd. Unlike SentBy, it includes the executions of a
// person's earlier logins.
func (s *Scope) Sent(cmd *fleet.Command) bool {
	if s.Store.SentBy(cmd, s.By) {
		return true
	}
	if cmd.Execution == "" || cmd.Operator != s.By.Name {
		return false
	}
	// An earlier operator with the same name is not the caller.
	return s.Store.NamedSince(s.By) <= cmd.Created
}

// PortionOf returns the visible part of a command, or nil if there is none or cmd is nil.
func (s *Scope) PortionOf(cmd *fleet.Command) *Portion {
	if cmd == nil {
		return nil
	}
	if s.All || s.Sent(cmd) {
		return &Portion{Command: cmd, Whole: !s.hidesParameters(cmd), Targets: cmd.Targets}
	}

	p := &Portion{Command: cmd}
	covered := s.commandTest(commandKind{cmd.DocumentName, policy.Account(cmd.RunAs)})
	for _, id := range cmd.Targets {
		if covered(id) {
			p.Targets = append(p.Targets, id)
		}
	}
	if len(p.Targets) == 0 {
		return nil
	}
	return p
}

// Has reports whether a host is a visible target.
func (p *Portion) Has(id fleet.NodeID) bool {
	_, found := slices.BinarySearch(p.Targets, id)
	return found
}

// HidesTargets reports whether the command has targets that the caller may not read.
func (p *Portion) HidesTargets() bool { return len(p.Targets) < len(p.Command.Targets) }

// VisibleRows leaves out the invocations of hidden targets, without modifying rows.
func (p *Portion) VisibleRows(rows []fleet.Invocation) []fleet.Invocation {
	if !p.HidesTargets() {
		return rows
	}
	hidden := func(inv fleet.Invocation) bool { return !p.Has(p.Command.Targets[inv.Index]) }
	return slices.DeleteFunc(slices.Clone(rows), hidden)
}

// Counted returns the command reduced to its visible targets, with counts recomputed from
// their invocations, rows. Invocation indexes do not match the reduced target list.
func (p *Portion) Counted(rows []fleet.Invocation) *fleet.Command {
	if !p.HidesTargets() {
		return p.Command
	}
	return ssmview.Recounted(p.Command, p.Targets, rows)
}

// Reduced returns a command without any trace of its hidden targets, or of hidden output. If it has
// such targets, rows are the invocations of the visible ones.
func (s *Scope) Reduced(p *Portion, rows []fleet.Invocation) *fleet.Command {
	cmd := *p.Counted(rows)
	if s.hidesParameters(p.Command) {
		cmd.Parameters = wire.MustMarshal(wire.StringMap(hiddenValues(parametersOf(p.Command))))
	}
	if s.All {
		return &cmd
	}

	// Selectors can reveal hidden hosts and their labels. Keep the values that match a visible target.
	cmd.Selectors = nil
	for _, selector := range p.Command.Selectors {
		var values []string
		for _, value := range selector.Values {
			if s.selects(p, selector.Key, value) {
				values = append(values, value)
			}
		}
		if len(values) > 0 {
			cmd.Selectors = append(cmd.Selectors, fleet.Target{Key: selector.Key, Values: values})
		}
	}
	return &cmd
}

// hiddenValues returns parameters with the same names, whose values say that they are hidden.
func hiddenValues(parameters map[string][]string) map[string][]string {
	hidden := map[string][]string{}
	for name := range parameters {
		hidden[name] = []string{fleet.HiddenOutput}
	}
	return hidden
}

// selects reports whether one value of a selector matches a visible target.
func (s *Scope) selects(p *Portion, key, value string) bool {
	if key == "InstanceIds" {
		return value == "*" || p.Has(fleet.NodeID(value))
	}
	filter := []fleet.LabelFilter{{Key: value}} // tag-key
	if label, ok := strings.CutPrefix(key, "tag:"); ok {
		filter[0] = fleet.LabelFilter{Key: label, Values: []string{value}}
	}
	return slices.ContainsFunc(p.Targets, func(id fleet.NodeID) bool { return fleet.HasLabels(s.Row(id).Labels, filter) })
}

// FindCommand parses an ID and finds its command. A hidden command is not found.
func (s *Scope) FindCommand(text string) (*Portion, error) {
	id, err := fleet.ParseCommandID(text)
	if err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidCommandId, "%v", err)
	}
	p := s.PortionOf(s.Store.Command(id))
	if p == nil {
		return nil, fleet.CodeErrorf(fleet.NotFound, ssm.InvalidCommandId, "command %s not found", id).
			WithHint("list them with: fleet command ls")
	}
	return p, nil
}
