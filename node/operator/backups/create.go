package backups

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"filippo.io/age"

	"fleet/node/api/client"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrollment"
	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/agekeys"
	"fleet/node/peer/rpc"
)

// Extras selects the optional contents of a backup.
type Extras struct {
	Keys  map[string][]byte // a voter's host identity, from enrollment.BackupParts
	Audit bool
	Files bool // software packages, hardening content and advisory data
}

// Create writes the fleet's state to a new file, signed with cred and encrypted to
// recipients. Once path exists, the file is complete, synced and read back.
func Create(ctx context.Context, api *client.Client, cred identity.Credential, path string, extras Extras,
	recipients []age.Recipient, now time.Time) (*Info, error) {
	c := &creation{api: api, cred: cred, extras: extras, recipients: recipients}
	c.backup.Signature = identity.FileSignature{Fleet: cred.Fleet, Operator: cred.Operator, Key: cred.Key.Public(), Made: now.Unix()}
	c.backup.HasAudit = extras.Audit

	state, err := api.State(ctx)
	if err != nil {
		return nil, err
	}
	err = writeVerified(path, func(to io.Writer) error { return c.writeContents(ctx, state, to) })
	if err := errors.Join(err, state.Close()); err != nil {
		return nil, err
	}

	info, err := Describe(path, &c.backup)
	if err != nil {
		return nil, err
	}
	info.AuditProblem = c.auditProblem
	info.FilesProblem = c.filesProblem
	return info, nil
}

// A creation is one call of Create.
type creation struct {
	api        *client.Client
	cred       identity.Credential
	extras     Extras
	recipients []age.Recipient

	// writeContents fills these in.
	backup       backup.Backup
	auditProblem string
	filesProblem string
}

// writeContents encrypts the state and the extras, and signs them.
func (c *creation) writeContents(ctx context.Context, state io.Reader, to io.Writer) error {
	w, err := backup.NewWriter(to, c.cred.Fleet, c.recipients...)
	if err != nil {
		return err
	}
	if c.extras.Audit {
		w.Audit = func(each func([]byte) error) error { return c.readAuditTrail(ctx, each) }
	}
	if c.extras.Files {
		w.Files = c.copyFile
	}

	b := &c.backup
	b.FSM, err = w.State(c.cred.Fleet, state)
	if err != nil {
		return err
	}

	b.Parts = c.extras.Keys
	if err := enrollment.CheckBackupHost(b.Parts, b.State()); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(b.Parts)) {
		if err := w.Part(name, bytes.NewReader(b.Parts[name])); err != nil {
			return err
		}
	}

	if c.extras.Files {
		c.filesProblem, err = w.StoredFiles(ctx, b, filestore.SetsToBackUp(b.State()))
		if err != nil {
			return err
		}
	}
	return w.Close(c.cred.Key, b.Signature)
}

func (c *creation) readAuditTrail(ctx context.Context, each func(line []byte) error) error {
	trail, err := c.api.ListAudit(ctx, fleet.ListAuditRequest{}, each)
	if err != nil {
		return err
	}
	if trail.MissingLines+trail.Damaged > 0 {
		c.auditProblem = "lines are missing or damaged on " + trail.Voter
	}
	return nil
}

func (c *creation) copyFile(ctx context.Context, set rpc.StoredSet, file fleet.Digest, to io.Writer) error {
	content, err := c.api.BackupFile(ctx, set.Manifest, file)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, content)
	return errors.Join(err, content.Close())
}

// writeVerified creates a file atomically, and only if it reads back as it was written.
func writeVerified(path string, write func(io.Writer) error) (err error) {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.partial") // 0600
	if err != nil {
		return fleet.Errorf(fleet.Invalid, "write the backup: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(f.Name()))
		}
	}()

	sum := sha256.New()
	err = write(io.MultiWriter(f, sum))
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("write the backup: %w", err)
	}

	if err := backup.ReadBack(os.Open, f.Name(), fleet.Digest(sum.Sum(nil))); err != nil {
		return err
	}
	if err := agekeys.RenameNoReplace(f.Name(), path); err != nil {
		return fmt.Errorf("write the backup: %w", err)
	}
	return nil
}
