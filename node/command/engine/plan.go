package engine

// This file builds the subject of an approval: the commands, hosts and definitions that an
// execution would use. Approvers review it and sign its digest.
//
// The subject comes from a dry run of the steps that can still start. A step often cannot be
// evaluated yet, for example because it uses an earlier step's output. So an error in a step does
// not stop the planning: the step is listed with whatever is known, and the error is shown beside it.
//
// Evaluating a step records the definitions that it reads in run.uses. addUses moves them to the plan.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Size limits of an approval subject. A larger one is impractical to review and cannot be approved.
const (
	maxSubject = 512 << 10   // bytes
	maxPlanned = 300         // commands, and definitions
	maxPinned  = 2 * maxUses // bytes of the approved versions and hosts, as stored in the execution
)

// plan is the subject of an approval, with its encoding and the digest that approvers sign.
type plan struct {
	fleet.Subject
	uses []fleet.ExecutionUse // the versions of the definitions that would be read

	text   []byte // Subject as JSON
	digest string
	err    error // why the subject cannot be approved
}

// plan returns the subject of the approval that a step waits for.
func (r *run) plan(step int) *plan {
	p := &plan{Subject: fleet.Subject{
		Execution: r.e.ID,
		Step:      step,
		Type:      r.e.Type,
		Name:      r.e.Name,
		Requester: raftfsm.Requester(r.View, &r.e),
		RunsAs:    r.e.Owner,
		Message:   raftfsm.ApprovalMessage(r.View, &r.e, step),
	}}
	if role := r.e.Role; role != "" {
		p.Role = new(r.HeldRole(role, state.Present))
	}

	switch r.e.Type {
	case fleet.AccessType:
		p.Lease, p.err = ParseAccessRequest(r.startSignal())
		p.EndsWithLogin = r.IsPerson(p.Requester)
	case fleet.RunbookType:
		keepEveryName := func(name string) (string, bool) { return name, true }
		p.Values = FormatRunValues(r.e.Run, keepEveryName)
		p.addDefinition(r, fleet.RunbookType, r.e.Name, r.source)
		r.planRunbook(p, "")
	default:
		for _, task := range r.tasks() {
			b, unknown := r.bind(&task, nil)
			r.planCommand(p, task.Name, &task, window.TargetsOf(r.window, &task), unknown)
			r.planRate(p.lastCommand(), &task, b)
		}
	}

	p.text, _ = json.Marshal(&p.Subject) // cannot fail: the subject has only strings, numbers and maps
	if r.exceedsApprovalLimits(p) {
		p.text = nil
		p.err = fleet.Errorf(fleet.TooLarge, "what would run exceeds the limits of an approval: %d commands and %d KiB",
			maxPlanned, maxSubject>>10)
	}
	p.digest = fleet.Sum(p.text).String()
	return p
}

// exceedsApprovalLimits reports whether an encoded plan is too large to review or to store.
func (r *run) exceedsApprovalLimits(p *plan) bool {
	if len(p.text) > maxSubject || len(p.Commands) > maxPlanned || len(p.uses) > maxPlanned {
		return true
	}

	const placeholderIndex = 0 // the approval has no log index yet
	pinned := wire.MustMarshal(r.approvedWith(p, placeholderIndex))
	return len(pinned) > maxPinned
}

// lastCommand returns the command that planCommand added last.
func (p *plan) lastCommand() *fleet.PlannedCommand { return &p.Commands[len(p.Commands)-1] }

// addDefinition adds a definition to the subject. It omits the content of a parameter.
func (p *plan) addDefinition(r *run, typ, name string, v *fleet.DefinitionVersion) {
	d := fleet.PlannedDefinition{Type: typ, Name: name, Version: v.N}
	if typ != definition.Parameter {
		d.Content = strings.ToValidUTF8(string(decodeToUTF8(r.DefinedContent(v.Content))), "\uFFFD")
	}
	if !slices.Contains(p.Definitions, d) {
		p.Definitions = append(p.Definitions, d)
	}
}

// decodeToUTF8 converts stored text from its original encoding to UTF-8.
func decodeToUTF8(content []byte) []byte {
	if text, err := savedtext.Decode(content); err == nil {
		return text
	}
	return content
}

// addUses adds the definitions that r has read since the last call.
func (p *plan) addUses(r *run) {
	for _, u := range r.uses {
		if !slices.Contains(p.uses, u) {
			p.uses = append(p.uses, u)
			p.addDefinition(r, u.Type, u.Name, r.Definition(u.Type, u.Name).Version(u.Version))
		}
	}
	r.uses = nil
}

