package bundles

// A bundle is a signed folder that carries packages into an air-gapped fleet, called the room. Importing
// it stores the packages as a snapshot, which is a fixed copy of package repositories. A bundle can also
// have "extra" files, which are not part of the snapshot: definitions, binaries and security advisories.
//
// A bundle can be incremental. Its manifest lists the whole snapshot, but the folder omits the files
// that the room should already have from earlier imports. For such a file, Item.In names that source.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/snapshots"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/spec/snapshot"
	"fleet/node/system/digestfile"
)

// OpenTrusted reads the manifest of a bundle, and checks that the fleet trusts its signer.
func OpenTrusted(ctx context.Context, api *client.Client, dir string) (*Folder, error) {
	f, err := Open(dir, KindBundle)
	if err != nil {
		return nil, err
	}

	// An unreadable signer is not trusted, but the others still are.
	listing, omissions := operator.WithOmissions(ctx)
	stored, err := definitions.AllReadable(listing, api, fleet.BundleSignerType)
	if err != nil {
		return nil, err
	}

	// A list omits what the caller may not read. Ask for an arbitrary name, so that a missing
	// permission is not reported as an untrusted signer.
	if len(stored) == 0 && api.Limited() {
		const withContents = false
		if _, err := definitions.Newest(ctx, api, fleet.BundleSignerType, withContents, "any"); err != nil {
			return nil, err
		}
	}

	var keys []string
	for i := range stored {
		if s, err := snapshot.ParseSigner(stored[i].Bytes()); err == nil {
			keys = append(keys, s.Key)
		}
	}

	const hint = `compare it with the output of "fleet bundle key FILE" on the connected machine; if they match: fleet bundle signer put NAME KEY`
	signerErr := f.CheckSigner(keys, hint)
	if omitted := omissions.All(); signerErr != nil && len(omitted) > 0 {
		return f, errors.Join(omitted[0].Err(), signerErr) // the unreadable signer may be the right one
	}
	return f, signerErr
}

// Import is a verified bundle that can be stored.
type Import struct {
	*snapshots.Storing
	Bundle *Folder
	New    []string // the packages that no earlier snapshot has, as "name.arch version"

	// ForOtherFleet is set if the bundle answers another fleet's request. Notes has the warning.
	ForOtherFleet bool

	manifest *fileset.Manifest
	unlisted []Item // the files that the bundle omits, and that no snapshot of the fleet lists
}

// maxClockError is how far ahead of the room's clock a bundle's date can be.
const maxClockError = 24 * time.Hour

// PlanImport makes all checks, and changes nothing. An empty name is the bundle's date.
// If a later check fails, it returns the Import with the error, for the notes collected so far.
func PlanImport(ctx context.Context, api *client.Client, dir, name string, o snapshots.Options) (*Import, error) {
	f, err := OpenTrusted(ctx, api, dir)
	if err != nil {
		return nil, err
	}

	entries := f.snapshotEntries()
	if len(entries) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "%s has no packages", f.Dir).
			WithHint("get its definitions and binaries with: fleet bundle extract %s DIR", f.Dir)
	}
	if f.Created.After(o.Now().Add(maxClockError)) {
		return nil, fleet.Errorf(fleet.Conflict, "the bundle is dated %s, which is in the future", f.Created.Format(time.DateOnly)).
			WithHint("correct the clocks of the room or of the connected machine; apt rejects indexes from the future")
	}

	im := &Import{Bundle: f, manifest: fileset.NewManifest(entries), New: []string{}}
	name = cmp.Or(name, f.Created.Format(time.DateOnly))
	im.Storing, err = snapshots.Begin(ctx, api, name, o)
	if err != nil {
		return nil, err
	}
	if err := im.MayUpload(); err != nil {
		return nil, err
	}

	// Describe records the new snapshot's attributes in im. It fails if other files have that name.
	digest := fleet.Sum(im.manifest.Encode()).String()
	origin := "bundle signed by " + f.Signer.Text()
	if err := im.Describe(digest, im.manifest.Size(), f.Created, f.Skip, origin); err != nil {
		return nil, err
	}

	im.noteOtherFleet(api.Fleet()) // before the next check, whose failure it explains

	// The fleet must already have the files that the bundle omits, and space for the others.
	// A fleet that was restored from a backup may still have the files of snapshots that it no longer
	// lists, so it gets only a warning.
	im.compareFiles(im.indexEarlierFiles(ctx))
	if err := im.checkUnlisted(wasRestored(api)); err != nil {
		return im, err
	}
	if err := im.CheckSpace(im.withoutUnlisted()); err != nil {
		return im, err
	}

	im.Notes = append(im.Notes, f.Notes...)
	im.noteOldDisk()
	im.noteIncompleteSnapshots()
	if o.Now().After(im.Expires()) {
		im.Notes = append(im.Notes, "the bundle is older than --max-age, so the hosts that use it are unknown")
	}
	return im, f.Verify(ctx, o.Progress) // last, because it reads every file
}

// snapshotEntries returns the files of the bundle's snapshot, including those that the folder omits.
func (f *Folder) snapshotEntries() (entries []fileset.Entry) {
	for _, item := range f.Files {
		if !item.isExtra() {
			entries = append(entries, item.Entry)
		}
	}
	return entries
}

// indexEarlierFiles maps each file of the fleet's snapshots to the first snapshot that has it.
func (im *Import) indexEarlierFiles(ctx context.Context) map[fileset.File]string {
	filesBySnapshot := im.Held(ctx)
	request := &exportspec.Request{Have: filesBySnapshot} // never sent; it only builds the index
	return request.Held()
}

