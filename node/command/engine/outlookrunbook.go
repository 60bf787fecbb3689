package engine

// An outlook predicts which hosts a stored definition would reach, and why it would fail (outlook.go).
// This file adds the steps of a runbook to it. Each step with known hosts becomes a Part.
//
// A step's inputs can refer to named values, which a runbook.Scope looks up. Before the run, only the
// caller's inputs and the defaults of parameters are known. Evaluating a step can therefore fail although
// the real run would succeed, so an error is reported only if the unknown values cannot explain it.
//
// A caller can start the runbook once for each of its own hosts. It then passes that host in a
// parameter, the target parameter.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
)

// maxOutlookRunbooks limits how many nested runbooks one outlook examines.
const maxOutlookRunbooks = 100

// A runbookCaller is the task or step that starts a runbook. It is zero for a top-level runbook.
type runbookCaller struct {
	inputs     *runbook.Child
	nameSuffix string // for the names of the runbook's parts, such as " of task restart"
}

// addRunbook adds the steps whose inputs are known before the run. It returns the secrets that the
// caller's hosts need.
func (o *outlook) addRunbook(parent *run, name string, version *fleet.DefinitionVersion, caller runbookCaller) (secrets []string) {
	book, err := Runbook(parent.View, version)
	if err != nil || parent.owner == nil {
		return nil
	}
	recursive := slices.Contains(o.callers, version)
	if recursive || len(o.called) == maxOutlookRunbooks {
		return nil
	}

	if caller.inputs != nil {
		o.called = append(o.called, Called{name, version})
	} else if len(book.Triggers) > 0 {
		o.author = authorOf(parent.View, version)
	}
	o.callers = append(o.callers, version)
	defer func() { o.callers = o.callers[:len(o.callers)-1] }()

	e := fleet.Execution{Name: name, Run: &fleet.Run{Delegated: true}}
	r := newRunbookRun(&run{View: parent.View, in: parent.in, owner: parent.owner, e: e}).withBook(book, version)
	for _, s := range book.Steps {
		if s.Unreachable {
			continue
		}
		step := &stepOutlook{
			outlook:    o,
			derivation: r,
			step:       s,
			inputs:     expectedInputs{book: book, start: caller.inputs, inWindow: o.of.Type == fleet.WindowType},
			part:       Part{Name: "step " + s.Name + caller.nameSuffix},
		}
		step.examine()
		secrets = append(secrets, step.callerSecrets...)
	}
	return secrets
}

// stepOutlook examines one step of a runbook for an outlook.
type stepOutlook struct {
	outlook    *outlook
	derivation *runbookRun
	step       *runbook.Step
	inputs     expectedInputs

	// examine fills in these fields.
	part          Part
	callerSecrets []string // the secrets that the step needs on the hosts of the runbook's caller
}

// examine adds the step's hosts and its first problem to the outlook.
func (s *stepOutlook) examine() {
	// An approval step has no hosts, but needs enough approvers.
	if approvers := s.step.Approvers(s.inputs.untrackedScope); approvers != nil {
		s.noteProblem(ApproversProblem(s.derivation.View, approvers, s.outlook.author, s.derivation.in.Stamp))
		return
	}

	need := anyCommand
	var command *bound // nil if it depends on the run
	switch {
	case s.step.SendsCommand():
		command = s.bindCommand()
		if command != nil {
			need = command.need
			s.part.describeCommand(s.derivation.run, command)
		}
	case s.step.Action == runbook.ActionRunbook:
		s.part.Secrets = s.addChildRunbook()
	case s.step.SetsLabels():
		s.checkGrantedLabels()
		return
	default:
		return
	}

	s.addPartIfHostsKnown(need)
	s.outlook.exposeStep(s.derivation, s.step, command, s.part.Reach, s.inputs.scope)
}

// addPartIfHostsKnown sets the hosts of s.part and adds it to the outlook, unless they depend on the
// run. need is the permission that the step requires on them.
func (s *stepOutlook) addPartIfHostsKnown(need policy.Request) {
	target, err := s.derivation.targetOf(s.step, s.hostScope)
	s.noteProblem(err)
	if err != nil || target == nil {
		return
	}
	s.part.Reach = s.derivation.reach(s.outlook.of, []fleet.WindowTarget{*target}, need)
	s.outlook.parts = append(s.outlook.parts, s.part)
}

// hostScope is the runbook.Scope for evaluating the step's hosts. If that reads the target parameter,
// the step runs on the caller's hosts, so hostScope adds the step's secrets to s.callerSecrets.
func (s *stepOutlook) hostScope(name string) (runbook.Value, error) {
	if start := s.inputs.start; start != nil && name == start.TargetParameter {
		s.callerSecrets = append(s.callerSecrets, s.part.Secrets...)
	}
	return s.inputs.scope(name)
}