// planCommand adds a command to the plan. task and targets may be nil if they cannot be
// determined yet; unknown then gives the reason.
func (r *run) planCommand(p *plan, step string, task *fleet.WindowTask, targets []fleet.WindowTarget, unknown error) {
	p.addUses(r)
	c := fleet.PlannedCommand{Step: step}
	if task != nil {
		c.Document, c.Parameters = plannedDocument(task)
		c.RunAs = task.RunAs
	}

	if targets != nil {
		hosts := r.selectHosts(targets, anyCommand)
		names := make([]string, len(hosts))
		for i, n := range hosts {
			names[i] = n.Name
		}
		c.Hosts = nodeset.Fold(names)
		c.HostCount = len(hosts)
		c.HostsDigest = hostsDigest(hosts)
	}

	if unknown != nil {
		c.Unknown = unknown.Error()
	}
	p.Commands = append(p.Commands, c)
}

// plannedDocument returns the document or runbook of a task and its parameters, with the
// shorthands Script, Patch and Baseline expanded.
func plannedDocument(task *fleet.WindowTask) (name string, parameters map[string][]string) {
	name = task.Document + task.Runbook // at most one is set
	parameters = map[string][]string{}
	maps.Copy(parameters, task.Parameters)

	if task.Script != "" {
		name = "Fleet-RunShellScript"
		parameters["commands"] = []string{task.Script}
	}
	if task.Patch != "" {
		name = definition.PatchDocument
		parameters["Operation"] = []string{task.Patch}
	}
	if task.Baseline != "" {
		name = definition.PatchDocument
		parameters["Baseline"] = []string{task.Baseline}
	}
	return name, parameters
}

// planRate adds the rate control and the canaries of a rollout's task. b is nil if it is not bound.
func (r *run) planRate(c *fleet.PlannedCommand, task *fleet.WindowTask, b *bound) {
	c.MaxConcurrency, c.MaxErrors = task.MaxConcurrency, task.MaxErrors
	if b != nil && b.req != nil {
		const forCanaries = false
		setRateControl(task, b, forCanaries, c.HostCount) // fills in b.req, with the defaults
		c.MaxConcurrency, c.MaxErrors = b.req.MaxConcurrency, b.req.MaxErrors
	}

	switch {
	case task.CanaryHosts != nil:
		var names []string
		matches := matcher(r.View, task.CanaryHosts)
		for _, n := range r.selectHosts(window.TargetsOf(r.window, task), anyCommand) {
			if matches(n) {
				names = append(names, n.Name)
			}
		}
		c.Canaries = nodeset.Fold(names)
	case task.Canary > 0:
		c.Canaries = fmt.Sprintf("%d of the hosts", task.Canary)
	}
}

// hostsDigest identifies a list of hosts, so that a change after the approval can be detected.
func hostsDigest(hosts []*fleet.Node) string {
	var ids []byte
	for _, n := range hosts {
		ids = append(ids, n.ID...)
	}
	return fleet.Sum(ids).String()[:32]
}

// checkApprovedHosts rejects the targets of a step if they select other hosts than the approvers saw.
func (r *run) checkApprovedHosts(step string, targets []fleet.WindowTarget) error {
	if r.e.Approved == nil {
		return nil
	}
	for _, approved := range r.e.Approved.Hosts {
		if approved.Step == step && approved.Digest != hostsDigest(r.selectHosts(targets, anyCommand)) {
			return errFinal{fleet.Errorf(fleet.Conflict, "its hosts changed after the approval")}
		}
	}
	return nil
}

var errLater = fleet.Errorf(fleet.NotFound, "it is known only when the step starts")

// fixedScope returns a scope with only the values that can no longer change, given the steps
// that can still start.
func (r *run) fixedScope(reachable []*runbook.Step) runbook.Scope {
	return func(name string) (runbook.Value, error) {
		if r.mayChange(name, reachable) {
			return runbook.Value{}, errLater
		}
		const noTime = 0 // only the date variables need one, and they may change
		return r.lookUp(name, noTime)
	}
}

// mayChange reports whether a named value can be different by the time that a step reads it.
// Names look like "Version" (a parameter), "build.Output" (a step's output) or "global:DATE".
func (r *run) mayChange(name string, reachable []*runbook.Step) bool {
	step, _, isOutput := strings.Cut(name, ".")
	switch {
	case isOutput && slices.Contains(reachable, r.book.Step(step)):
		return true
	case strings.HasPrefix(name, "variable:"), strings.HasPrefix(name, "global:DATE"):
		return true
	case !r.sample:
		return false
	case name == "automation:EXECUTION_ID":
		return true
	}

	// A sample stands for all child runs of a step, and lacks the parameters that differ between
	// them; see planChild.
	_, found := r.value(name)
	hasNamespace := strings.Contains(name, ":")
	return !found && !hasNamespace
}

