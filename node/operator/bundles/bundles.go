// Package bundles carries files across an air gap, as plain folders with one signed manifest.
// The isolated fleet is called the room.
//
// A bundle of packages has its files in fleet-files/, named by their SHA-256. Its manifest lists
// the whole snapshot, also the files that the room already has. Evidence has a few files with
// readable names. The manifest is written last, so an interrupted folder is never mistaken for
// a complete one.
package bundles

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/savedtext"
	"fleet/node/spec/fileset"
	"fleet/node/spec/snapshot"
	"fleet/node/system/digestfile"
)

// Kinds of folders. The manifest is in fleet-KIND.json.
const (
	KindBundle   = "bundle"
	KindEvidence = "evidence"
)

const (
	manifestVersion = 1
	maxManifest     = 2 * fileset.MaxManifest
	filesDir        = "fleet-files"

	// Prefixes of the files that are not part of the snapshot.
	folderPrefix   = "definitions/"
	binaryPrefix   = "binaries/"
	advisoryPrefix = "advisories/"
)

// Manifest is the signed list of a folder's files.
type Manifest struct {
	Version int       `json:"Version"`
	Kind    string    `json:"Kind"`
	Created time.Time `json:"Created"`
	Skip    []string  `json:"Skip,omitempty"` // see snapshot.Snapshot

	Room  string   `json:"Room,omitempty"` // the fleet that wrote the evidence, or the bundle's request
	Fleet fleet.ID `json:"Fleet,omitempty"`
	Notes []string `json:"Notes,omitempty"` // what the bundle or evidence may lack

	Files []Item `json:"Files"`
}

// Item is a file of a manifest.
type Item struct {
	fileset.Entry
	In string `json:"In,omitempty"` // if set, the folder omits the file, because the room has it from there
}

// isExtra reports whether the file is a definition, binary or advisory, and not part of the snapshot.
func (i *Item) isExtra() bool {
	return strings.HasPrefix(i.Name, folderPrefix) || strings.HasPrefix(i.Name, binaryPrefix) || strings.HasPrefix(i.Name, advisoryPrefix)
}

type signedManifest struct {
	Signer    string          `json:"Signer"`
	Signature []byte          `json:"Signature"`
	Manifest  json.RawMessage `json:"Manifest"` // signed without white space
}

// Folder is a manifest whose signature is valid. Its signer and its files are not checked yet.
type Folder struct {
	Manifest
	Dir    string
	Signer fleet.PublicKey

	Incomplete bool // Create has left out invalid input, which its notes name
}

func manifestPath(dir, kind string) string { return filepath.Join(dir, "fleet-"+kind+".json") }

func (f *Folder) path(e *fileset.Entry) string {
	if f.Kind == KindEvidence {
		return filepath.Join(f.Dir, e.Name)
	}
	return filepath.Join(f.Dir, filesDir, e.SHA256[:2], e.SHA256) // FAT32 limits the files in a folder
}

// sign completes the folder.
func (f *Folder) sign(key identity.PrivateKey) error {
	f.Version = manifestVersion
	f.Signer = key.Public()
	f.Created = f.Created.UTC().Truncate(time.Second)

	payload, err := json.Marshal(&f.Manifest)
	if err != nil {
		return err
	}
	signed := signedManifest{Signer: f.Signer.Text(), Signature: key.Sign(identity.UseBundle, payload), Manifest: payload}
	b, err := json.MarshalIndent(signed, "", " ")
	if err != nil {
		return err
	}

	// Do not write a manifest that its reader would reject.
	if _, err := parse(b); err != nil {
		return err
	}
	return saveFile(manifestPath(f.Dir, f.Kind), b)
}

// saveFile writes atomically, without the change of mode that FAT32 can refuse.
func saveFile(path string, b []byte) error {
	file := fileset.File{SHA256: fleet.Sum(b).String(), Size: int64(len(b))}
	if err := digestfile.Save(file, bytes.NewReader(b), path); err != nil {
		return err
	}
	return private.SyncDir(filepath.Dir(path))
}

// verifiedPayload returns the signed bytes of a manifest file and their signer. ok is false if
// the file is malformed or its signature is invalid.
func verifiedPayload(text []byte) (_ []byte, signer fleet.PublicKey, ok bool) {
	if len(text) > maxManifest {
		return nil, signer, false
	}
	var signed signedManifest
	if err := json.Unmarshal(text, &signed); err != nil {
		return nil, signer, false
	}

	// The file is indented, but the signature covers the compact form.
	var payload bytes.Buffer
	if err := json.Compact(&payload, signed.Manifest); err != nil {
		return nil, signer, false
	}

	signer, _ = fleet.ParsePublicKey(signed.Signer) //nolint:errcheck // the zero key verifies nothing
	ok = identity.Verify(signer, identity.UseBundle, payload.Bytes(), signed.Signature)
	return payload.Bytes(), signer, ok
}

