package accesskey

// AWS clients authenticate to the gateway with an access key, which is an ID and a secret. The gateway
// then acts for them with that key's lease: a temporary credential for the fleet. This file creates,
// lists and removes the access keys that are stored on disk.

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base32"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/shapes"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/operator/access"
	"fleet/node/trust/ops"
)

const (
	accessKeyPrefix = "FLEET"
	accessKeyLength = 15 // after the prefix
	accessSecretLen = 40

	leaseFileSuffix  = ".credential"
	secretFileSuffix = ".secret"
	maxSecretFile    = 1 << 10

	// Statuses of an access key, besides those of its lease.
	keyLeaseUnknown = "unknown"    // the lease was deleted after it ended, or the caller cannot see it
	keyIncomplete   = "incomplete" // creating or removing it was interrupted
)

// A Dir is the private folder of a long-running gateway. Each access key has two files:
// NAME.credential, the credential of its lease, and ID.secret. The ID is derived from the
// lease's public key, so a new lease never revives an old secret.
type Dir string

// secretFile is the content of ID.secret.
type secretFile struct {
	Version int    `json:"version"`
	Name    string `json:"name"`
	Secret  string `json:"secret"`
	Owner   string `json:"owner,omitempty"`
}

// A Description describes a key of a long-running gateway.
type Description struct {
	Name            string           `json:"Name"`
	AccessKeyId     string           `json:"AccessKeyId"`
	SecretAccessKey string           `json:"SecretAccessKey,omitempty"` // only when it is new
	Owner           string           `json:"Owner,omitempty"`
	Status          string           `json:"Status"`
	Lease           *fleet.LeaseView `json:"Lease,omitempty"`
}

// NewSecret returns a random secret access key.
func NewSecret() string { return (rand.Text() + rand.Text())[:accessSecretLen] }

func accessKeyID(lease identity.Credential) string {
	public := lease.Key.Public()
	sum := fleet.Sum(public[:])
	return accessKeyPrefix + base32.StdEncoding.EncodeToString(sum[:])[:accessKeyLength]
}

