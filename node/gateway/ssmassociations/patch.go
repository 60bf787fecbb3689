package ssmassociations

// By default, fleet's patch document times out after 30 minutes, and SSM's after 2 hours. Clients of
// the gateway expect SSM's timeout, so the gateway adds it to the parameters if they have none.

import (
	"context"

	"fleet/node/gateway/call"
	"fleet/node/gateway/runspec"
	"fleet/node/spec/association"
)

// hasShortTimeout reports whether the association runs the patch document with fleet's default timeout.
func (v *storedVersion) hasShortTimeout() bool {
	name, _, parameters := v.task()
	return runspec.HasShortTimeout(name, parameters)
}

// limitNotes has a warning for each limit of a patch installation that defaults to less than in SSM.
func (v *storedVersion) limitNotes() (notes []string) {
	if !association.Installs(&v.Association) {
		return nil
	}
	if v.MaxConcurrency == "" {
		notes = append(notes, "without MaxConcurrency, 10% of the hosts install patches at a time, whereas SSM starts all at once")
	}
	if v.MaxErrors == "" {
		notes = append(notes, "without MaxErrors, the first failure stops the installation, whereas SSM continues")
	}
	return notes
}

// setPatchDefaults gives the patch document SSM's timeout, and warns of the defaults that still differ.
// old is the version that v replaces. If that already ran with the short timeout, v keeps it.
func (v *storedVersion) setPatchDefaults(ctx context.Context, c *call.Call, old *storedVersion) error {
	name, _, _ := v.task()
	addTimeout, err := runspec.ShouldAddTimeout(ctx, c, name, v.Parameters)
	if err != nil {
		return err
	}
	if addTimeout && !old.hasShortTimeout() {
		v.Parameters = runspec.WithTimeout(v.Parameters)
		v.extras.AddedTimeout = true
	}

	// Read the parameters only now, so that there is no warning about a timeout that was just added.
	_, _, parameters := v.task()
	runspec.WarnOfPatchDefaults(c, name, parameters)
	return nil
}
