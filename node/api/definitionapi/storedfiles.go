package definitionapi

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"fleet/node/api/apicall"
	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/fileset"
	"fleet/node/spec/snapshot"
	"fleet/raftfsm/state"
)

// DescribeStores reports on the hosts that store the files of a definition type.
func (h *Handlers) DescribeStores(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeStoresRequest) (*fleet.DescribeStoresResult, error) {
	if !definition.Of(req.Type).HasFiles || len(req.Hosts) > snapshot.MaxStores {
		return nil, fleet.Errorf(fleet.Invalid, "expected a definition type with stored files, and at most %d hosts",
			snapshot.MaxStores)
	}
	if _, err := c.Scope.Definition(req.Type, ""); err != nil {
		return nil, err
	}
	for _, id := range req.Hosts {
		if n := store.Node(id); n == nil || !c.Scope.Sees(id) {
			return nil, c.Scope.NoHost(string(id))
		}
	}

	views := h.Stores.Describe(ctx, store, req.Type, req.Hosts)
	for i := range views {
		v := &views[i]
		maps.DeleteFunc(v.Missing, func(name string, _ int) bool { return !c.Scope.SeesDefinition(req.Type, name) })
		if n := store.Node(v.InstanceId); n != nil && !c.Scope.Sees(n.ID) {
			v.Name = string(v.InstanceId)
		}
	}
	return &fleet.DescribeStoresResult{Stores: views}, nil
}

// GetManifest streams the list of a definition's stored files.
func (h *Handlers) GetManifest(ctx context.Context, c *apicall.Call, req *fleet.GetManifestRequest) error {
	if err := c.ReadScope(ctx); err != nil {
		return err
	}
	if _, err := c.Scope.Definition(req.Type, req.Name); err != nil {
		return err
	}

	sets := filestore.Sets(c.Scope.Store)
	i := slices.IndexFunc(sets, func(set rpc.StoredSet) bool { return set.Type == req.Type && set.Name == req.Name })
	if i < 0 {
		return fleet.Errorf(fleet.NotFound, "%s %.140q has no stored files", definition.Of(req.Type).Noun, req.Name)
	}

	set := sets[i]
	b, err := h.Files.From(set.Stores, set.Former).For(set.Type).Bytes(ctx, set.Manifest, fileset.MaxManifest)
	if err != nil { // another voter would fail too, so the client must not retry
		return fleet.Errorf(fleet.Conflict, "cannot get the list of files of %s %s: %v", definition.Of(req.Type).Noun, req.Name, err)
	}

	c.Writer.Header().Set("Content-Type", "application/json")
	return c.Copy(bytes.NewReader(b))
}
