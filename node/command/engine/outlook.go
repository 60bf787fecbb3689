package engine

// An outlook predicts what a stored window, association or runbook would do if it ran now: which
// hosts it would reach, which secrets and packages it would use, and why it would fail.
// It uses the code of a real run, on a run value that is then discarded. To bind a task or step is
// to build the command that it would send. A Reach reports whether the targets select a host, and
// whether the roles of the definition's owner permit the command there.
//
// Some inputs are known only during a run, such as the outputs of earlier steps. An error that
// they could explain is not reported. No signed record depends on this file.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/distributor"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A Part is a task or step whose hosts are known before the run.
type Part struct {
	Name     string // such as "task restart"
	Reach    Reach
	Secrets  []string  // that its hosts must be able to read
	Packages []Package // that it installs or uninstalls

	UnsafeCheck bool // it only checks a package, but an older host would change it
}

// describeCommand sets the fields that follow from the part's command.
func (p *Part) describeCommand(r *run, command *bound) {
	p.Secrets = command.secrets
	p.Packages = command.packages()
	p.UnsafeCheck = r.isUnsafeCheck(command)
}

// A Package is a version of a software package. An empty Version is the default one.
type Package struct {
	Name, Version string
	Uninstall     bool
}

// packages returns the software packages that a command changes on any platform.
func (b *bound) packages() (all []Package) {
	for _, platform := range []string{document.PlatformLinux, document.PlatformMacOS, document.PlatformWindows} {
		//nolint:errcheck // bind has reported it
		steps, _ := document.StepsOf(b.document, b.req.Parameters, platform, document.ActionConfigurePackage)
		for _, s := range steps {
			input := func(name string) string {
				text, _ := document.Spelled(s.Inputs[name]).(string)
				return strings.TrimSpace(text)
			}
			p := Package{
				Name:      document.NameOf(input("name")),
				Version:   input("version"),
				Uninstall: input("action") == "Uninstall",
			}
			if p.Version == distributor.Latest {
				p.Version = ""
			}

			resolved := !strings.Contains(p.Name+p.Version, "{{")
			if resolved && !slices.Contains(all, p) {
				all = append(all, p)
			}
		}
	}
	return all
}

// isUnsafeCheck reports whether a command needs document.PackageCheckNeedsUpgrade, which voters cannot add yet.
func (r *run) isUnsafeCheck(b *bound) bool {
	if r.Features() >= entry.PackageCheckLevel || !b.document.MayRun(document.ActionConfigurePackage) {
		return false
	}
	return document.Inspect(b.document, b.req.Parameters).ChecksPackage
}

// Parts are the parts of one definition.
type Parts []Part

// Reach returns the highest standing of a host in any part.
func (parts Parts) Reach(n *fleet.Node) (s Standing) {
	for _, p := range parts {
		s = max(s, p.Reach(n))
	}
	return s
}

// Called is a runbook that a task or step starts.
type Called struct {
	Name    string
	Version *fleet.DefinitionVersion
}

// StepError is why a step of a runbook would fail. Only an outlook finds it before the run.
type StepError struct{ error }

// Unwrap returns the underlying error.
func (e StepError) Unwrap() error { return e.error }

// maxOutlookRunbooks limits how many nested runbooks one outlook examines.
const maxOutlookRunbooks = 100

// outlook collects the parts and the first problem of one definition.
type outlook struct {
	of      *fleet.Definition // the definition that is examined
	parts   Parts
	problem error
	called  []Called
	author  fleet.OperatorName         // who cannot approve scheduled or triggered runs
	callers []*fleet.DefinitionVersion // the runbooks that are being examined

	// These fields are for Exposures, which also lists each command that the definition sends.
	exposing  bool
	exposures []Exposure
	taskHosts Reach // of the task that is being examined, if it passes each host to a runbook
}

// Outlook returns the parts of a version of a window, association or runbook, the runbooks that it
// starts, and why it would fail.
func Outlook(v state.View, d *fleet.Definition, version *fleet.DefinitionVersion, in Input) (Parts, []Called, error) {
	o := &outlook{of: d}
	o.examine(v, version, in)
	return o.parts, o.called, o.problem
}

// examine fills in o from a version of its definition.
func (o *outlook) examine(v state.View, version *fleet.DefinitionVersion, in Input) {
	d := o.of
	content := v.DefinedContent(version.Content)
	r := &run{View: v, in: in, owner: v.Owner(state.OwnerName(version), version.Stamp)}

	// Parse errors are ignored below, because o.problem already has them.
	switch d.Type {
	case fleet.WindowType:
		o.problem = WindowProblem(v, version, in.Stamp)
		r.window, _ = window.Parse(content)
		if r.window != nil && r.window.Schedule != "" {
			o.author = authorOf(v, version)
		}
	case fleet.AssociationType:
		o.problem = AssociationProblem(v, version, in.Stamp)
		r.association, _ = association.Parse(content)
		if r.association != nil {
			r.window = association.Rollout(r.association)
		}
	default: // a runbook, which no task or step starts here
		o.problem = RunbookProblem(v, d.Name, version, in.Stamp)
		o.addRunbook(r, d.Name, version, nil, "")
	}

	for _, task := range r.tasks() {
		o.addTask(r, &task)
	}
}

