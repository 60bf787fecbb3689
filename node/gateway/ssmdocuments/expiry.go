package ssmdocuments

import (
	"context"
	"fmt"
	"sync"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/stores"
	"fleet/node/spec/distributor"
)

// expiry finds the versions of one document that hosts can no longer install. Only packages have any.
type expiry struct {
	kind      *objects.Kind
	byDefault uint32
	onVoters  func() (map[string]bool, error) // has a key NAME:VERSION for each version that the voters keep
}

func newExpiry(ctx context.Context, c *call.Call, k *objects.Kind, byDefault uint32) *expiry {
	askVoters := func() (map[string]bool, error) { return stores.Lost(ctx, c.API, fleet.PackageType) }
	return &expiry{kind: k, byDefault: byDefault, onVoters: sync.OnceValues(askVoters)}
}

// check fails unless a version is known to be kept.
func (e *expiry) check(v *fleet.DefinitionView) error {
	isDefault := v.Version == e.byDefault
	if e.kind != objects.Package || distributor.Kept(v.Version, v.Newest, isDefault) {
		return nil
	}

	// An older version stays while an association installs it.
	onVoters, err := e.onVoters()
	if err != nil {
		return err
	}
	if _, kept := onVoters[fmt.Sprint(v.Name, ":", v.Version)]; kept {
		return nil
	}
	return awsjson.Errorf(awserr.InvalidDocumentVersion,
		"version %d of package %s has expired: the fleet keeps the archives of the last %d versions",
		v.Version, v.Name, distributor.MaxVersions)
}

// describe is describeDocumentVersion for a version that may have expired.
func (e *expiry) describe(v *fleet.DefinitionView) *documentDescription {
	described := describeDocumentVersion(e.kind, v, e.byDefault)
	if err := e.check(v); err != nil {
		described.Status = "Failed"
		described.StatusInformation = err.Error()
	}
	return described
}
