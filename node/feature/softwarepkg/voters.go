package softwarepkg

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/distributor"
	"fleet/raftfsm/state"
)

// Catalog is the part of a voter that tells hosts what a package's name and version select.
type Catalog struct {
	Read func(ctx context.Context) (*state.Store, error)
}

// Run does nothing: a Catalog only answers.
func (Catalog) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Answer serves the definitions of packages.
func (c Catalog) Answer(s *rpc.Server) {
	rpc.MethodPackage.Handle(s, func(ctx context.Context, _ identity.Peer, req *rpc.PackageRequest) (*rpc.PackageResponse, error) {
		store, err := c.Read(ctx)
		if err != nil {
			return nil, err
		}
		content, err := distributor.Find(store.Definition(fleet.PackageType, req.Name), store.DefinedContent, req.Name, req.Version)
		if err != nil {
			return &rpc.PackageResponse{Problem: err.Error()}, nil //nolint:nilerr // voters must agree on this answer too
		}
		return &rpc.PackageResponse{Content: content}, nil
	})
}