func authorOf(v state.View, version *fleet.DefinitionVersion) fleet.OperatorName {
	return v.PersonOf(v.DefineRequest(version.Index).Proof)
}

// addTask adds a task of a window or association.
func (o *outlook) addTask(r *run, task *fleet.WindowTask) {
	part := Part{Name: "task " + task.Name}
	need := partialPermission(task)

	switch {
	case r.owner == nil:
		// Nothing can be bound without an owner, but the task still has targets.
	case task.Runbook != "":
		part.Secrets = o.addRunbookTask(r, task, part.Name)
	case r.owner.Limited() || task.Document != "" || o.exposing:
		// The actual command matters only for limited roles, for a document's secrets and packages,
		// and for Exposures. If it cannot be built, examine has already recorded a problem.
		if b, err := r.bind(task, commandbuild.SamplePseudoParameters(task.Name)); err == nil {
			need = b.need
			part.describeCommand(r, b)
			reach := r.reach(o.of, window.TargetsOf(r.window, task), need)
			o.expose(r, b, reach, task.FollowDocuments)
		}
	}

	// A runbook task has hosts of its own only if it passes each one to the runbook.
	if task.Runbook == "" || task.TargetParameter != "" {
		part.Reach = r.reach(o.of, window.TargetsOf(r.window, task), need)
		o.parts = append(o.parts, part)
	}
}

// addRunbookTask adds the runbook that a task starts, and returns the secrets that the task's hosts need.
func (o *outlook) addRunbookTask(r *run, task *fleet.WindowTask, partName string) (secrets []string) {
	o.exposeRunbook(r, task.Runbook, task.FollowDocuments)
	if task.TargetParameter != "" {
		o.taskHosts = r.reach(o.of, window.TargetsOf(r.window, task), partialPermission(task))
		defer func() { o.taskHosts = nil }()
	}

	name, selector := fleet.CutSelector(task.Runbook)
	if !task.FollowDocuments {
		selector = fmt.Sprint(task.Pinned[task.Runbook].Version)
	}
	version, err := r.FindVersion(fleet.RunbookType, name, selector)
	if err != nil {
		return nil // examine has already recorded a problem
	}

	start := &runbook.Child{Parameters: runbook.Given(task.Parameters, fleet.FromPerson), TargetParameter: task.TargetParameter}
	return o.addRunbook(r, name, version, start, " of "+partName)
}

// addRunbook adds the steps whose inputs are known before the run. If a task or step starts the
// runbook, start has its inputs, and suffix names it. Otherwise both are empty. It returns the
// secrets of the steps that run on the host in start.TargetParameter.
func (o *outlook) addRunbook(
	parent *run, name string, version *fleet.DefinitionVersion, start *runbook.Child, suffix string,
) (secrets []string) {
	book, err := Runbook(parent.View, version)
	if err != nil || parent.owner == nil {
		return nil
	}
	recursive := slices.Contains(o.callers, version)
	if recursive || len(o.called) == maxOutlookRunbooks {
		return nil
	}

	if start != nil {
		o.called = append(o.called, Called{name, version})
	} else if len(book.Triggers) > 0 {
		o.author = authorOf(parent.View, version)
	}
	o.callers = append(o.callers, version)
	defer func() { o.callers = o.callers[:len(o.callers)-1] }()

	r := &run{
		View:   parent.View,
		in:     parent.in,
		owner:  parent.owner,
		book:   book,
		source: version,
		e:      fleet.Execution{Name: name, Run: &fleet.Run{Delegated: true}},
	}
	for _, s := range book.Steps {
		if !s.Unreachable {
			secrets = append(secrets, o.addStep(r, s, start, suffix)...)
		}
	}
	return secrets
}