// reachableSteps returns the steps that can still start, in the order of the file.
func (r *run) reachableSteps() []*runbook.Step {
	from := r.book.Steps[0]
	if n := len(r.e.Steps); n > 0 {
		from = r.book.Step(r.e.Steps[n-1].Task)
	}

	found := map[*runbook.Step]bool{}
	var visit func(*runbook.Step)
	visit = func(s *runbook.Step) {
		if s == nil || found[s] {
			return
		}
		found[s] = true
		for _, to := range r.successors(s) {
			visit(to)
		}
	}
	visit(from)

	return slices.DeleteFunc(slices.Clone(r.book.Steps), func(s *runbook.Step) bool { return !found[s] })
}

// successors returns the steps that can directly follow s. Some may be nil.
func (r *run) successors(s *runbook.Step) []*runbook.Step {
	if s.Action != runbook.ActionBranch {
		return []*runbook.Step{s.Next, s.OnFailure, s.OnCancel, s.Loop, s.Body}
	}

	// A branch names its possible next steps in its inputs.
	var next []*runbook.Step
	for _, to := range r.book.Steps {
		if to == s.Next || mentions(s.Inputs, to.Name) {
			next = append(next, to)
		}
	}
	return append(next, s.OnFailure, s.OnCancel, s.Loop)
}

// mentions reports whether a text is among the values of a tree.
func mentions(tree any, text string) bool {
	switch tree := tree.(type) {
	case map[string]any:
		return mentions(slices.Collect(maps.Values(tree)), text)
	case []any:
		return slices.ContainsFunc(tree, func(v any) bool { return mentions(v, text) })
	}
	return tree == text
}

// planRunbook adds the commands and definitions of a run and its children. prefix is empty for the
// top-level run, and "deploy/" for a child that its step deploy starts.
func (r *run) planRunbook(p *plan, prefix string) {
	reachable := r.reachableSteps()
	scope := r.fixedScope(reachable)
	for _, s := range reachable {
		if s.Action == runbook.ActionAPI || s.Action == runbook.ActionTags {
			r.planLabels(p, prefix+s.Name, s, scope)
		}
		if s.Inputs["Api"] == runbook.PutParameter {
			r.planParameter(p, prefix+s.Name, s, scope)
		}
		startsWork := s.SendsCommand() || s.Action == runbook.ActionRunbook
		if startsWork && len(p.Commands) <= maxPlanned {
			r.planStep(p, prefix, s, scope)
		}
	}
}

// planStep adds a step that sends a command or starts child runs.
func (r *run) planStep(p *plan, prefix string, s *runbook.Step, scope runbook.Scope) {
	r.planReference(p, s.Reference(scope)) // even if other inputs are not known yet

	var targets []fleet.WindowTarget
	target, targetErr := r.targetOf(s, scope)
	if target != nil {
		targets = []fleet.WindowTarget{*target}
	}
	p.addUses(r) // now, because binding resets r.uses

	if s.Action == runbook.ActionRunbook {
		r.planChild(p, prefix, s, scope, targets, targetErr)
		return
	}

	var task *fleet.WindowTask
	command, _, bindErr := r.bindStep(s, scope) // may return the command despite an error
	if command != nil {
		task = &command.Task
		if s.Action != runbook.ActionCommand {
			// Omit the parameters, which are only an internal encoding of the step.
			task = &fleet.WindowTask{Document: s.Action, RunAs: command.Task.RunAs}
		}
	}
	r.planCommand(p, prefix+s.Name, task, targets, cmp.Or(bindErr, targetErr))
}

// planReference adds a document or runbook to the plan. For a runbook, it also adds the documents
// and runbooks that its steps use when all parameters have their default values.
func (r *run) planReference(p *plan, ref runbook.Reference) {
	if ref.Name == "" || len(p.uses) > maxPlanned {
		return
	}

	// Resolving ref adds a use unless it is in the plan already. Stopping in that case ends the
	// recursion between runbooks that refer to each other.
	p.addUses(r)
	usesBefore := len(p.uses)
	version, err := r.resolveReference(ref)
	p.addUses(r)
	alreadyPlanned := len(p.uses) == usesBefore
	if err != nil || ref.Type != fleet.RunbookType || alreadyPlanned {
		return
	}

	book, err := Runbook(r.View, version)
	if err != nil {
		return
	}
	name, _ := fleet.CutSelector(ref.Name)
	child := &run{
		View:   r.View,
		owner:  r.owner,
		book:   book,
		source: version,
		e:      fleet.Execution{Name: name, Run: r.e.Run, Approved: r.e.Approved},
	}
	for _, nested := range book.References() {
		child.planReference(p, nested)
	}
}

