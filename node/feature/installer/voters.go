package installer

import (
	"context"
	"fmt"
	"slices"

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
		return find(store, req), nil
	})
}

// find gives the same answer on each voter, because hosts compare them.
func find(store *state.Store, req *rpc.PackageRequest) *rpc.PackageResponse {
	d := store.Definition(fleet.PackageType, req.Name)
	if d == nil || d.Newest().Removed {
		return &rpc.PackageResponse{Problem: fmt.Sprintf("there is no package %.128q, and fleet does not include AWS's packages: store it with fleet package put", req.Name)}
	} else if req.Version == "" {
		return &rpc.PackageResponse{Content: store.DefinedContent(d.Select("").Content)}
	}
	for _, v := range slices.Backward(distributor.KeptVersions(d)) {
		content := store.DefinedContent(v.Content)
		if p, err := distributor.Parse(content); err == nil && p.Spec.Version == req.Version {
			return &rpc.PackageResponse{Content: content}
		}
	}
	return &rpc.PackageResponse{Problem: fmt.Sprintf("%s has no version %.128q: list its versions with fleet package show %[1]s", req.Name, req.Version)}
}
