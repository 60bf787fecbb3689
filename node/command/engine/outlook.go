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
	"fleet/node/lib/hosttemplate"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/distributor"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// A Part is a task or step whose hosts are known before the run.
type Part struct {
	Name     string // such as "task restart"
	Reach    Reach
	Secrets  []string  // that its hosts must be able to read
	Packages []Package // that it installs or uninstalls

	// Rejoined are the hosts that it no longer selects, because they have joined again under their names.
	Rejoined []*fleet.Node

	// Namesakes are the hosts that it excludes only because they have the names of excluded hosts.
	Namesakes []*fleet.Node

	// Lists returns the hosts that its templates list, without the empty lists that they provide for. It is
	// nil if the command is not known.
	Lists func() []hosttemplate.Group
}

// describeCommand sets the fields that follow from the part's command.
func (p *Part) describeCommand(r *run, command *bound) {
	p.Secrets = command.secrets
	p.Packages = command.packages()

	view, owner := r.View, r.owner
	p.Lists = func() []hosttemplate.Group {
		groups, _ := HostGroups(view, owner, command.document, command.req.Parameters) //nolint:errcheck // lists that are too large are not empty
		unguarded := document.UnguardedSelectors(command.document, command.req.Parameters)
		return slices.DeleteFunc(groups, func(g hosttemplate.Group) bool {
			isThis := func(s hosttemplate.Selector) bool { return slices.Equal(s, g.Selector) }
			return len(g.Members) == 0 && !slices.ContainsFunc(unguarded, isThis)
		})
	}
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
			p := packageOfInputs(s.Inputs)
			resolved := !strings.Contains(p.Name+p.Version, "{{") // no placeholder is left
			if resolved && !slices.Contains(all, p) {
				all = append(all, p)
			}
		}
	}
	return all
}

// packageOfInputs returns the package that the inputs of a document's step name.
func packageOfInputs(inputs map[string]any) Package {
	input := func(name string) string {
		text, _ := document.Spelled(inputs[name]).(string)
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
	return p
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
	r := &taskRun{run: &run{View: v, in: in, owner: v.Owner(state.OwnerName(version), version.Stamp)}}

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
		if a, _ := association.Parse(content); a != nil {
			r.asAssociation().setAssociation(a)
		}
	default: // a runbook, which no task or step starts here
		o.problem = RunbookProblem(v, d.Name, version, in.Stamp)
		o.addRunbook(r.run, d.Name, version, runbookCaller{})
	}

	for _, task := range r.tasks() {
		o.addTask(r, &task)
	}
}

func authorOf(v state.View, version *fleet.DefinitionVersion) fleet.OperatorName {
	return v.PersonOf(v.DefineRequest(version.Index).Proof)
}

// addTask adds a task of a window or association.
func (o *outlook) addTask(r *taskRun, task *fleet.WindowTask) {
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
			part.describeCommand(r.run, b)
			reach := r.reach(o.of, window.TargetsOf(r.window, task), need)
			o.expose(r.run, b, reach, task.FollowDocuments)
		}
	}

	// A runbook task has hosts of its own only if it passes each one to the runbook.
	if task.Runbook == "" || task.TargetParameter != "" {
		part.Reach = r.reach(o.of, window.TargetsOf(r.window, task), need)
		part.Rejoined = rejoinedHosts(r.View, window.TargetsOf(r.window, task))
		part.Namesakes = excludedNamesakes(r.View, window.TargetsOf(r.window, task))
		o.parts = append(o.parts, part)
	}
}

// addRunbookTask adds the runbook that a task starts, and returns the secrets that the task's hosts need.
func (o *outlook) addRunbookTask(r *taskRun, task *fleet.WindowTask, partName string) (secrets []string) {
	o.exposeRunbook(r.run, task.Runbook, task.FollowDocuments)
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
	return o.addRunbook(r.run, name, version, runbookCaller{inputs: start, nameSuffix: " of " + partName})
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
