package ssmwindows

// This file describes what a window's task runs, its "action", in SSM's form. setaction.go translates
// in the other direction.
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
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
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

// A documentChoice is the document that an action runs.
type documentChoice struct {
	name     string
	selector string // a version such as "3" or "$LATEST", or empty for the default version
	follows  bool   // each run looks the document up again
}

// document returns the document that an action names, in the same form for all of SSM's spellings.
func (a taskAction) document() documentChoice {
	options := runCommandOf(a.Invocation)
	name, selector := fleet.CutSelector(objects.Document.WithoutARN(a.TaskArn))
	selector = cmp.Or(selector, options.DocumentVersion)
	newestBuiltIn := selector == fleet.SelectNewest && definition.BuiltIn(name)
	if selector == fleet.SelectDefault || newestBuiltIn {
		selector = ""
	}

	versionCanChange := selector == "" || followsDocument(options.DocumentVersion)
	pinnedByHash := options.DocumentHash != ""
	return documentChoice{name: name, selector: selector, follows: versionCanChange && !pinnedByHash}
}

// deliverySeconds returns TimeoutSeconds, capped at the maximum window duration. The cap does
// not change behavior, because a window's cutoff always comes first.
func (a taskAction) deliverySeconds() int {
	requested := shapes.ValueOr(runCommandOf(a.Invocation).TimeoutSeconds, 0)
	return min(requested, int(window.MaxDuration/time.Second))
}

// An actionEffect is a comparison key. Actions with equal effects make a task behave the same.
type actionEffect struct {
	document        documentChoice
	deliverySeconds int
}

// effect returns what an action means for task t.
func (a taskAction) effect(t *fleet.WindowTask) actionEffect {
	doc := a.document()
	if t.Patch != "" {
		doc.selector = "" // a patch task does not store its document's version
	}

	// An action without a DocumentVersion, or with a built-in document, can describe both a pinned task and
	// one that follows its documents. In that case, the task's own setting applies.
	if runCommandOf(a.Invocation).DocumentVersion == "" || definition.BuiltIn(doc.name) {
		doc.follows = doc.follows && t.FollowDocuments
	}
	return actionEffect{document: doc, deliverySeconds: a.deliverySeconds()}
}

// runCommandOf returns a pointer to the Run Command options within p. If p has none, it returns empty
// options that are not part of p, so that callers can read and clear fields without checking for nil.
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

	// Convert makes a deep copy, so the changes below do not affect the action.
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
