package derive

// This file builds the command that a step sends.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/bind"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/node/ssm"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Defaults, as in "fleet run" and "fleet patch".
const (
	delivery        = entry.PromptDelivery * time.Second
	installDelivery = 10 * time.Minute // a host that crashes resumes the installation within this time
	canaryWatch     = "60"             // seconds
	maxComment      = 100
)

// bound is a task whose document and parameters are bound and permitted.
type bound struct {
	req      *ssm.SendCommandRequest
	content  []byte
	version  string
	document *document.Document
	installs bool
	need     policy.Request
	secrets  []string
}

// start adds the next step of a task. If it cannot be sent, the step has failed.
func (r *run) start(task *fleet.WindowTask) {
	step := fleet.ExecutionStep{Task: task.Name, Status: fleet.ExecutionInProgress, Started: r.in.Time}
	err := r.send(task, &step)
	r.e.Steps = append(r.e.Steps, step)
	if err = cmp.Or(err, r.checkSize()); err != nil {
		r.e.Steps[len(r.e.Steps)-1] = fleet.ExecutionStep{Task: task.Name, Status: fleet.ExecutionFailed, Reason: short(err.Error()), Started: r.in.Time}
		r.command, r.offline = nil, nil
	}
}

func (r *run) send(task *fleet.WindowTask, step *fleet.ExecutionStep) error {
	first, splits := r.lastStep(task.Name) == nil, r.Features() >= entry.RoundLevel
	earlier := r.tally(task.Name)
	// The ID is deterministic, so that after a restore hosts recognize the command and do not run
	// it twice.
	id := fleet.CommandID(fleet.DerivedID(r.e.ID, task.Name, fmt.Sprint(first)))
	if earlier.rounds > 0 {
		step.Round = earlier.rounds + 1
		id = fleet.CommandID(fleet.DerivedID(r.e.ID, task.Name, fmt.Sprint(step.Round)))
	}
	pseudo := bind.PseudoParameters(r.e.Name, task.Name, r.e.ID, id)
	if task.Runbook != "" {
		hosts := r.remaining(task, anyCommand)
		if task.TargetParameter != "" {
			r.noteLeftOut(window.TargetsOf(r.window, task), anyCommand)
		}
		if len(hosts) == 0 && task.TargetParameter != "" {
			return errNoHosts
		}
		all, err := r.taskChildren(task, hosts, pseudo)
		step.Children = all
		return err
	}
	b, err := r.bind(task, pseudo)
	if err = cmp.Or(err, r.checkApprovedHosts(task.Name, window.TargetsOf(r.window, task))); err != nil {
		return err
	}
	r.noteLeftOut(window.TargetsOf(r.window, task), b.need)
	hosts := r.remaining(task, b.need)
	if r.association != nil {
		b.req.Parameters[document.Association] = association.Mark{Name: r.e.Name, Version: r.e.Version, Revision: r.e.Revision}.Values()
		if !b.installs && !splits { // hosts that are left out would never install
			hosts = r.rolloutHosts(task, b, hosts, first)
		}
	}
	switch {
	case first && len(hosts) == 0:
		return errNoHosts
	case !splits && len(hosts) > r.maxHosts():
		return r.checkCount(hosts)
	case stopRounds(step, earlier, len(hosts)):
		return nil
	}
	if err := r.checkHosts(b, hosts); err != nil {
		return err
	}
	hosts = r.withholdVoters(task, step, hosts, b.installs)
	if len(hosts) == 0 {
		if step.Status, step.Counts.NotStarted = fleet.ExecutionSuccess, step.Withheld; step.Withheld > 0 {
			step.Status = fleet.ExecutionIncomplete
		}
		return nil
	}
	var canaries []*fleet.Node
	if first {
		if canaries, err = r.canaries(task, hosts, b.installs); err != nil {
			return err
		}
	}
	if canaries != nil {
		step.Canaries, hosts = len(canaries) < len(hosts), canaries
	}
	b.req.Comment = r.comment(step)
	limits := *task
	if canaries != nil && r.e.Type == fleet.RolloutType { // the canaries start together, as the printed plan shows
		limits.MaxConcurrency = fleet.Unlimited
	}
	limit(&limits, b, canaries != nil, earlier.hosts+len(hosts))
	var command *entry.DerivedCommand
	if all := len(hosts); splits && canaries == nil {
		if hosts, command, err = r.nextRound(b, hosts, earlier); len(hosts) < all {
			step.Round, step.More = earlier.rounds+1, true
		}
	} else {
		command, err = r.commandFor(b, hosts)
	}
	if err != nil {
		return err
	}
	if (step.Round > 0 || first && (task.Canary > 0 || task.CanaryHosts != nil)) && r.PredatesRestore(r.e.Due) && !r.repeatable(b) {
		return errMayRepeat
	}
	if step.Canaries || step.More { // the next step re-evaluates which voters to include
		step.Withheld, step.Reason = 0, ""
	}
	for i, n := range hosts {
		if window.Delivery(task) == 0 && r.in.Offline(n.ID) {
			r.offline = append(r.offline, uint32(i))
		}
	}
	r.command, step.Turns = command, r.takesTurns(b, hosts)
	step.Command, step.Digest, step.Installs, step.NotAfter = id, command.Digest(), b.installs, r.in.Stamp+r.e.StartBy-r.in.Time
	return nil
}