func parse(b []byte) (*Folder, error) {
	text, err := savedtext.UTF8(b)
	if err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "cannot read the manifest: %w", err)
	}
	payload, signer, ok := verifiedPayload(text)
	if !ok {
		return nil, fleet.Errorf(fleet.Corrupt, "the manifest is damaged, or was changed after it was signed")
	}

	f := &Folder{Signer: signer}
	if err := json.Unmarshal(payload, &f.Manifest); err != nil || f.Version != manifestVersion {
		return nil, fleet.Errorf(fleet.Invalid, "the manifest has the unknown version %d", f.Version).
			WithHint("use the release of fleet that wrote it")
	}

	entries := make([]fileset.Entry, len(f.Files))
	for i, item := range f.Files {
		entries[i] = item.Entry

		// The names of extras and of evidence are used as paths, so they must stay inside the folder.
		usedAsPath := item.isExtra() || f.Kind != KindBundle
		local := fs.ValidPath(item.Name) && filepath.IsLocal(item.Name)
		if usedAsPath && (!local || item.In != "") {
			return nil, fleet.Errorf(fleet.Invalid, "the manifest has the invalid file name %.100q", item.Name)
		}
	}
	return f, errors.Join(fileset.CheckEntries(entries), snapshot.CheckSkip(f.Skip))
}

// Open reads the manifest of a folder. path can also be the manifest itself.
func Open(path, kind string) (*Folder, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	file := manifestPath(path, kind)
	if !info.IsDir() {
		file = path
		path = filepath.Dir(file)
	}

	b, err := bounded.ReadFile(file, maxManifest)
	if errors.Is(err, fs.ErrNotExist) {
		// The manifest is written last, so files without one are an interrupted bundle.
		if _, err := os.Stat(filepath.Join(path, filesDir)); err == nil && kind == KindBundle {
			return nil, fleet.Errorf(fleet.Corrupt, "the bundle in %s is incomplete: it has no %s", path, filepath.Base(file)).
				WithHint("copy it again, or repeat fleet bundle create")
		}
		return nil, fleet.Errorf(fleet.NotFound, "%s has no %s", path, filepath.Base(file)).
			WithHint("check that the disk is mounted, and that the command that wrote it has finished")
	}
	if err != nil {
		return nil, err
	}

	f, err := parse(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	if f.Kind != kind {
		wrongKind := fleet.Errorf(fleet.Invalid, "it is of the kind %.20q, not %s", f.Kind, kind)
		return nil, fmt.Errorf("%s: %w", file, wrongKind)
	}
	f.Dir = path
	return f, nil
}

// CheckSigner fails unless one of the keys has signed the folder.
func (f *Folder) CheckSigner(keys []string, hint string) error {
	if slices.Contains(keys, f.Signer.Text()) {
		return nil
	}
	return fleet.Errorf(fleet.Conflict, "%s is signed by %s, which is not a trusted key", f.Dir, f.Signer.Text()).WithHint("%s", hint)
}

// includedFiles returns the files that are in the folder, each content once.
func (f *Folder) includedFiles() (entries []fileset.Entry, size int64) {
	seen := map[string]bool{}
	for i := range f.Files {
		e := &f.Files[i].Entry
		if f.Files[i].In != "" || seen[f.path(e)] {
			continue
		}
		seen[f.path(e)] = true
		entries = append(entries, *e)
		size += e.Size
	}
	return entries, size
}

// Verify reads every file in the folder, and names those that differ from the manifest.
func (f *Folder) Verify(ctx context.Context, progress func(string)) error {
	entries, total := f.includedFiles()
	var bad []string
	read := int64(0)
	for i := range entries {
		e := &entries[i]
		progress(fmt.Sprintf("verifying: %d of %d MiB", read>>20, total>>20))
		name, _ := filepath.Rel(f.Dir, f.path(e)) //nolint:errcheck // it is below the folder
		if name != e.Name {
			name += " (" + e.Name + ")"
		}

		switch found, err := digestfile.Identify(f.path(e)); {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, fs.ErrNotExist):
			bad = append(bad, name+" is missing")
		case err != nil:
			bad = append(bad, err.Error())
		case found != e.File:
			bad = append(bad, name+" has changed")
		}
		read += e.Size
	}
	if len(bad) == 0 {
		return nil
	}

	const maxListed = 5
	listed := strings.Join(bad[:min(len(bad), maxListed)], "; ")
	err := fleet.Errorf(fleet.Corrupt, "%s does not match its manifest in %d of %d files: %s", f.Dir, len(bad), len(entries), listed)
	if f.Kind == KindBundle {
		return err.WithHint("copy it again, or repeat fleet bundle create, which replaces damaged files; a virus scanner can also remove them")
	}
	return err
}

// copyFile stores a file at a new path, if it has the expected content.
func copyFile(file fileset.File, from, to string) error {
	r, err := os.Open(from)
	if err != nil {
		return err
	}
	defer r.Close() //nolint:errcheck // only read

	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	saveErr := digestfile.Save(file, r, to)
	syncErr := private.SyncDir(filepath.Dir(to))
	return errors.Join(saveErr, syncErr)
}

// Key returns the key in a file. It first creates the file if create is set and it does not exist.
func Key(path string, create bool) (key identity.PrivateKey, created bool, err error) {
	key, err = identity.LoadKey(path)
	switch {
	case err == nil:
		return key, false, nil
	case !errors.Is(err, fs.ErrNotExist):
		return key, false, err
	case !create:
		return key, false, fleet.Errorf(fleet.NotFound, "there is no key file %s", path).WithHint("create one with: fleet bundle key %s", path)
	}
	if key, err = identity.GenerateKey(); err != nil {
		return key, false, err
	}
	return key, true, identity.SaveKey(path, key)
}