// noteIncompleteSnapshots warns if an incremental bundle may rely on files that the fleet has lost.
func (im *Import) noteIncompleteSnapshots() {
	for _, v := range im.Earlier {
		if len(v.Complete()) > 0 {
			continue // some host has all of its files
		}
		if isIncremental := len(im.Bundle.Summary().Needs) > 0; isIncremental {
			im.Notes = append(im.Notes, "no host is known to have a complete copy of snapshot "+v.Name+
				"; if this bundle omits a lost file, first import the earlier bundles again")
		}
	}
}

// compareFiles sets im.New and im.unlisted. held has the files of the fleet's snapshots.
func (im *Import) compareFiles(held map[fileset.File]string) {
	for _, item := range im.Bundle.Files {
		if held[item.File] != "" {
			continue
		}
		if omitted := item.In != ""; omitted {
			im.unlisted = append(im.unlisted, item)
		} else if name, isPackage := strings.CutPrefix(item.Name, exportspec.PackagePrefix); isPackage {
			im.New = append(im.New, name)
		}
	}
}

// noteOtherFleet warns if the bundle was made for a fleet other than own. That is no error, because one
// disk can serve several rooms. A request or bundle from before release 0.6.0 names no fleet.
func (im *Import) noteOtherFleet(own fleet.ID) {
	f := im.Bundle
	im.ForOtherFleet = f.Fleet != "" && f.Fleet != own
	if im.ForOtherFleet {
		im.Notes = append(im.Notes, fmt.Sprintf("this bundle was made for another fleet, %.64s (%.8s), "+
			"so it may lack the updates of this fleet's hosts; check that this is the right disk", f.Room, f.Fleet))
	}
}

// noteOldDisk warns if the bundle is nothing new, as when last month's disk is mounted by mistake.
// That is no error, because an earlier disk can repair a snapshot.
func (im *Import) noteOldDisk() {
	if len(im.Earlier) == 0 {
		return
	}

	newest := im.Earlier[0]
	date := im.Time().Format(time.DateOnly)
	switch {
	case im.Time().Before(newest.Time()):
		im.Notes = append(im.Notes, "this bundle of "+date+" is older than snapshot "+newest.Name+"; check that this is the right disk")
	case im.SameFiles(&newest.Snapshot):
		im.Notes = append(im.Notes, "this bundle of "+date+" was already imported as snapshot "+newest.Name)
	}
}

// Run stores the snapshot, and reports whether its definition has changed. It also replaces
// damaged files of a snapshot that exists.
func (im *Import) Run(ctx context.Context) (changed bool, _ error) {
	var paths []string
	for i := range im.Bundle.Files {
		item := &im.Bundle.Files[i]
		inFolder := item.In == ""
		if inFolder && !item.isExtra() {
			paths = append(paths, im.Bundle.path(&item.Entry))
		}
	}
	slices.Sort(paths)
	paths = slices.Compact(paths) // files with the same content share a path

	if err := im.Upload(ctx, im.manifest, paths); err != nil {
		return false, err
	}

	// A restored fleet may try an import despite unlisted files. They are the likely cause of a failure.
	changed, err := im.Finish(ctx)
	if err != nil && len(im.unlisted) > 0 {
		return false, errors.Join(im.unlistedError(), err)
	}
	return changed, err
}

// Extract writes the definitions and binaries of a bundle to a folder that has no other files.
func (f *Folder) Extract(dir string) (paths []string, _ error) {
	wanted := map[string]*fileset.Entry{} // by destination
	for i := range f.Files {
		item := &f.Files[i]
		if !item.isExtra() || strings.HasPrefix(item.Name, advisoryPrefix) {
			continue
		}
		if !f.has(item.File) {
			return nil, fleet.Errorf(fleet.Corrupt, "%s (%s) is missing or has changed", f.path(&item.Entry), item.Name)
		}
		wanted[filepath.Join(dir, item.Name)] = &item.Entry
	}
	if len(wanted) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "%s has no definitions or binaries", f.Dir)
	}

	if err := checkNoOtherFiles(dir, wanted); err != nil {
		return nil, err
	}

	paths = slices.Sorted(maps.Keys(wanted))
	for _, path := range paths {
		entry := wanted[path]
		if err := copyFile(entry.File, f.path(entry), path); err != nil {
			return nil, err
		}
		if strings.HasPrefix(entry.Name, binaryPrefix) {
			if err := os.Chmod(path, 0o755); err != nil {
				return nil, err
			}
		}
	}
	return paths, nil
}

// checkNoOtherFiles fails unless every file in dir is from an earlier extraction of wanted, which
// may have been interrupted. dir need not exist.
func checkNoOtherFiles(dir string, wanted map[string]*fileset.Entry) error {
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if !d.IsDir() && !isFromExtraction(path, d, wanted) {
			return fleet.Errorf(fleet.Conflict, "%s is not from this bundle", path).WithHint("extract to a new folder")
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// isFromExtraction reports whether a file is an intact copy of a wanted one, or the NAME.partial that
// an interrupted copy leaves behind.
func isFromExtraction(path string, d fs.DirEntry, wanted map[string]*fileset.Entry) bool {
	if entry := wanted[path]; entry != nil {
		found, err := digestfile.Identify(path)
		return err == nil && found == entry.File
	}

	finalPath := strings.TrimSuffix(path, ".partial")
	return wanted[finalPath] != nil && d.Type().IsRegular()
}
