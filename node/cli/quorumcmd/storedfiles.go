package quorumcmd

// This file handles the stored files of a backup: software packages, hardening content, advisory
// data and snapshots.

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"filippo.io/age"
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cluster/backup"
	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/operator/backups"
	"fleet/node/spec/definition"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
)

// noteFilesNotIncluded suggests --with-files, unless the fleet is known to have nothing that it would add.
func noteFilesNotIncluded(env *cmdenv.Env, c *cli.Context, api *client.Client) {
	if hasFiles, err := backups.HasFilesToInclude(c.Context, api); hasFiles || err != nil {
		env.Notes([]string{"without --with-files, you must store software packages, hardening content and advisory data again after a restore"})
	}
}

// restoreFiles extracts the stored files of a backup to this host's store. The agent finds them
// there, and new voters copy them from it.
func restoreFiles(b *backup.Backup, path, dataDir string, identities []age.Identity) error {
	if !b.HasFiles() {
		return nil
	}
	dir := filepath.Join(dataDir, filestore.DirName)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	f, err := os.Open(path)
	if err != nil {
		return err
	}
	save := func(file fileset.File, content io.Reader) error {
		return digestfile.Save(file, content, filepath.Join(dir, file.SHA256))
	}
	copyErr := b.CopyFiles(save, f, identities...)
	return errors.Join(copyErr, f.Close(), private.SyncDir(dir))
}

// warnOfMissingFiles lists the definitions whose files the backup lacks, and how to store them again.
func warnOfMissingFiles(env *cmdenv.Env, b *backup.Backup) {
	missing := map[string][]string{} // by type
	for _, set := range filestore.Sets(b.State()) {
		if !b.HasSet(set) {
			missing[set.Type] = append(missing[set.Type], set.Title)
		}
	}

	for _, t := range definition.Types {
		if names := missing[t.Name]; len(names) > 0 {
			env.WarningLines([]fleet.Warning{{
				Message: fmt.Sprintf("the backup lacks the files of %s", strings.Join(names, ", ")),
				Remedy:  "for each that no surviving host stores, " + filestore.StoreAgain(t.Name),
			}})
		}
	}
}
