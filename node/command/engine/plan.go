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
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/storedtext"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/window"
	"fleet/raftfsm"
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
func (r *anyRun) plan(step int) *plan {
	if r.e.Type == fleet.RunbookType {
		return r.runbookPlan(step)
	}

	p := r.newPlan(step)
	if r.e.Type == fleet.AccessType {
		p.Lease, p.err = ParseAccessRequest(r.startSignal())
		p.EndsWithLogin = r.IsPerson(p.Requester)
	}
	for _, task := range r.tasks() { // an access request has none
		r.planTask(p, &task)
	}
	r.encodePlan(p)
	return p
}

func (r *runbookRun) runbookPlan(step int) *plan {
	p := r.newPlan(step)
	keepEveryName := func(name string) (string, bool) { return name, true }
	p.Values = FormatRunValues(r.e.Run, keepEveryName)
	p.addDefinition(r.run, fleet.RunbookType, r.e.Name, r.source)
	const noPrefix = "" // only the steps of child runs have one
	r.planRunbook(p, noPrefix)
	r.encodePlan(p)
	return p
}

// newPlan returns a subject that does not yet say what would run.
func (r *run) newPlan(step int) *plan {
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
	return p
}

// planTask adds a task of a rollout. If its command cannot be built, it is listed with that error.
func (r *taskRun) planTask(p *plan, task *fleet.WindowTask) {
	command, bindErr := r.bind(task, nil)
	r.planCommand(p, task.Name, task, window.TargetsOf(r.window, task), bindErr)
	r.planRate(p.lastCommand(), task, command)
}

// encodePlan sets the text and the digest of a complete plan. A plan over the limits gets an error
// instead of its text.
func (r *run) encodePlan(p *plan) {
	p.text, _ = json.Marshal(&p.Subject) // cannot fail: the subject has only strings, numbers and maps
	if r.exceedsApprovalLimits(p) {
		p.text = nil
		p.err = fleet.Errorf(fleet.TooLarge, "what would run exceeds the limits of an approval: %d commands and %d KiB",
			maxPlanned, maxSubject>>10)
	}
	p.digest = fleet.Sum(p.text).String()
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
	if text, err := storedtext.Decode(content); err == nil {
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
func (r *taskRun) planRate(c *fleet.PlannedCommand, task *fleet.WindowTask, b *bound) {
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
