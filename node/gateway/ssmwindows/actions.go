package ssmwindows

// This file translates what a window's task runs, its "action", between SSM's form and fleet's.
//
// In SSM, a task names a document in TaskArn, and has options and parameters. A fleet.WindowTask sets
// one of Script, Patch, Document and Runbook. It either pins its documents to the versions that were
// current when it was saved, or "follows" them, which means that each run looks them up again.
//
// Many SSM forms give the same task: a name or an ARN, "Deploy:3" or DocumentVersion 3. Terraform
// reports drift unless it reads back what it sent, so setAction returns the client's form for storage
// in an annotation, and describeAction reports that form for as long as it agrees with the task.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/window"
)

type taskParameters = map[string]model.MaintenanceWindowTaskParameterValueExpression

// A taskAction is how a client described what a task runs, without the parameters.
type taskAction struct {
	TaskArn    string
	Invocation *model.MaintenanceWindowTaskInvocationParameters `json:",omitempty"`
	Legacy     bool                                             `json:",omitempty"` // the parameters were in TaskParameters
	Host       string                                           `json:",omitempty"` // the placeholder in a runbook's TargetParameter

	AddedTimeout bool `json:",omitempty"` // the gateway added SSM's timeout to the parameters
}

// target returns the document that an action names, and whether it follows that document's changes.
// selector is a version such as "3" or "$LATEST", or empty for the default version.
func (a taskAction) target() (name, selector string, follows bool) {
	run := runCommandOf(a.Invocation)
	name, selector = fleet.CutSelector(objects.Document.WithoutARN(a.TaskArn))
	selector = cmp.Or(selector, run.DocumentVersion)
	newestBuiltIn := selector == fleet.SelectNewest && definition.BuiltIn(name)
	if selector == fleet.SelectDefault || newestBuiltIn {
		selector = ""
	}

	floating := selector == "" || followsDocument(run.DocumentVersion)
	return name, selector, floating && run.DocumentHash == ""
}

// deliverySeconds returns TimeoutSeconds, capped at the maximum window duration. The cap does
// not change behavior, because a window's cutoff always comes first.
func (a taskAction) deliverySeconds() int {
	return min(shapes.ValueOr(runCommandOf(a.Invocation).TimeoutSeconds, 0), int(window.MaxDuration/time.Second))
}

// An actionEffect is a comparison key. Actions with equal effects make a task behave the same.
type actionEffect struct {
	name, selector  string
	follows         bool
	deliverySeconds int
}

// effect returns what an action means for task t.
func (a taskAction) effect(t *fleet.WindowTask) actionEffect {
	name, selector, follows := a.target()
	if t.Patch != "" {
		selector = "" // a patch task does not store its document's version
	}

	// An action without a DocumentVersion, or with a built-in document, can describe both a pinned task and
	// one that follows its documents. In that case, the task's own setting applies.
	if runCommandOf(a.Invocation).DocumentVersion == "" || definition.BuiltIn(name) {
		follows = follows && t.FollowDocuments
	}
	return actionEffect{name: name, selector: selector, follows: follows, deliverySeconds: a.deliverySeconds()}
}

// runCommandOf returns the Run Command options of a task, which are empty if it has none.
func runCommandOf(p *model.MaintenanceWindowTaskInvocationParameters) *model.MaintenanceWindowRunCommandParameters {
	if p == nil || p.RunCommand == nil {
		return new(model.MaintenanceWindowRunCommandParameters)
	}
	return p.RunCommand
}

// legacyParameters converts parameters to the form of TaskParameters, SSM's older field for them.
func legacyParameters(parameters map[string][]string) taskParameters {
	legacy := taskParameters{}
	for name, values := range parameters {
		legacy[name] = model.MaintenanceWindowTaskParameterValueExpression{Values: values}
	}
	return legacy
}

// followsDocument reports whether a DocumentVersion can select other content as the document changes.
func followsDocument(version string) bool {
	return version == fleet.SelectDefault || version == fleet.SelectNewest
}

