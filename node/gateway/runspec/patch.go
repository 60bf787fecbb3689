package runspec

// fleet's AWS-RunPatchBaseline differs from SSM's in two defaults: it times out sooner, and it reboots
// only hosts that need it.
//
// A command gets SSM's timeout as a parameter. Window tasks and associations only get a warning, because
// clients read their parameters back, and Terraform would try to remove an added one at every run.

import (
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/spec/definition"
)

const (
	timeoutParameter = "executionTimeout"
	ssmPatchTimeout  = "7200" // seconds
)

func installsPatches(documentName string, parameters map[string][]string) bool {
	return documentName == definition.PatchDocument && slices.Contains(parameters["Operation"], fleet.PatchInstall)
}

// WithPatchTimeout returns the parameters of a command, with SSM's timeout if it installs patches and has none.
func WithPatchTimeout(documentName string, parameters map[string][]string) map[string][]string {
	if !installsPatches(documentName, parameters) || len(parameters[timeoutParameter]) > 0 {
		return parameters
	}

	parameters = maps.Clone(parameters)
	parameters[timeoutParameter] = []string{ssmPatchTimeout}
	return parameters
}

// WarnOfPatchDefaults warns if a patch installation relies on a default that differs from SSM's.
func WarnOfPatchDefaults(c *call.Call, documentName string, parameters map[string][]string) {
	if !installsPatches(documentName, parameters) {
		return
	}

	if len(parameters[timeoutParameter]) == 0 {
		c.Report("the installation times out after 30 minutes on each host; for SSM's 2 hours, set the parameter " +
			timeoutParameter + " to " + ssmPatchTimeout)
	}
	if !slices.Contains(parameters["RebootOption"], "NoReboot") {
		c.Report("a host reboots only if an update requires it, whereas SSM reboots after any installed patch")
	}
}
