package folders

// An association is converted as a window is. This file has the parts that differ.

import (
	"bytes"
	"context"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/folder"
)

func resolveAssociation(ctx context.Context, api *client.Client, store commandbuild.Store, text []byte, old *fleet.DefinitionView) (*resolved, error) {
	f, err := folder.ParseAssociationFile(text)
	if err != nil {
		return nil, err
	}

	x := &resolved{owner: f.Owner, paused: f.Paused, destinations: f.Destinations, attributes: definitions.OwnerAttributes(old, f.Owner)}
	x.notes, err = associations.Resolve(ctx, api, store, &f.Association, time.Now())
	if err != nil {
		return nil, f.Locate(err)
	}
	if err := associations.CheckExclusions(ctx, api, &f.Association, old.Bytes()); err != nil {
		return nil, f.Locate(err)
	}
	if err := associations.ChooseShell(ctx, api, &f.Association, old.Bytes()); err != nil {
		return nil, err
	}

	x.window = association.Rollout(&f.Association)
	x.content, err = association.Encode(&f.Association)
	return x, err
}

// associationText formats a stored association as the text of its file.
func associationText(content []byte) ([]byte, error) {
	a, err := association.Parse(content)
	if err != nil {
		return nil, err
	}
	return withResolutions((&folder.AssociationFile{Association: *a}).Format(), association.Rollout(a)), nil
}

// exportAssociation returns the file content for a stored association. An existing file that
// is equivalent is kept as it is.
func exportAssociation(ctx context.Context, _ *Edit, d pair) ([]byte, error) {
	a, err := association.Parse(d.stored.Bytes())
	if err != nil {
		return nil, err
	}
	file := folder.AssociationFile{Owner: d.stored.Attributes[fleet.OwnerAttribute], Paused: d.state.Paused, Association: *a}
	if d.item == nil {
		return file.Format(), nil
	}
	existing, err := folder.ParseAssociationFile(d.item.Content)
	if err != nil {
		return file.Format(), nil
	}

	// The service account may own it as the signer, without an owner attribute.
	if existing.Owner == string(d.state.Owner) {
		file.Owner = existing.Owner
	}
	if existing.Destinations != nil {
		file.Destinations = storedDestinations(d.stored)
	}
	existing.Name = ""
	association.Normalize(&existing.Association)
	if bytes.Equal(existing.Format(), file.Format()) {
		return d.item.Content, nil
	}

	// Resolve the file and compare again: it may name a saved target that was stored as labels.
	_, err = associations.Resolve(ctx, d.api, definitions.Store(ctx, d.api), &existing.Association, time.Now())
	if err == nil && bytes.Equal(existing.Format(), file.Format()) {
		return d.item.Content, nil
	}
	return file.Format(), nil
}
