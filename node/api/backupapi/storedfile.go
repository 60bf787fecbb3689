package backupapi

import (
	"context"
	"slices"

	"fleet/node/api/apicall"
	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/fileset"
)

// sendStoredFile streams a stored file, but only one that belongs in a backup. The stores also
// have snapshots and unfinished uploads.
func (h *Handlers) sendStoredFile(ctx context.Context, c *apicall.Call, req *fleet.CreateBackupRequest) error {
	digest, err := fleet.ParseDigest(req.File)
	if err != nil {
		return err
	}
	if err := c.ReadScope(ctx); err != nil {
		return err
	}

	sets := filestore.SetsToBackUp(c.Scope.Store)
	i := slices.IndexFunc(sets, func(set rpc.StoredSet) bool { return set.Manifest.String() == req.Manifest })
	if i < 0 {
		return fleet.Errorf(fleet.NotFound, "no definition that is backed up has this list of files")
	}
	set := sets[i]
	c.SetTarget(set.Title)

	from := h.Files.From(set.Stores).For(set.Type)
	if digest != set.Manifest {
		manifest, err := from.Manifest(ctx, set.Manifest)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(manifest.Files, func(e fileset.Entry) bool { return e.SHA256 == req.File }) {
			return fleet.Errorf(fleet.NotFound, "%s has no such file", set.Title)
		}
	}

	c.Writer.Header().Set("Content-Type", "application/octet-stream")
	return from.Copy(ctx, digest, c.StreamWriter())
}
