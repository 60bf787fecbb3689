package ssmassociations

import (
	"context"

	"fleet/node/gateway/call"
	"fleet/node/gateway/runspec"
)

func (a *storedVersion) hasShortTimeout() bool {
	name, _, parameters := a.task()
	return runspec.HasShortTimeout(name, parameters)
}

// setPatchDefaults gives the patch document SSM's timeout, and warns of the defaults that still differ.
// A stored association keeps the timeout that it has been running with.
func (a *storedVersion) setPatchDefaults(ctx context.Context, c *call.Call, old *storedVersion) error {
	name, _, _ := a.task()
	addTimeout, err := runspec.ShouldAddTimeout(ctx, c, name, a.Parameters)
	if err != nil {
		return err
	}
	if addTimeout && !old.hasShortTimeout() {
		a.Parameters = runspec.WithTimeout(a.Parameters)
		a.extras.AddedTimeout = true
	}

	_, _, parameters := a.task()
	runspec.WarnOfPatchDefaults(c, name, parameters)
	return nil
}