// addStep adds one step of r's runbook. The other arguments and the result are those of addRunbook.
func (o *outlook) addStep(r *run, s *runbook.Step, start *runbook.Child, suffix string) (secrets []string) {
	step := &stepOutlook{
		outlook: o,
		run:     r,
		step:    s,
		inputs:  expectedInputs{book: r.book, start: start, inWindow: o.of.Type == fleet.WindowType},
	}

	// An approval step has no hosts, but needs enough approvers.
	approvers := s.Approvers(func(name string) (runbook.Value, error) { return expectedValue(r.book, start, name) })
	if approvers != nil {
		step.noteProblem(ApproversProblem(r.View, approvers, o.author, r.in.Stamp))
		return nil
	}

	part := Part{Name: "step " + s.Name + suffix}
	need := anyCommand
	var command *bound // nil if it depends on the run
	switch {
	case s.SendsCommand():
		command = step.bindCommand()
		if command != nil {
			need = command.need
			part.describeCommand(r, command)
		}
	case s.Action == runbook.ActionRunbook:
		part.Secrets = step.addChildRunbook(part.Name)
	default:
		return nil
	}

	// A step whose hosts come from the target parameter runs on the hosts of its caller, so those
	// need its secrets. To detect that, watch which names are read to evaluate the hosts.
	hostScope := func(name string) (runbook.Value, error) {
		if start != nil && name == start.TargetParameter {
			secrets = append(secrets, part.Secrets...)
		}
		return step.inputs.scope(name)
	}

	target, err := r.targetOf(s, hostScope)
	step.noteProblem(err)
	if err == nil && target != nil {
		part.Reach = r.reach(o.of, []fleet.WindowTarget{*target}, need)
		o.parts = append(o.parts, part)
	}

	o.exposeStep(r, s, command, part.Reach, step.inputs.scope)
	return secrets
}

// stepOutlook examines one step of a runbook for an outlook.
type stepOutlook struct {
	outlook *outlook
	run     *run
	step    *runbook.Step
	inputs  expectedInputs
}

// noteProblem keeps err if it is the outlook's first problem and the run would get it too. That
// depends on the values read since the last call, so call it after each evaluation, even with nil.
func (s *stepOutlook) noteProblem(err error) {
	if err != nil && s.outlook.problem == nil && s.inputs.isCertainError(err) {
		s.outlook.problem = StepError{fmt.Errorf("step %s of runbook %s: %w", s.step.Name, s.run.e.Name, err)}
	}
	s.inputs.reset()
}

// bindCommand returns the step's command, or nil if it cannot be bound before the run.
func (s *stepOutlook) bindCommand() *bound {
	s.noteProblem(policy.Of(s.run.owner).Check(anyCommand))

	_, command, err := s.run.bindStep(s.step, s.inputs.scope)
	s.noteProblem(err)
	if err != nil {
		return nil
	}
	return command
}

// addChildRunbook adds the runbook that the step starts, and returns the secrets that the step's hosts need.
func (s *stepOutlook) addChildRunbook(partName string) (secrets []string) {
	child, err := s.step.Child(s.inputs.scope)
	s.noteProblem(err)
	if err != nil {
		return nil
	}
	s.outlook.exposeRunbook(s.run, child.Runbook, s.run.book.FollowDocuments)

	name, version, err := s.run.childRunbook(child.Runbook)
	s.noteProblem(err)
	if err != nil {
		return nil
	}
	return s.outlook.addRunbook(s.run, name, version, child, " of "+partName)
}

// expectedInputs evaluates the inputs of a step before the run, and tracks what they refer to.
type expectedInputs struct {
	book     *runbook.Runbook
	start    *runbook.Child // not nil if inWindow is set
	inWindow bool

	referenced bool // a value was read since the last reset
	guessed    bool // one of those values is not a literal that the window supplies
}

// scope is a runbook.Scope of the expected values.
func (in *expectedInputs) scope(name string) (runbook.Value, error) {
	value, err := expectedValue(in.book, in.start, name)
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

// expectedValue returns the value that a parameter has in every unattended run, or errLater if that
// varies. start has the inputs from the calling task or step, and is nil if there is none.
func expectedValue(book *runbook.Runbook, start *runbook.Child, name string) (runbook.Value, error) {
	var varies bool
	if start == nil {
		varies = slices.ContainsFunc(book.Triggers, func(t runbook.Trigger) bool { return t.Parameters[name] != nil })
	} else {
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

// ApproversProblem returns an error if fewer approvers exist than a request requires. The
// requester, if known, does not count.
func ApproversProblem(v state.View, approvers *fleet.Approvers, requester fleet.OperatorName, stamp int64) error {
	able := ableApprovers(v, approvers, requester, stamp)
	if len(able) < approvers.Required && !v.MayLogInAs(approvers) {
		return fleet.Errorf(fleet.Invalid, "%s", tooFewApprovers(approvers, len(able)))
	}
	return nil
}

// RequestProblem returns an error if an execution waits for more approvals than it can still get.
func RequestProblem(v state.View, row *state.Execution, in Input) error {
	if _, approvers := raftfsm.Awaited(v, &row.Execution); approvers != nil {
		r := &run{View: v, in: in, e: row.Execution}
		return r.checkEnoughApprovers(approvers)
	}
	return nil
}