// describeAction sets d's TaskArn and parameters from t. It uses sent, the client's
// original form, only if that agrees with t: anyone who can edit the window can forge sent,
// and later updates are based on d.
func describeAction(d *ssmTask, t *fleet.WindowTask, sent taskAction) {
	reference, parameters := runspec.CommandOf(t)
	if t.TargetParameter != "" && isHostPlaceholder(sent.Host) {
		parameters[t.TargetParameter] = []string{sent.Host}
	}
	if sent.AddedTimeout {
		runspec.HideTimeout(parameters)
	}

	action := plainAction(t, reference)
	if sent.effect(t) == action.effect(t) {
		action = sent
	}

	d.TaskArn = action.TaskArn
	d.TaskInvocationParameters = shapes.Convert[*model.MaintenanceWindowTaskInvocationParameters](action.Invocation)
	run := runCommandOf(d.TaskInvocationParameters)
	run.Parameters = nil // they come only from t, because sent can be forged

	pin, pinned := t.Pinned[t.Document]
	if pinned && run.DocumentHash != "" && !strings.EqualFold(run.DocumentHash, pin.SHA256) {
		// The hash is stale, because the fleet CLI has since pinned different content.
		run.DocumentHash, run.DocumentHashType = "", ""
	}

	switch {
	case len(parameters) == 0: // do not add options just to hold an empty map
	case action.Legacy:
		d.TaskParameters = legacyParameters(parameters)
	default:
		run.Parameters = parameters
		d.TaskInvocationParameters = cmp.Or(d.TaskInvocationParameters, new(model.MaintenanceWindowTaskInvocationParameters))
		d.TaskInvocationParameters.RunCommand = run
	}

	if d.TaskInvocationParameters != nil {
		matchOptionsToTaskType(d.TaskInvocationParameters, t)
	}
}

// matchOptionsToTaskType is the inverse of asRunCommand. This file keeps the options of every task in
// the field RunCommand, but clients expect those of a runbook in Automation.
func matchOptionsToTaskType(options *model.MaintenanceWindowTaskInvocationParameters, t *fleet.WindowTask) {
	if t.Runbook != "" {
		options.Automation = shapes.Convert[*model.MaintenanceWindowAutomationParameters](options.RunCommand)
		options.RunCommand = nil
	} else {
		options.Automation = nil
	}
}

// plainAction derives an action from the stored task alone. reference names its document.
func plainAction(t *fleet.WindowTask, reference string) taskAction {
	action := taskAction{TaskArn: reference}
	run := new(model.MaintenanceWindowRunCommandParameters)

	name, selector := fleet.CutSelector(reference)
	follows := t.FollowDocuments && (selector == "" || followsDocument(selector))
	if objects.IsVersionNumber(selector) || follows {
		action.TaskArn = name
		run.DocumentVersion = cmp.Or(selector, fleet.SelectDefault)
	}
	if t.DeliverWithin != "" {
		run.TimeoutSeconds = new(int(window.Delivery(t) / time.Second))
	}

	if run.DocumentVersion != "" || run.TimeoutSeconds != nil {
		action.Invocation = &model.MaintenanceWindowTaskInvocationParameters{RunCommand: run}
	}
	return action
}

// splitAction validates a result of asRunCommand, and returns copies of its action and its parameters.
func splitAction(d *ssmTask) (taskAction, map[string][]string, error) {
	run := runCommandOf(d.TaskInvocationParameters)
	if len(run.Parameters) > 0 && len(d.TaskParameters) > 0 {
		return taskAction{}, nil, awsjson.Invalidf("specify parameters in either TaskInvocationParameters or TaskParameters")
	}
	parameters := map[string][]string{}
	maps.Copy(parameters, run.Parameters)
	for name, p := range d.TaskParameters {
		parameters[name] = append([]string{}, p.Values...)
	}

	action := taskAction{
		TaskArn:    d.TaskArn,
		Invocation: shapes.Convert[*model.MaintenanceWindowTaskInvocationParameters](d.TaskInvocationParameters),
		Legacy:     len(d.TaskParameters) > 0,
	}
	runCommandOf(action.Invocation).Parameters = nil

	name, _, _ := action.target()
	twoVersions := strings.Contains(objects.Document.WithoutARN(d.TaskArn), ":") && run.DocumentVersion != ""
	if name == "" || twoVersions {
		return taskAction{}, nil, awsjson.Invalidf("TaskArn must name a document, with a version only if there is no DocumentVersion")
	}
	return action, parameters, nil
}

// setAction changes what t runs from the description old to the description to, and pins its
// documents. It returns the action to store in the task's annotation.
func setAction(ctx context.Context, c *call.Call, t *fleet.WindowTask, old, to *ssmTask) (taskAction, error) {
	hadShortTimeout := runspec.HasShortTimeout(runspec.CommandOf(t))
	action, err := translateAction(t, old, to)
	if err != nil {
		return taskAction{}, err
	}

	// A stored task keeps the timeout that it has been running with.
	name, _, _ := action.target()
	if !hadShortTimeout {
		action.AddedTimeout, err = runspec.ShouldAddTimeout(ctx, c, name, t.Parameters)
		if err != nil {
			return taskAction{}, err
		}
	}
	if action.AddedTimeout {
		t.Parameters = runspec.WithTimeout(t.Parameters)
	}

	oldPins := t.Pinned
	if err := commandbuild.Pin(definitions.Store(ctx, c.API), t); err != nil {
		return taskAction{}, err
	}
	runspec.WarnOfPins(c, oldPins, t.Pinned, t.FollowDocuments)

	_, parameters := runspec.CommandOf(t)
	runspec.WarnOfPatchDefaults(c, name, parameters)
	return action, checkDocumentHash(t, name, runCommandOf(action.Invocation))
}

