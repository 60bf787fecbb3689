package bundles

// A bundle is created on a connected machine for an air-gapped fleet, called the room. The room's
// request describes the packages that it needs, and lists the files that it already has. The manifest
// lists those files too, with their source in Item.In, but the folder omits them.
//
// Besides this snapshot of packages, a bundle can carry "extras": definitions, binaries and advisories.

import (
	"cmp"
	"context"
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
	"fleet/node/operator/cves"
	"fleet/node/spec/advisory"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
	"fleet/node/system/pkgexport"
)

// CreateOptions describe a new bundle.
type CreateOptions struct {
	exportspec.ExportOptions
	Request  string   // path; may be empty if there are other files
	After    []string // bundles that the room imports before this one
	Full     bool     // also carry the files that the room has
	Folder   string   // of definitions
	Binaries []string

	Advisories []string // sources, as for cves.Reducer

	Key      identity.PrivateKey
	Now      time.Time
	Progress func(text string)
}

// Create writes a bundle to dir. It keeps the intact files of an earlier attempt or bundle
// there, and at the end removes those that it does not need. notes are warnings for the user, and
// are valid even after an error.
func Create(ctx context.Context, dir string, o CreateOptions) (f *Folder, notes []string, err error) {
	extras, err := o.extras()
	if err != nil {
		return nil, nil, err
	}
	request, err := o.readRequest(dir)
	if err != nil {
		return nil, nil, err
	}

	earlier, _ := Open(dir, KindBundle) //nolint:errcheck // without a readable bundle, there are no packages to protect
	if earlier != nil && request == nil && earlier.Summary().Packages > 0 {
		return nil, nil, fleet.Errorf(fleet.Conflict, "%s has a bundle with packages, which this one would replace", dir).
			WithHint("add --request to carry both, or write to another folder")
	}

	// The reducer condenses the advisories into one temporary file for each OS release.
	reducer := &cves.Reducer{Now: o.Now, Progress: o.Progress}
	defer reducer.Close()
	releases, err := reducer.Read(ctx, o.Advisories)
	if err != nil {
		return nil, nil, err
	}
	for _, r := range releases {
		extras[advisoryPrefix+string(r.Release)+advisory.FileSuffix] = r.Path
	}

	if err := makeBundleDirs(dir); err != nil {
		return nil, nil, err
	}

	manifest := Manifest{Kind: KindBundle, Created: o.Now, Skip: o.Skip, Files: []Item{}}
	f = &Folder{Dir: dir, Manifest: manifest}
	if request != nil {
		f.Room, f.Fleet = request.Room, request.Fleet
		if notes, err = f.addPackages(ctx, request, &o); err != nil {
			return nil, notes, err
		}
	}
	for name, source := range extras {
		if err := f.addExtra(name, source); err != nil {
			return nil, notes, fmt.Errorf("%s: %w", source, err)
		}
	}

	// Invalid advisories do not prevent a bundle with the others.
	notes = append(notes, reducer.Notes...)
	if err := reducer.LeftOut(); err != nil {
		notes = append(notes, err.Error())
		f.Incomplete = true
	}

	slices.SortFunc(f.Files, func(a, b Item) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.SHA256, b.SHA256))
	})
	if err := f.sign(o.Key); err != nil {
		return nil, notes, err
	}
	if earlier != nil {
		notes = append(notes, "this replaces the bundle of "+earlier.Created.Format(time.RFC3339))
	}
	return f, notes, f.prune()
}

// makeBundleDirs creates a bundle's directories. It does not create the parents of dir, because a
// missing parent may be a disk that is not mounted.
func makeBundleDirs(dir string) error {
	for _, path := range []string{dir, filepath.Join(dir, filesDir)} {
		if err := os.Mkdir(path, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// readRequest reads the room's request, if there is one, and applies o.After and o.Full to it.
func (o *CreateOptions) readRequest(dir string) (*exportspec.Request, error) {
	if o.Request == "" {
		return nil, nil
	}
	b, err := bounded.ReadFile(o.Request, exportspec.MaxRequest)
	if err != nil {
		return nil, err
	}
	r, err := exportspec.ParseRequest(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", o.Request, err)
	}

	if key := o.Key.Public().Text(); len(r.Signers) > 0 && !slices.Contains(r.Signers, key) {
		return nil, fleet.Errorf(fleet.Conflict, "the room would reject the bundle: it trusts %s, and this key is %s",
			strings.Join(r.Signers, ", "), key).
			WithHint("use the right --key, or add this one in the room (fleet bundle signer put) and make a new request")
	}

	for _, path := range o.After {
		earlier, err := Open(path, KindBundle)
		if err != nil {
			return nil, err
		}
		if isSameDir(earlier.Dir, dir) {
			return nil, fleet.Errorf(fleet.Invalid, "the new bundle would replace the one that --after names").
				WithHint("write it to another folder")
		}
		r.Have = append(r.Have, earlier.heldAfterImport())
	}
	if o.Full {
		r.Have = nil
	}
	return r, nil
}

// isSameDir reports whether both paths exist and lead to the same directory.
func isSameDir(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// heldAfterImport returns the snapshot files that the room gains by importing this bundle.
func (f *Folder) heldAfterImport() exportspec.Held {
	held := exportspec.Held{In: "the bundle of " + f.Created.Format("2006-01-02 15:04 MST")}
	for _, item := range f.Files {
		if item.isCarried() && !item.isExtra() {
			held.Files = append(held.Files, item.Entry)
		}
	}
	return held
}

// has reports whether the folder has an intact copy of a file.
func (f *Folder) has(file fileset.File) bool {
	if !fileset.IsDigest(file.SHA256) {
		return false
	}
	found, err := digestfile.Identify(f.path(&fileset.Entry{File: file}))
	return err == nil && found == file
}

func (f *Folder) save(file fileset.File, from string) error {
	return copyFile(file, from, f.path(&fileset.Entry{File: file}))
}

// addPackages exports the requested snapshot and lists its files. Only those that neither the room
// nor the folder has are saved. The notes are valid even after an error.
func (f *Folder) addPackages(ctx context.Context, r *exportspec.Request, o *CreateOptions) (notes []string, _ error) {
	inRoom := r.Held() // where the room has each file
	export := &pkgexport.Export{
		ExportOptions: o.ExportOptions,
		Request:       r,
		Has:           func(file fileset.File) bool { return inRoom[file] != "" || f.has(file) },
		Save:          f.save,
		Progress:      o.Progress,
	}
	entries, err := export.Run(ctx)

	notes = export.Notes
	if len(r.Signers) == 0 {
		notes = append(notes, "before the import, the room must trust this key: fleet bundle signer put NAME "+o.Key.Public().Text())
	}
	if err != nil {
		return notes, err
	}

	f.Incomplete = export.Incomplete
	f.Notes = export.Gaps
	for _, e := range entries {
		f.Files = append(f.Files, Item{Entry: e, In: inRoom[e.File]})
	}
	return notes, nil
}

// prune removes the files of earlier bundles and attempts.
func (f *Folder) prune() error {
	entries, _ := f.includedFiles()
	needed := map[string]bool{}
	for i := range entries {
		needed[f.path(&entries[i])] = true
	}

	return filepath.WalkDir(filepath.Join(f.Dir, filesDir), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		// A bundle's files are named after their digests. Leave any others alone.
		ours := fileset.IsDigest(strings.TrimSuffix(d.Name(), ".partial"))
		if ours && !needed[path] {
			return os.Remove(path)
		}
		return nil
	})
}
