package backups

// This file tells which stored files, such as software packages, a backup has and lacks.

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/cluster/backup"
	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

func (info *Info) listFiles(b *backup.Backup) {
	for _, set := range filestore.Sets(b.State()) {
		if b.HasSet(set) {
			info.FilesIncluded = append(info.FilesIncluded, set.Title)
		} else {
			info.FilesNotIncluded = append(info.FilesNotIncluded, set.Title)
		}
	}
}

// HasFilesToInclude reports whether the fleet has definitions whose files Extras.Files would add to a backup.
func HasFilesToInclude(ctx context.Context, api *client.Client) (bool, error) {
	for _, t := range definition.Types {
		if !filestore.IsBackedUp(t.Name) {
			continue
		}
		found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: t.Name})
		if err != nil {
			return false, err
		}
		if len(found.Definitions) > 0 {
			return true, nil
		}
	}
	return false, nil
}
