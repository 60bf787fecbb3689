package ssmwindows

// What a window's task runs: SSM's document and parameters, and fleet's Script, Patch, Document and Runbook.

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
}

// target returns the document that an action names, and whether it follows that document's changes.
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

	// Such an action fits both a pinned task and one that follows its document, so the task decides.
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

func legacyParameters(parameters map[string][]string) taskParameters {
	legacy := taskParameters{}
	for name, values := range parameters {
		legacy[name] = model.MaintenanceWindowTaskParameterValueExpression{Values: values}
	}
	return legacy
}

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

	options := d.TaskInvocationParameters
	if options == nil {
		return
	}

	// So far, the options are those of RUN_COMMAND, whatever the task's type. See asRunCommand.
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
func setAction(ctx context.Context, c *call.Call, t *fleet.WindowTask, old, to *ssmTask) (none taskAction, err error) {
	old, err = asRunCommand(old)
	if err != nil {
		return none, err
	}
	to, err = asRunCommand(to)
	if err != nil {
		return none, err
	}

	action, parameters, err := splitAction(to)
	if err != nil {
		return none, err
	}
	name, selector, follows := action.target()

	stored := *t
	_, oldParameters := runspec.CommandOf(&stored)
	if err := runspec.CheckParameterReferences(name, parameters, oldParameters); err != nil {
		return none, err
	}
	t.Parameters = parameters

	// Another spelling of the same document must not remove its pin.
	run, oldRun := runCommandOf(to.TaskInvocationParameters), runCommandOf(old.TaskInvocationParameters)
	otherDocument := objects.Document.WithoutARN(to.TaskArn) != objects.Document.WithoutARN(old.TaskArn)
	if otherDocument || run.DocumentVersion != oldRun.DocumentVersion || run.DocumentHash != oldRun.DocumentHash {
		t.FollowDocuments = follows && (name == runspec.NestingDocument || !definition.BuiltIn(name))
	}

	if to.TaskType == typeAutomation {
		action.Host, err = setRunbook(t, strings.TrimSuffix(name+":"+selector, ":"))
	} else {
		err = setDocument(t, name, selector)
	}
	if err != nil {
		return none, err
	}

	// An unchanged timeout keeps its stored spelling, such as "1h".
	if seconds := action.deliverySeconds(); seconds == 0 {
		t.DeliverWithin = ""
	} else if seconds != shapes.ValueOr(oldRun.TimeoutSeconds, 0) {
		t.DeliverWithin = strconv.Itoa(seconds) + "s"
	}

	if err := commandbuild.Pin(definitions.Store(ctx, c.API), t); err != nil {
		return none, err
	}
	runspec.WarnOfPins(c, stored.Pinned, t.Pinned, t.FollowDocuments)
	return action, checkDocumentHash(t, name, run)
}

// setDocument makes t run a document; it is the inverse of runspec.CommandOf. t.Parameters
// must already be set. The script document is stored as t.Script only if t was a script task
// before.
func setDocument(t *fleet.WindowTask, name, selector string) error {
	reference := strings.TrimSuffix(name+":"+selector, ":")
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
	t.Baseline = ""
	return nil
}

func checkDocumentHash(t *fleet.WindowTask, name string, run *model.MaintenanceWindowRunCommandParameters) error {
	hash := strings.ToLower(run.DocumentHash)
	_, _, builtIn := document.BuiltinByDigest(name, hash)
	switch {
	case hash == "":
	case run.DocumentHashType == "Sha1":
		return awserr.Unsupported("the DocumentHashType Sha1: use Sha256")
	case !builtIn && t.Pinned[t.Document].SHA256 != hash:
		return awsjson.Invalidf("DocumentHash does not match document %s", name)
	}
	return nil
}