// errMayRepeat fails a task of several commands after a restore. Its hosts can be divided
// differently than in the lost run, and would not recognize the task under another ID.
var errMayRepeat = fleet.Errorf(fleet.Conflict, "the fleet was restored, and hosts may have run this task already; start it again if they have not")

// repeatable reports whether a second run of a task does no harm.
func (r *run) repeatable(b *bound) bool {
	return b.installs || r.association != nil && r.association.Schedule != fleet.ScheduleOnce
}

func (r *run) comment(step *fleet.ExecutionStep) string {
	text := "window " + r.e.Name + ": " + step.Task
	if r.e.Type == fleet.RolloutType {
		text = "rollout " + r.e.ID[:8] + ": " + step.Task
	}
	if r.association != nil {
		text = fmt.Sprintf("association %s: version %d", r.e.Name, r.e.Version)
	}
	if step.Canaries {
		text += " (canaries)"
	}
	return text[:min(len(text), maxComment)] // names are ASCII
}

// limit sets the rate control and the delivery time of a step.
func limit(task *fleet.WindowTask, b *bound, canaries bool, hosts int) {
	concurrency, errors, within := fleet.Unlimited, fleet.Unlimited, delivery
	if b.installs {
		concurrency, errors, within = "10%", "0", installDelivery
	} else if task.Patch != "" {
		concurrency = "50"
	}
	req := b.req
	req.MaxConcurrency, req.MaxErrors = cmp.Or(task.MaxConcurrency, concurrency), cmp.Or(task.MaxErrors, errors)
	req.TimeoutSeconds = int(cmp.Or(window.Delivery(task), within) / time.Second)
	if canaries {
		if req.MaxErrors = "0"; strings.HasSuffix(req.MaxConcurrency, "%") {
			req.MaxConcurrency = fleet.Unlimited
		}
		if task.Patch == fleet.PatchInstall && req.Parameters["WatchServices"] == nil {
			req.Parameters["WatchServices"] = []string{canaryWatch}
		}
	}
	if b.installs {
		bind.TakeTurns(req, hosts)
	}
}

// find reads a definition that the owner may read.
func (r *run) find(typ, reference string) (*fleet.DefinitionView, error) {
	name, selector := fleet.CutSelector(reference)
	if d := r.Definition(typ, name); typ == definition.Parameter && (d == nil || d.Newest().Removed) {
		if other := r.Definition(typ, definition.OtherSpelling(name)); other != nil {
			name = other.Name
		}
	}
	if typ != "Baseline" {
		if err := policy.Of(r.owner).Check(raftfsm.ReadOf(&entry.UseV1{Type: typ, Name: name})); err != nil {
			return nil, err
		}
	}
	v, err := r.findVersion(typ, name, selector)
	if err != nil {
		return nil, err
	}
	return viewOf(r.View, name, v), nil
}

