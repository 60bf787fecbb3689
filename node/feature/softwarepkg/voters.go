package softwarepkg

import (
	"context"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// Catalog is the part of a voter that tells hosts what a package's name and version select.
type Catalog struct {
	Read         func(ctx context.Context) (*state.Store, error)
	Associations func(ctx context.Context) (*engine.Catalog, error)
}

// Run does nothing: a Catalog only answers.
func (Catalog) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Answer serves the definitions of packages.
func (c Catalog) Answer(s *rpc.Server) {
	rpc.MethodPackage.Handle(s, c.find)
}

func (c Catalog) find(ctx context.Context, peer identity.Peer, req *rpc.PackageRequest) (*rpc.PackageResponse, error) {
	store, err := c.Read(ctx)
	if err != nil {
		return nil, err
	}
	version, err := store.FindPackage(req.Name, req.Version)
	if err != nil {
		return &rpc.PackageResponse{Problem: err.Error()}, nil //nolint:nilerr // voters must agree on this answer too
	}

	// A scheduled run gets a new default version only after its rollout has passed.
	if req.Scheduled && req.Version == "" {
		n := store.Node(peer.Node)
		if n == nil {
			return nil, fleet.Errorf(fleet.Unavailable, "this voter does not know host %s", peer.Node)
		}
		associations, err := c.Associations(ctx)
		if err != nil {
			return nil, err
		}
		version = associations.ScheduledDefault(store.View, n, req.Name, version)
	}
	return &rpc.PackageResponse{Content: store.DefinedContent(version.Content)}, nil
}
