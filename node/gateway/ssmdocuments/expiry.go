package ssmdocuments

// A package is a document with archives, which the voters store. They keep the archives of the default
// version, of the newest few, and of any version that an association installs. Every other version has
// "expired": it is still listed, but hosts can no longer install it.

import (
	"context"
	"fmt"
	"sync"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/distributor"
	"fleet/node/trust/ops"
)

// expiry finds the versions of one document that hosts can no longer install. Only packages have any.
type expiry struct {
	kind      *objects.Kind
	byDefault uint32                          // the number of the default version
	onVoters  func() (map[string]bool, error) // versionsOnVoters, called at most once
}

func newExpiry(ctx context.Context, c *call.Call, k *objects.Kind, byDefault uint32) *expiry {
	askVoters := func() (map[string]bool, error) { return versionsOnVoters(ctx, c) }
	return &expiry{kind: k, byDefault: byDefault, onVoters: sync.OnceValues(askVoters)}
}

// versionsOnVoters returns the set of package versions, as NAME:VERSION, that any voter keeps.
func versionsOnVoters(ctx context.Context, c *call.Call) (map[string]bool, error) {
	var found fleet.DescribeStoresResult
	if err := ops.DescribeStores.Call(ctx, c.API, fleet.DescribeStoresRequest{Type: fleet.PackageType}, &found); err != nil {
		return nil, err
	}

	// A voter reports a count of missing files for every version that it keeps, even if that is zero.
	// The count does not matter here, because a version with an incomplete copy has not expired.
	kept := map[string]bool{}
	for _, voter := range found.Stores {
		for version := range voter.Missing {
			kept[version] = true
		}
	}
	return kept, nil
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