// translateAction is the part of setAction that needs no fleet.
func translateAction(t *fleet.WindowTask, old, to *ssmTask) (taskAction, error) {
	// Move a runbook's options to the field RunCommand, so that both task types take the same path.
	current, err := asRunCommand(old)
	if err != nil {
		return taskAction{}, err
	}
	wanted, err := asRunCommand(to)
	if err != nil {
		return taskAction{}, err
	}

	action, parameters, err := splitAction(wanted)
	if err != nil {
		return taskAction{}, err
	}
	name, selector, follows := action.target()

	_, oldParameters := runspec.CommandOf(t)
	if err := runspec.CheckParameterReferences(name, parameters, oldParameters); err != nil {
		return taskAction{}, err
	}
	t.Parameters = parameters

	// A pinned task stays pinned unless the request selects another document or version.
	if !sameDocumentVersion(current, wanted) {
		// Only stored documents can be followed. NestingDocument is built in, but runs stored ones.
		usesStoredDocuments := name == runspec.NestingDocument || !definition.BuiltIn(name)
		t.FollowDocuments = follows && usesStoredDocuments
	}

	if wanted.TaskType == typeAutomation {
		action.Host, err = setRunbook(t, documentReference(name, selector))
	} else {
		err = setDocument(t, name, selector)
	}
	if err != nil {
		return taskAction{}, err
	}

	// An unchanged timeout keeps its stored spelling, such as "1h".
	oldSeconds := shapes.ValueOr(runCommandOf(current.TaskInvocationParameters).TimeoutSeconds, 0)
	if seconds := action.deliverySeconds(); seconds == 0 {
		t.DeliverWithin = ""
	} else if seconds != oldSeconds {
		t.DeliverWithin = strconv.Itoa(seconds) + "s"
	}
	return action, nil
}

// sameDocumentVersion reports whether two results of asRunCommand have the same document, by name or
// ARN, and the same DocumentVersion and DocumentHash.
func sameDocumentVersion(a, b *ssmTask) bool {
	if objects.Document.WithoutARN(a.TaskArn) != objects.Document.WithoutARN(b.TaskArn) {
		return false
	}
	optionsA := runCommandOf(a.TaskInvocationParameters)
	optionsB := runCommandOf(b.TaskInvocationParameters)
	return optionsA.DocumentVersion == optionsB.DocumentVersion && optionsA.DocumentHash == optionsB.DocumentHash
}

// documentReference returns NAME:SELECTOR, or NAME if the selector is empty.
func documentReference(name, selector string) string {
	return strings.TrimSuffix(name+":"+selector, ":")
}

// setDocument makes t run a document; it is the inverse of runspec.CommandOf. t.Parameters
// must already be set. The script document is stored as t.Script only if t was a script task
// before.
func setDocument(t *fleet.WindowTask, name, selector string) error {
	reference := documentReference(name, selector)
	wasScript := t.Script != ""
	t.Script, t.Patch, t.Document = "", "", ""

	commands := t.Parameters["commands"]
	hasOneCommand := len(commands) == 1 && strings.TrimSpace(commands[0]) != ""
	operation := t.Parameters["Operation"]
	scansOrInstalls := len(operation) == 1 && slices.Contains([]string{fleet.PatchScan, fleet.PatchInstall}, operation[0])

	switch {
	case wasScript && reference == runspec.ScriptDocument && hasOneCommand:
		t.Script = commands[0]
		t.FollowDocuments = false
		delete(t.Parameters, "commands")
	case name == definition.PatchDocument && scansOrInstalls:
		t.Patch = operation[0]
		t.FollowDocuments = false
		delete(t.Parameters, "Operation")
		// The version is validated but not stored, because later versions only add parameters.
		_, err := commandbuild.BuiltInDocument(reference)
		return err
	default:
		t.Document = reference
	}
	t.Baseline = "" // only a patch task has one
	return nil
}

// checkDocumentHash verifies that a DocumentHash, if any, is that of a built-in version or of t's pin.
func checkDocumentHash(t *fleet.WindowTask, name string, run *model.MaintenanceWindowRunCommandParameters) error {
	hash := strings.ToLower(run.DocumentHash)
	_, _, builtIn := document.BuiltinByDigest(name, hash)
	switch {
	case hash == "":
		return nil
	case run.DocumentHashType == "Sha1":
		return awserr.Unsupported("the DocumentHashType Sha1: use Sha256")
	case !builtIn && t.Pinned[t.Document].SHA256 != hash:
		return awsjson.Invalidf("DocumentHash does not match document %s", name)
	}
	return nil
}