// planLabels adds a step that changes labels, because those can grant access.
func (r *run) planLabels(p *plan, step string, s *runbook.Step, scope runbook.Scope) {
	api, request, inputErr := s.Call(scope)
	if inputErr != nil { // the inputs may not be known yet, but a literal Api still identifies a label change
		api, _ = s.Inputs["Api"].(string)
	}
	if api != runbook.AddTags && api != runbook.RemoveTags && s.Action != runbook.ActionTags {
		return
	}

	req, hosts, requestErr := r.labelChange(request.Data)
	if unknown := cmp.Or(inputErr, requestErr); unknown != nil {
		r.planCommand(p, step, nil, nil, unknown)
		return
	}

	labels := req.TagKeys
	for _, t := range req.Tags {
		labels = append(labels, t.Key+"="+t.Value)
	}
	task := &fleet.WindowTask{Document: api, Parameters: map[string][]string{"Labels": labels}}
	r.planCommand(p, step, task, []fleet.WindowTarget{{InstanceIds: hosts}}, nil)
}

// resolveReference resolves a document or runbook that a step names. It returns nil for a built-in one.
func (r *run) resolveReference(ref runbook.Reference) (*fleet.DefinitionVersion, error) {
	if ref.Type == fleet.RunbookType {
		_, version, err := r.childRunbook(ref.Name)
		return version, err
	}
	name := document.NameOf(ref.Name)
	if definition.BuiltIn(name) {
		return nil, nil
	}
	view, err := r.findReadableDefinition(entry.DocumentType, name)
	if err != nil {
		return nil, err
	}
	return r.Definition(entry.DocumentType, view.Name).Version(view.Version), nil
}

// planChild adds a step that starts child runs, and the steps of their runbook. targetErr is the
// reason why targets could not be determined.
func (r *run) planChild(
	p *plan, prefix string, s *runbook.Step, scope runbook.Scope, targets []fleet.WindowTarget, targetErr error,
) {
	c, err := s.Child(scope)
	if err != nil {
		r.planCommand(p, prefix+s.Name, nil, targets, err)
		return
	}

	// For each parameter, show the values of all child runs together.
	task := &fleet.WindowTask{Runbook: c.Runbook, Parameters: map[string][]string{}}
	for _, values := range append([]map[string]runbook.Value{c.Parameters}, c.Each...) {
		for name, v := range values {
			task.Parameters[name] = append(task.Parameters[name], v.Texts()...)
		}
	}

	var hosts []*fleet.Node
	if targets != nil {
		hosts = r.selectHosts(targets, anyCommand)
	}
	all, err := r.describeChildRuns(c, hosts)
	r.planCommand(p, prefix+s.Name, task, targets, cmp.Or(targetErr, err))
	if err != nil {
		return
	}

	if all.Count > 1 {
		planned := p.lastCommand()
		planned.MaxConcurrency = fmt.Sprint(all.Parallel)
		planned.MaxErrors = fmt.Sprint(all.MaxErrors)
	}
	if r.e.Run.Depth >= runbook.MaxNesting {
		return
	}

	// The first child run represents all of them, so it keeps only the values that they share.
	child := r.newChildRun(len(r.e.Steps), all, 0)
	child.sample = true
	child.e.Approved = r.e.Approved
	child.e.Run.Values = slices.DeleteFunc(child.e.Run.Values, func(v fleet.RunValue) bool {
		return variesByChild(c, child.book, v.Name)
	})
	child.planRunbook(p, prefix+s.Name+"/")
}

// variesByChild reports whether a parameter of book can differ between the runs that c describes.
func variesByChild(c *runbook.Child, book *runbook.Runbook, name string) bool {
	if name == c.TargetParameter {
		return true
	}
	for _, each := range c.Each {
		if _, given := each[name]; given {
			return true
		}
	}
	if _, given := c.Parameters[name]; given {
		return false
	}

	// A default that refers to other values is evaluated in each run.
	return strings.Contains(fmt.Sprint(book.Parameters[name].Default), "{{")
}
