package runspec

// fleet's AWS-RunPatchBaseline differs from SSM's in two defaults: it times out sooner, and it reboots
// only hosts that need it.
//
// To allow as much time as SSM, the gateway adds the parameter executionTimeout, which hosts of every
// release obey. Clients must not see it, or Terraform would try to remove it at every run. So a window
// task or an association has an annotation that says that it was added. A command has no annotations,
// and is shown without the parameter whenever that has SSM's value.

import (
	"context"
	"maps"
	"slices"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
)

const (
	timeoutParameter = "executionTimeout"
	ssmPatchTimeout  = "7200" // seconds
)

// HasShortTimeout reports whether a document, NAME or NAME:VERSION, would time out sooner than in SSM.
func HasShortTimeout(reference string, parameters map[string][]string) bool {
	name, _ := fleet.CutSelector(reference)
	return name == definition.PatchDocument && len(parameters[timeoutParameter]) == 0
}

// ShouldAddTimeout reports whether a document has a short timeout that the caller's roles allow to extend.
func ShouldAddTimeout(ctx context.Context, c *call.Call, reference string, parameters map[string][]string) (bool, error) {
	if !HasShortTimeout(reference, parameters) {
		return false, nil
	}
	if !c.API.Limited() {
		return true, nil
	}

	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, c.API, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return false, err
	}

	// Any rule may be the only one for some hosts, and the added parameter must not exclude those.
	for _, role := range caller.Roles {
		for _, rule := range role.Rules {
			if slices.ContainsFunc(rule.Documents, forbidsTimeout) {
				return false, nil
			}
		}
	}
	return true, nil
}

func forbidsTimeout(d fleet.DocumentRule) bool {
	_, listed := d.Parameters[timeoutParameter]
	return d.Name == definition.PatchDocument && !listed
}

// WithTimeout returns a copy of the patch document's parameters with SSM's timeout.
func WithTimeout(parameters map[string][]string) map[string][]string {
	extended := map[string][]string{}
	maps.Copy(extended, parameters)
	extended[timeoutParameter] = []string{ssmPatchTimeout}
	return extended
}

// HideTimeout deletes what WithTimeout adds. Any other value stays, because someone has chosen it.
func HideTimeout(parameters map[string][]string) {
	if slices.Equal(parameters[timeoutParameter], []string{ssmPatchTimeout}) {
		delete(parameters, timeoutParameter)
	}
}

// WarnOfPatchDefaults reports the PatchNotes of a request.
func WarnOfPatchDefaults(c *call.Call, documentName string, parameters map[string][]string) {
	for _, note := range PatchNotes(documentName, parameters) {
		c.Report(note)
	}
}

// PatchNotes has a warning for each default of a patch installation that differs from SSM's.
func PatchNotes(documentName string, parameters map[string][]string) (notes []string) {
	installs := document.Patches(documentName) && slices.Contains(parameters["Operation"], fleet.PatchInstall)
	if !installs {
		return nil
	}

	if HasShortTimeout(documentName, parameters) {
		notes = append(notes, "the installation times out after 30 minutes on each host; for SSM's 2 hours, set the parameter "+
			timeoutParameter+" to "+ssmPatchTimeout)
	}
	if !slices.Contains(parameters["RebootOption"], "NoReboot") {
		notes = append(notes, "a host reboots only if an update requires it, whereas SSM reboots after any installed patch")
	}
	return notes
}
