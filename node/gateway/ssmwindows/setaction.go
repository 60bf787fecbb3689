package ssmwindows

// This file sets what a window's task runs, its "action", from an SSM request.
//
// In SSM, a task names a document in TaskArn, and has options and parameters. A fleet.WindowTask sets
// one of Script, Patch, Document and Runbook. It either pins its documents to the versions that were
// current when it was saved, or "follows" them, which means that each run looks them up again.
//
// Many SSM forms give the same task, and Terraform reports drift unless it reads back the one that it
// sent. That form is returned as a taskAction, which the caller stores in an annotation.

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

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
)

// setAction changes what t runs from the description old to the description to, and pins its
// documents. It returns the action to store in the task's annotation.
func setAction(ctx context.Context, c *call.Call, t *fleet.WindowTask, old, to *ssmTask) (taskAction, error) {
	hadShortTimeout := runspec.HasShortTimeout(runspec.CommandOf(t))
	action, err := translateAction(t, old, to)
	if err != nil {
		return taskAction{}, err
	}

	// By default, fleet's patch document times out sooner than SSM's, so the gateway adds SSM's timeout as a
	// parameter. A task that has been running with the shorter timeout keeps it.
	name := action.document().name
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
	c.Warn(runspec.ValueNotes(definitions.Store(ctx, c.API), t)...)

	_, parameters := runspec.CommandOf(t)
	runspec.WarnOfPatchDefaults(c, name, parameters)
	return action, checkDocumentHash(t, name, runCommandOf(action.Invocation))
}

// translateAction sets t's document, parameters and delivery timeout. Unlike setAction, it sends no requests.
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
	doc := action.document()

	_, oldParameters := runspec.CommandOf(t)
	if err := runspec.CheckParameterReferences(doc.name, parameters, oldParameters); err != nil {
		return taskAction{}, err
	}
	t.Parameters = parameters

	// A pinned task stays pinned unless the request selects another document or version.
	if !sameDocumentVersion(current, wanted) {
		// Only stored documents can be followed. NestingDocument is built in, but runs stored ones.
		usesStoredDocuments := doc.name == runspec.NestingDocument || !definition.BuiltIn(doc.name)
		t.FollowDocuments = doc.follows && usesStoredDocuments
	}

	if wanted.TaskType == typeAutomation {
		action.Host, err = setRunbook(t, documentReference(doc.name, doc.selector))
	} else {
		err = setDocument(t, doc.name, doc.selector)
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
	runCommandOf(action.Invocation).Parameters = nil // they are stored in the task, not in its annotation

	twoVersions := strings.Contains(objects.Document.WithoutARN(d.TaskArn), ":") && run.DocumentVersion != ""
	if action.document().name == "" || twoVersions {
		return taskAction{}, nil, awsjson.Invalidf("TaskArn must name a document, with a version only if there is no DocumentVersion")
	}
	return action, parameters, nil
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