// noteProblem keeps err if it is the outlook's first problem and the run would get it too. That
// depends on the values read since the last call, so call it after each evaluation, even with nil.
func (s *stepOutlook) noteProblem(err error) {
	if err != nil && s.outlook.problem == nil && s.inputs.isCertainError(err) {
		s.outlook.problem = StepError{fmt.Errorf("step %s of runbook %s: %w", s.step.Name, s.derivation.e.Name, err)}
	}
	s.inputs.reset()
}

// bindCommand returns the step's command, or nil if it cannot be bound before the run.
func (s *stepOutlook) bindCommand() *bound {
	s.noteProblem(policy.Of(s.derivation.owner).Check(anyCommand))

	_, command, err := s.derivation.bindStep(s.step, s.inputs.scope)
	s.noteProblem(err)
	if err != nil {
		return nil
	}
	return command
}

// checkGrantedLabels notes if a grant denies a label that the step sets. The label does not depend on
// the step's hosts, which are often unknown.
func (s *stepOutlook) checkGrantedLabels() {
	defer s.inputs.reset()
	tags, err := s.step.Tags(s.inputs.scope)
	if err != nil {
		return // they depend on the run
	}

	req, _, err := s.derivation.labelChange(map[string]any{"Tags": tags, "ResourceIds": []string{}})
	if err == nil {
		s.noteProblem(s.derivation.checkGrantedLabels(req.Tags))
	}
}

// addChildRunbook adds the runbook that the step starts, and returns the secrets that the step's hosts need.
func (s *stepOutlook) addChildRunbook() (secrets []string) {
	child, err := s.step.Child(s.inputs.scope)
	s.noteProblem(err)
	if err != nil {
		return nil
	}
	s.outlook.exposeRunbook(s.derivation.run, child.Runbook, s.derivation.book.FollowDocuments)

	name, version, err := s.derivation.childRunbook(child.Runbook)
	s.noteProblem(err)
	if err != nil {
		return nil
	}
	return s.outlook.addRunbook(s.derivation.run, name, version, runbookCaller{inputs: child, nameSuffix: " of " + s.part.Name})
}

// expectedInputs evaluates the inputs of a step before the run, and tracks what they refer to.
type expectedInputs struct {
	book     *runbook.Runbook
	start    *runbook.Child // the caller's inputs; nil for a top-level runbook
	inWindow bool           // the outlook is that of a window, so start is not nil

	referenced bool // a value was read since the last reset
	guessed    bool // one of those values is not a literal that the window supplies
}

// scope is a runbook.Scope of the expected values. It records each read for isCertainError.
func (in *expectedInputs) scope(name string) (runbook.Value, error) {
	value, err := in.untrackedScope(name)
	in.referenced = true

	supplied := in.inWindow && in.start.Parameters[name].Data != nil
	isTemplate := supplied && strings.Contains(fmt.Sprint(value.Data), "{{")
	if !supplied || isTemplate {
		in.guessed = true
	}
	return value, err
}

// isCertainError reports whether to expect err in the run too. Other errors may be due to a value that
// the run gets later. A denial is always reported. A missing host or document is reported unless its
// name was a guess, and any other error only if the step read no values at all.
func (in *expectedInputs) isCertainError(err error) bool {
	switch fleet.KindOf(err) {
	case fleet.Denied:
		return true
	case fleet.NotFound:
		return !in.guessed
	}
	return !in.referenced
}

func (in *expectedInputs) reset() {
	in.referenced = false
	in.guessed = false
}

// untrackedScope returns the value that a parameter has in every unattended run, or errLater if that varies.
func (in *expectedInputs) untrackedScope(name string) (runbook.Value, error) {
	if in.start != nil {
		if value, given := in.start.Parameters[name]; given {
			return value, nil
		}
	}

	defaultValue := in.book.Parameters[name].Default
	if defaultValue == nil || in.mayOverrideDefault(name) {
		return runbook.Value{}, errLater
	}
	return runbook.Value{Data: defaultValue}, nil
}

// mayOverrideDefault reports whether a trigger or the caller may set a parameter for individual runs.
func (in *expectedInputs) mayOverrideDefault(name string) bool {
	if in.start == nil {
		return slices.ContainsFunc(in.book.Triggers, func(t runbook.Trigger) bool { return t.Parameters[name] != nil })
	}
	return name == in.start.TargetParameter || len(in.start.Each) > 0
}