func isAccessKeyID(id string) bool {
	rest, ok := strings.CutPrefix(id, accessKeyPrefix)
	return ok && len(rest) == accessKeyLength && strings.Trim(rest, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}

func (d Dir) leasePath(name string) string {
	return filepath.Join(string(d), name+leaseFileSuffix)
}
func (d Dir) secretPath(id string) string {
	return filepath.Join(string(d), id+secretFileSuffix)
}

// Prepare creates the folder if it is missing, and checks that it is private.
func (d Dir) Prepare() error {
	if _, err := os.Stat(string(d)); errors.Is(err, fs.ErrNotExist) {
		if err := os.MkdirAll(string(d), 0o700); err != nil {
			return err
		}
		return private.Restrict(string(d))
	}

	f, err := os.Open(string(d))
	if err != nil {
		return err
	}
	defer f.Close()
	// Reading an entry fails if the path is not a readable directory.
	if _, err := f.ReadDir(1); err != nil && err != io.EOF {
		return err
	}

	why, err := private.Exposed(f)
	if why == "" {
		return err // nil if the folder is private
	}

	// RepairCommand is meant for files. A directory also needs the execute bit.
	repair := strings.Replace(private.RepairCommand(string(d)), "chmod 600", "chmod 700", 1)
	return fleet.Errorf(fleet.Conflict, "the folder %s is for secrets, but %s", d, why).
		WithHint("use a folder of its own, and run: %s", repair)
}

// Names returns the names of the access keys, sorted.
func (d Dir) Names() (names []string, _ error) {
	entries, err := os.ReadDir(string(d))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, entry := range entries {
		name, ok := strings.CutSuffix(entry.Name(), leaseFileSuffix)
		if !ok {
			continue
		}
		if _, err := fleet.ParseOperatorName(name); err == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

func (d Dir) readSecret(id string) (*secretFile, error) {
	b, err := bounded.ReadFile(d.secretPath(id), maxSecretFile)
	if err != nil {
		return nil, err
	}
	file, err := parseSecretFile(b)
	if err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "%s: %w", d.secretPath(id), err).
			WithHint("remove the key with fleet gateway key rm, and create it again")
	}
	return file, nil
}

func parseSecretFile(b []byte) (*secretFile, error) {
	file := new(secretFile)
	if len(b) > maxSecretFile || wire.StrictJSON(b, file) != nil { // the decoder's error could quote the secret
		return nil, errors.New("the file is damaged, or from a newer release")
	}
	if file.Version != 1 {
		return nil, fmt.Errorf("the file has version %d; this release supports version 1", file.Version)
	}
	_, nameErr := fleet.ParseOperatorName(file.Name)
	_, ownerErr := fleet.ParseOperatorName(cmp.Or(file.Owner, file.Name))
	if nameErr != nil || ownerErr != nil || len(file.Secret) != accessSecretLen {
		return nil, errors.New("the file has an invalid name, owner or secret")
	}
	return file, nil
}

// loadLease reads the credential of an access key, and fails if it belongs to another fleet.
// All keys in a folder must belong to one fleet, because they share the gateway's caches.
func (d Dir) loadLease(api *client.Client, name string) (identity.Credential, error) {
	lease, err := identity.LoadCredential(d.leasePath(name))
	if err == nil && lease.Fleet != api.Fleet() {
		err = fleet.Errorf(fleet.Conflict, "%s has the access keys of another fleet, %s", d, lease.Name).
			WithHint("select that fleet with --context, or another folder with --dir")
	}
	return lease, err
}

// Create issues an access key with a lease of the same name. If that lease is active, it is
// renewed, and the key keeps its secret and, unless owner is set, its owner.
func (d Dir) Create(ctx context.Context, api *client.Client, req fleet.CreateLeaseRequest, owner string) (*Description, error) {
	if err := d.Prepare(); err != nil {
		return nil, err
	}

	oldID, err := d.existingID(api, req.Name)
	if err != nil {
		return nil, err
	}

	made, err := access.CreateLeaseFile(ctx, api, req, d.leasePath(req.Name))
	if err != nil {
		return nil, err
	}
	lease, err := identity.LoadCredential(d.leasePath(req.Name))
	if err != nil {
		return nil, err
	}
	key := &Description{Name: req.Name, AccessKeyId: accessKeyID(lease), Status: made.Lease.Status, Lease: &made.Lease}

	// A new lease has a new ID, so nothing refers to the old secret any more.
	if oldID != "" && oldID != key.AccessKeyId {
		if err := removeIfPresent(d.secretPath(oldID)); err != nil {
			return nil, err
		}
	}

	if err := d.saveSecret(key, owner); err != nil {
		return nil, err
	}

	// The gateway runs as the folder's owner.
	leaseErr := private.GiveToDirOwner(d.leasePath(req.Name))
	secretErr := private.GiveToDirOwner(d.secretPath(key.AccessKeyId))
	return key, errors.Join(leaseErr, secretErr)
}

// saveSecret writes the secret file of key, and sets key.Owner. An empty owner keeps the stored one.
// If the key has no secret yet, saveSecret generates one, and sets key.SecretAccessKey.
func (d Dir) saveSecret(key *Description, owner string) error {
	file, err := d.readSecret(key.AccessKeyId)
	if errors.Is(err, fs.ErrNotExist) {
		key.SecretAccessKey = NewSecret()
		file = &secretFile{Version: 1, Name: key.Name, Secret: key.SecretAccessKey}
	} else if err != nil {
		return err
	}
	file.Owner = cmp.Or(owner, file.Owner)
	key.Owner = file.Owner

	content := []byte(shapes.Encode(file) + "\n")
	return private.Replace(d.secretPath(key.AccessKeyId), content, 0o600)
}

// existingID returns the ID of the access key with a name, or "" if there is none. It loads
// every lease, not only that key's, to reject a folder that belongs to another fleet.
func (d Dir) existingID(api *client.Client, keyName string) (id string, _ error) {
	names, err := d.Names()
	if err != nil {
		return "", err
	}
	for _, name := range names {
		lease, err := d.loadLease(api, name)
		if err != nil {
			return "", err
		}
		if name == keyName {
			id = accessKeyID(lease)
		}
	}
	return id, nil
}

// List returns the access keys without their secrets, sorted by name.
func (d Dir) List(ctx context.Context, api *client.Client) ([]Description, error) {
	names, err := d.Names()
	if err != nil {
		return nil, err
	}

	keys := []Description{}
	for _, name := range names {
		key, err := d.describeKey(ctx, api, name)
		if err != nil {
			return nil, err
		}
		keys = append(keys, *key)
	}
	return keys, nil
}

// describeKey combines the files of one access key with the fleet's status of its lease.
func (d Dir) describeKey(ctx context.Context, api *client.Client, name string) (*Description, error) {
	lease, err := d.loadLease(api, name)
	if err != nil {
		return nil, err
	}
	leases, err := access.Leases(ctx, api, fleet.DescribeLeasesRequest{Name: name, Ended: true})
	if err != nil {
		return nil, err
	}

	// The name of a lease can be reused, so identify this one by its public key.
	key := &Description{Name: name, AccessKeyId: accessKeyID(lease), Status: keyLeaseUnknown}
	publicKey := lease.Key.Public().Text()
	i := slices.IndexFunc(leases, func(l fleet.LeaseView) bool { return l.Key == publicKey })
	if i >= 0 {
		key.Lease = &leases[i]
		key.Status = leases[i].Status
	}

	file, err := d.readSecret(key.AccessKeyId)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		key.Status = keyIncomplete
	case err != nil:
		return nil, err
	default:
		key.Owner = file.Owner
	}
	return key, nil
}

// Disable deletes the secret of an access key, so that the gateway rejects it. It needs no quorum.
func (d Dir) Disable(name string) error {
	lease, err := identity.LoadCredential(d.leasePath(name))
	if errors.Is(err, fs.ErrNotExist) {
		return fleet.Errorf(fleet.NotFound,
			"access key %q not found in %s", name, d).WithHint("list the keys with: fleet gateway key ls")
	}
	if err != nil {
		return err
	}

	if err := removeIfPresent(d.secretPath(accessKeyID(lease))); err != nil {
		return err
	}
	return private.SyncDir(string(d))
}

// Revoke revokes the lease of a disabled access key, and deletes its credential.
func (d Dir) Revoke(ctx context.Context, api *client.Client, name string) error {
	lease, err := d.loadLease(api, name)
	if err != nil {
		return err
	}

	public := lease.Key.Public() // identify the lease by key too, in case its name has been reused
	err = ops.RevokeLease.Call(ctx, api, fleet.RevokeLeaseRequest{Name: string(lease.Operator), PublicKey: public[:]}, nil)
	if err != nil && fleet.KindOf(err) != fleet.NotFound { // the fleet deletes ended leases
		return err
	}

	// Package credentials stores this hidden file beside the credential.
	trust := filepath.Join(string(d), "."+name+leaseFileSuffix+".trust")
	return errors.Join(removeIfPresent(trust), removeIfPresent(d.leasePath(name)))
}

func removeIfPresent(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
