// Package runspec has what window tasks, associations and commands share: the document that they run, its
// parameters, and the destinations of their output.
package runspec

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/spec/definition"
)

const (
	// ScriptDocument is the document that SSM clients see in place of a script.
	ScriptDocument = "Fleet-RunShellScript"
	// NestingDocument is the built-in document that runs stored ones.
	NestingDocument = "AWS-RunDocument"
	// ResourcePlaceholder stands for the host in the parameters of a runbook.
	ResourcePlaceholder = "{{RESOURCE_ID}}"
)

// WarnOfPins warns when a document is pinned to a version or its pin changes. SSM users would
// expect the document's default version to be followed.
func WarnOfPins(c *call.Call, old, pins map[string]fleet.DocumentPin, follows bool) {
	if follows && len(old) > 0 {
		c.Warn("its documents are no longer pinned, so anyone who can edit them can run anything as its owner")
	}
	for _, reference := range slices.Sorted(maps.Keys(pins)) {
		pin := pins[reference]
		was, pinned := old[reference]
		if !pinned && !strings.Contains(reference, ":") {
			c.Warn(fmt.Sprintf("document %s is pinned to version %d; to follow its updates, set DocumentVersion to $DEFAULT",
				reference, pin.Version))
		} else if pinned && was != pin {
			c.Warn(fmt.Sprintf("document %s is now pinned to version %d instead of %d", reference, pin.Version, was.Version))
		}
	}
}

var parameterReference = regexp.MustCompile(`\{\{\s*ssm(-secure)?:`)

// CheckParameterReferences rejects new references that would reach hosts as literal text.
func CheckParameterReferences(documentName string, parameters, old map[string][]string) error {
	// These built-in documents resolve references themselves.
	if strings.HasPrefix(documentName, "Fleet-") && documentName != ScriptDocument {
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		isSource := strings.EqualFold(name, "sourceInfo") // exempt, because references to download credentials are resolved
		changed := !slices.Equal(parameters[name], old[name])
		if !isSource && changed && slices.ContainsFunc(parameters[name], parameterReference.MatchString) {
			return awserr.Unsupported("{{ssm:...}} in the value of the parameter %.100q", name).
				WithHint("put the reference into the document instead")
		}
	}
	return nil
}

// CommandOf returns the document or runbook that a task runs, and all its parameters.
func CommandOf(t *fleet.WindowTask) (reference string, parameters map[string][]string) {
	parameters = map[string][]string{}
	maps.Copy(parameters, t.Parameters)
	switch {
	case t.Runbook != "":
		if t.TargetParameter != "" {
			parameters[t.TargetParameter] = []string{ResourcePlaceholder}
		}
		return t.Runbook, parameters
	case t.Script != "":
		parameters["commands"] = []string{t.Script}
		return ScriptDocument, parameters
	case t.Patch != "":
		parameters["Operation"] = []string{t.Patch}
		return definition.PatchDocument, parameters
	}
	return document.NameOf(t.Document), parameters
}