func viewOf(v state.View, name string, version *fleet.DefinitionVersion) *fleet.DefinitionView {
	view := &fleet.DefinitionView{Name: name, Version: version.N, SHA256: version.Content.String(), Attributes: version.Attributes}
	view.SetBytes(v.DefinedContent(version.Content))
	return view
}

// Baselines returns the stored patch baselines.
func Baselines(v state.View) (stored []fleet.DefinitionView) {
	for _, d := range v.Definitions("Baseline", "", "", 0) {
		if version := d.Select(""); version != nil {
			stored = append(stored, *viewOf(v, d.Name, version))
		}
	}
	return stored
}

// bind binds a task to the current documents and parameters, and runs the checks that do not
// depend on hosts.
func (r *run) bind(task *fleet.WindowTask, pseudo map[string]string) (*bound, error) {
	if r.uses = nil; r.association != nil {
		pseudo = nil
	}
	task, err := r.withSources(task)
	if err != nil {
		return nil, err
	}
	req, err := bind.Task(bind.StoreFunc(r.find), task, pseudo)
	if err != nil {
		return nil, err
	}
	delete(req.Parameters, document.Association) // a task must not set this parameter, because hosts trust it in derived commands
	b := &bound{req: req, need: (&entry.SendCommandV1{DocumentName: req.DocumentName, DocumentHash: req.DocumentHash, Parameters: req.Parameters, RunAs: req.RunAs}).Permission()}
	may, anywhere := policy.Of(r.owner), b.need
	anywhere.Partial = true
	if err := may.Check(anywhere); err != nil {
		return nil, err
	}
	var builtIn bool
	if b.content, b.version, builtIn = document.BuiltinByDigest(req.DocumentName, req.DocumentHash); !builtIn {
		b.content, b.version = r.DefinedContent((&entry.UseV1{SHA256: req.DocumentHash}).Digest()), req.DocumentVersion
	}
	if b.document, err = document.Parse(b.content); err != nil {
		return nil, err
	}
	if _, err := document.ExecutionSeconds(b.document, req.Parameters); err != nil {
		return nil, window.In("Parameters", err)
	}
	if r.Features() < entry.QuoteLevel {
		if err := document.RefuseRequoted(b.document, req.Parameters); err != nil {
			return nil, window.In("Document", err)
		}
	}
	if b.installs, err = bind.Installs(b.document, req.Parameters); err != nil {
		return nil, window.In("Parameters", err)
	}
	if err := r.checkInstalls(); b.installs && r.association != nil && err != nil {
		return nil, window.In("Parameters", err)
	}
	if r.Features() >= entry.CheckLevel && document.AsksForCheck(req.Parameters) && len(document.Inspect(b.document, req.Parameters).Implied) > 0 {
		req.Parameters[document.CheckNeedsUpgrade] = []string{"true"}
	}
	if err := r.checkTemplateReads(b); err != nil {
		return nil, err
	}
	b.secrets, err = document.SecretsOf(b.document, req.Parameters)
	for _, name := range b.secrets {
		err = cmp.Or(err, may.Check(policy.Request{Operation: policy.ReadParameters, Name: name}))
	}
	return b, err
}

// checkHosts denies a named host on which the owner may not run a command.
func (r *run) checkHosts(b *bound, hosts []*fleet.Node) error {
	permitted := r.permitted(b.need)
	if i := slices.IndexFunc(hosts, func(n *fleet.Node) bool { return !permitted(n) }); i >= 0 {
		return policy.Denied("operator %q may not run this on host %s", r.owner.Name, hosts[i].ID)
	}
	return nil
}

