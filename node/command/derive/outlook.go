package derive

// What stored work would do if it ran now. No record depends on this file.

import (
	"cmp"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/bind"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// outlook collects the hosts and the first problem of one definition.
type outlook struct {
	of      *fleet.Definition
	reaches []Reach
	problem error
	visited []*fleet.DefinitionVersion // runbooks
}

// Outlook returns the hosts of a version of a window, association or runbook, and why it would
// fail. The Reach is nil if no hosts are known before the run.
func Outlook(v state.View, d *fleet.Definition, version *fleet.DefinitionVersion, in Input) (Reach, error) {
	o, content := &outlook{of: d}, v.DefinedContent(version.Content)
	r := &run{View: v, in: in, owner: v.Owner(state.OwnerName(version), version.Stamp)}
	switch d.Type { // each problem includes the error of parsing
	case fleet.WindowType:
		o.problem = Problem(v, version, in.Stamp)
		r.window, _ = window.Parse(content)
	case fleet.AssociationType:
		o.problem = AssociationProblem(v, version, in.Stamp)
		if r.association, _ = association.Parse(content); r.association != nil {
			r.window = association.Rollout(r.association)
		}
	default:
		o.problem = RunbookProblem(v, d.Name, version, in.Stamp)
		o.addRunbook(r, d.Name, version, nil)
	}
	for _, task := range r.tasks() {
		o.addTask(r, &task)
	}
	if len(o.reaches) == 0 {
		return nil, o.problem
	}
	return func(n *fleet.Node) (s Standing) {
		for _, reach := range o.reaches {
			s = max(s, reach(n))
		}
		return s
	}, o.problem
}

func (o *outlook) addTask(r *run, task *fleet.WindowTask) {
	need := partialPermission(task)
	switch {
	case r.owner == nil:
	case task.Runbook != "":
		name, selector := fleet.CutSelector(task.Runbook)
		if !task.FollowDocuments {
			selector = fmt.Sprint(task.Pinned[task.Runbook].Version)
		}
		given := runbook.Given(task.Parameters, fleet.FromPerson)
		if version, err := r.FindVersion(fleet.RunbookType, name, selector); err == nil { // Problem reports the error
			o.addRunbook(r, name, version, &runbook.Child{Parameters: given, TargetParameter: task.TargetParameter})
		}
	case r.owner.Limited():
		if b, err := r.bind(task, bind.SamplePseudoParameters(task.Name)); err == nil {
			need = b.need
		}
	}
	if task.Runbook == "" || task.TargetParameter != "" {
		o.reaches = append(o.reaches, r.reach(o.of, window.TargetsOf(r.window, task), need))
	}
}

// addRunbook adds the steps whose inputs are known before the run. start is nil unless a task or step starts it.
func (o *outlook) addRunbook(parent *run, name string, version *fleet.DefinitionVersion, start *runbook.Child) {
	book, err := Runbook(parent.View, version)
	if err != nil || parent.owner == nil || slices.Contains(o.visited, version) {
		return
	}
	o.visited = append(o.visited, version)
	r := &run{View: parent.View, in: parent.in, owner: parent.owner, book: book, source: version, e: fleet.Execution{Name: name, Run: &fleet.Run{Delegated: true}}}
	for _, s := range book.Steps {
		constant := true
		scope := func(name string) (runbook.Value, error) {
			constant = false
			return expectedValue(book, start, name)
		}
		// An error may be due to a value that the run gets later, unless the inputs are constant.
		check := func(err error) bool {
			if err != nil && (constant || fleet.KindOf(err) == fleet.Denied) {
				o.problem = cmp.Or(o.problem, fmt.Errorf("step %s of runbook %s: %w", s.Name, name, err))
			}
			constant = true
			return err == nil
		}
		need := anyCommand
		switch approvers := book.DefaultApprovers(s); {
		case approvers != nil && start == nil:
			check(ApproversProblem(r.View, approvers, r.in.Stamp))
			continue
		case s.SendsCommand():
			check(policy.Of(r.owner).Check(anyCommand))
			if _, b, err := r.bindStep(s, scope); check(err) {
				need = b.need
			}
		case s.Action == runbook.ActionRunbook:
			if c, err := s.Child(scope); check(err) {
				if child, version, err := r.childRunbook(c.Runbook); check(err) {
					o.addRunbook(r, child, version, c)
				}
			}
		default:
			continue
		}
		if target, err := r.targetOf(s, scope); check(err) && target != nil {
			o.reaches = append(o.reaches, r.reach(o.of, []fleet.WindowTarget{*target}, need))
		}
	}
}

// expectedValue returns the value that a parameter has in every unattended run.
func expectedValue(book *runbook.Runbook, start *runbook.Child, name string) (runbook.Value, error) {
	varies := slices.ContainsFunc(book.Triggers, func(t runbook.Trigger) bool { return t.Parameters[name] != nil })
	if start != nil {
		if value, given := start.Parameters[name]; given {
			return value, nil
		}
		varies = name == start.TargetParameter || len(start.Each) > 0
	}
	if value := book.Parameters[name].Default; value != nil && !varies {
		return runbook.Value{Data: value}, nil
	}
	return runbook.Value{}, errLater
}

// ApproversProblem reports that too few people can approve any request.
func ApproversProblem(v state.View, approvers *fleet.Approvers, stamp int64) error {
	able := slices.DeleteFunc(v.Operators(), func(o *fleet.Operator) bool { return o.Service() || o.Over(stamp) || !policy.IsApprover(approvers, o) })
	if len(able) < approvers.Required && !v.MayLogInAs(approvers) {
		return fleet.Errorf(fleet.Invalid, "it needs %d of the approvers %s, but only %d can answer", approvers.Required, fleet.FewOf(approvers.From), len(able))
	}
	return nil
}

// RequestProblem reports that too few people can approve what an execution waits for.
func RequestProblem(v state.View, row *state.Execution, in Input) error {
	if _, approvers := raftfsm.Awaited(v, &row.Execution); approvers != nil {
		return (&run{View: v, in: in, e: row.Execution}).checkQuorum(approvers)
	}
	return nil
}
