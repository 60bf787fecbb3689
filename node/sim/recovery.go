package sim

// This file brings a fleet back after the loss of its quorum, from a voter's disk or from a backup.

import (
	"bytes"
	"os"
	"path/filepath"

	"filippo.io/age"

	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrollment"
	"fleet/node/operator/backups"
)

// TryRecover does what "fleet quorum recover" does on a stopped voter.
func (f *Fleet) TryRecover(name string, force bool) (*enrollment.Recovered, error) {
	f.T.Helper()
	file, root := f.RootKey()
	recovered, err := enrollment.RecoverFleet(f.T.Context(), enrollment.RecoverOptions{
		DataDir: f.DataDir(name),
		Root:    root,
		File:    file,
		Force:   force,
		Now:     f.Clock(name),
		Dial:    f.Hosts[name].DialContext,
		Confirm: func(*enrollment.Recoverable) error { return nil },
	})
	if err != nil {
		return nil, err
	}
	return recovered, file.NoteTrust(recovered.TrustVersion)
}

// Backup writes a backup file, and reads it back.
func (f *Fleet) Backup() (*backup.Backup, *backups.Info) {
	f.T.Helper()
	key, err := age.GenerateX25519Identity()
	f.must(err, "generate a backup key")

	c := f.Client()
	defer c.Close()
	path := filepath.Join(f.T.TempDir(), "backup")
	info, err := backups.Create(f.T.Context(), c, f.Credential, path, backups.Extras{}, []age.Recipient{key.Recipient()}, f.Now())
	f.must(err, "create a backup")

	encrypted, err := os.ReadFile(path)
	f.must(err, "read the backup")
	decoded, err := backup.Read(bytes.NewReader(encrypted), key)
	f.must(err, "decode the backup")
	return decoded, info
}

// Restore stops a running host, restores a backup there, and starts it as the only voter.
func (f *Fleet) Restore(b *backup.Backup, name string) {
	f.T.Helper()
	f.RestoreWith(name, enrollment.RestoreOptions{Backup: b}, false)
}

// RestoreWith is like Restore. It fills in the options that describe the host and the root key.
func (f *Fleet) RestoreWith(name string, o enrollment.RestoreOptions, pauseAutomation bool) {
	f.T.Helper()
	f.Crash(name)

	o.File, o.Root = f.RootKey()
	o.DataDir = f.DataDir(name)
	o.Now = f.Clock(name)
	o.Dial = f.Hosts[name].DialContext
	o.Confirm = func(r *enrollment.Recoverable) error {
		r.AutomationPaused = pauseAutomation
		return nil
	}
	_, err := enrollment.RestoreFleet(f.T.Context(), o)
	f.must(err, "restore the fleet on "+name)

	f.Credential.Addresses = []string{f.Address(name)}
	f.Start(name)
}