// commandFor completes a copy of a request for its hosts.
func (r *run) commandFor(b *bound, hosts []*fleet.Node) (*entry.DerivedCommand, error) {
	if err := r.checkCount(hosts); err != nil {
		return nil, err
	}
	req, ids, views := new(*b.req), make([]string, len(hosts)), make([]fleet.NodeView, len(hosts))
	for i, n := range hosts {
		ids[i], views[i] = string(n.ID), fleet.NodeView{InstanceId: n.ID, Labels: n.Labels}
	}
	if bind.NeedsBaselines(req) {
		if r.e.Approved != nil && raftfsm.ChangedSince(r.View, "Baseline", r.e.Approved.Index) {
			return nil, errFinal{fleet.Errorf(fleet.Conflict, "a patch baseline changed after the approval")}
		}
		if err := bind.Baselines(req, Baselines(r.View), views); err != nil {
			return nil, err
		}
	}
	seconds, err := document.ExecutionSeconds(b.document, req.Parameters)
	if err != nil {
		return nil, err
	}
	request, err := r.encode(*req, ids)
	if err != nil {
		return nil, err
	}
	if size := len(request) + len(b.content); size > entry.MaxDerivedCommand {
		return nil, fleet.Errorf(fleet.TooLarge, "the command and the IDs of its %d hosts total %d bytes; the limit is %d", len(hosts), size, entry.MaxDerivedCommand)
	}
	parsed, err := entry.ParseSendCommand(request)
	if err != nil {
		return nil, err
	}
	command := &entry.DerivedCommand{Request: request, Document: b.content, Version: b.version, ExecutionSeconds: uint32(seconds)}
	return command, cmp.Or(command.Check(), raftfsm.MaySend(r.View, r.owner, parsed, r.in.Stamp))
}

// Check reports why a task of a valid window would fail before it reaches a host: a missing
// document, parameter or baseline, or a permission that its owner lacks. Errors name the field.
func Check(v state.View, w *fleet.Window, owner *fleet.Operator) error {
	return (&run{View: v, window: w, owner: owner}).check()
}

func (r *run) check() error {
	for i := range r.window.Tasks {
		task := &r.window.Tasks[i]
		if task.Runbook != "" {
			if err := r.checkRunbookTask(task); err != nil {
				return window.In("task "+task.Name, err)
			}
			continue
		}
		b, err := r.bind(task, bind.SamplePseudoParameters(task.Name))
		if err == nil && b.installs && task.CutoffBehavior == fleet.CancelTask {
			err = window.In("CutoffBehavior", fleet.Errorf(fleet.Invalid, "an installation cannot be cancelled at the cutoff: it could break the package database"))
		}
		if err == nil && r.owner.Limited() {
			err = window.In("Targets", r.checkHosts(b, r.remaining(task, b.need)))
		}
		if err == nil && (r.association == nil || b.installs) && r.e.Type == "" {
			err = r.checkRunnable(task, b)
		}
		if err = cmp.Or(err, window.In("RunAs", entry.CheckRunAs(task.RunAs))); err != nil {
			return window.In("task "+task.Name, err)
		}
	}
	return nil
}

// Problem is Check for a stored window. It also reports an owner who no longer exists.
func Problem(v state.View, version *fleet.DefinitionVersion, stamp int64) error {
	w, err := window.Parse(v.DefinedContent(version.Content))
	if err != nil {
		return err
	}
	owner, err := v.ActiveOwner(version, stamp)
	if err != nil {
		return err
	}
	return Check(v, w, owner)
}

// Matching returns how many hosts each task of a valid window selects for its owner.
func Matching(v state.View, w *fleet.Window, owner *fleet.Operator) map[string]int {
	r, counts := &run{View: v, window: w, owner: owner}, map[string]int{}
	for i := range w.Tasks {
		counts[w.Tasks[i].Name] = len(r.remaining(&w.Tasks[i], partialPermission(&w.Tasks[i])))
	}
	return counts
}
