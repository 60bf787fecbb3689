// Package packages stores and lists the software packages of SSM Distributor.
//
// A package is a definition of type fleet.PackageType, so package definitions labels, annotates and
// removes it. Each definition version holds one manifest.json.
package packages

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/stores"
	"fleet/node/spec/distributor"
)

// Version is one version of a package.
type Version struct {
	Name     string                `json:"Name"`
	Version  string                `json:"Version"` // from the manifest
	Number   uint32                `json:"Number"`  // of the definition's version
	Default  bool                  `json:"Default"` // hosts install it if no version is specified
	Status   string                `json:"Status"`
	Size     int64                 `json:"Size"`
	Operator fleet.OperatorName    `json:"Operator"`
	Modified fleet.Instant         `json:"Modified"`
	Manifest *distributor.Manifest `json:"Manifest"`

	Stored *distributor.Package `json:"-"`
}

// Values of Version.Status.
const (
	Available   = "available"
	Unconfirmed = "unconfirmed" // no voter has confirmed a complete copy
	Expired     = "expired"     // see distributor.Kept
)

// List returns the default version of each package.
func List(ctx context.Context, api *client.Client) ([]Version, error) {
	all, err := definitions.All(ctx, api, fleet.PackageType)
	if err != nil {
		return nil, err
	}
	return describe(ctx, api, all, func(*fleet.DefinitionView) bool { return true })
}

// Versions returns all versions of a package, oldest first.
func Versions(ctx context.Context, api *client.Client, name string) ([]Version, error) {
	all, err := definitions.Versions(ctx, api, fleet.PackageType, name)
	if err != nil {
		return nil, err
	}
	inUse, err := definitions.FindVerbatim(ctx, api, fleet.PackageType, name)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(v fleet.DefinitionView) bool { return v.Removed })
	return describe(ctx, api, all, func(v *fleet.DefinitionView) bool { return v.Version == inUse.Version })
}

// SetDefault chooses the version that hosts install if none is specified, which can be distributor.Latest.
func SetDefault(ctx context.Context, api *client.Client, name, version string) (changed bool, _ error) {
	all, err := Versions(ctx, api, name)
	if err != nil {
		return false, err
	}

	// Without the default label, the newest version is the default.
	removeLabel := version == distributor.Latest
	for _, v := range slices.Backward(all) {
		selected := v.Version == version && v.Status != Expired
		if removeLabel || selected {
			reference := fmt.Sprint(name, ":", v.Number)
			return definitions.Label(ctx, api, fleet.PackageType, reference, []string{fleet.DefaultLabel}, removeLabel)
		}
	}
	return false, fleet.Errorf(fleet.NotFound, "%s has no version %.140q", name, version).
		WithHint("list them with: fleet package show %s", name)
}

func describe(ctx context.Context, api *client.Client, views []fleet.DefinitionView,
	isDefault func(*fleet.DefinitionView) bool) ([]Version, error) {
	lost, err := stores.Lost(ctx, api, fleet.PackageType)
	if err != nil {
		return nil, err
	}

	views, err = definitions.Readable(ctx, fleet.PackageType, views)
	if err != nil {
		return nil, err
	}

	all := []Version{}
	for i := range views {
		d := &views[i]
		p, err := distributor.Parse(d.Bytes())
		if err != nil {
			return nil, fmt.Errorf("%s: %w", d.Name, err)
		}

		v := Version{
			Name:     d.Name,
			Version:  p.Spec.Version,
			Number:   d.Version,
			Default:  isDefault(d),
			Status:   Available,
			Operator: d.Operator,
			Modified: d.Modified,
			Manifest: p.Spec,
			Stored:   p,
		}
		for _, size := range p.Sizes {
			v.Size += size
		}

		// The voters also report on the old versions that they keep for associations.
		unconfirmed, onVoters := lost[fmt.Sprint(d.Name, ":", d.Version)]
		if !onVoters && !distributor.Kept(d.Version, d.Newest, v.Default) {
			v.Status = Expired
		} else if unconfirmed {
			v.Status = Unconfirmed
		}
		all = append(all, v)
	}
	return all, nil
}
