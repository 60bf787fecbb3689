package bundles

import (
	"cmp"
	"context"
	"errors"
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
	stored, err := snapshots.Stored(listing, api, fleet.BundleSignerType)
	if err != nil {
		return nil, err
	}

	// A list omits what the caller may not read. Ask for an arbitrary name, so that a missing
	// permission is not reported as an untrusted signer.
	if len(stored) == 0 && api.Limited() {
		if _, err := definitions.Newest(ctx, api, fleet.BundleSignerType, false, "any"); err != nil {
			return nil, err
		}
	}

	var keys []string
	for i := range stored {
		if s, err := snapshot.ParseSigner(stored[i].Bytes()); err == nil {
			keys = append(keys, s.Key)
		}
	}

	untrusted := f.CheckSigner(keys, `compare it with the output of "fleet bundle key FILE" on the connected machine; if they match: fleet bundle signer put NAME KEY`)
	if omitted := omissions.All(); untrusted != nil && len(omitted) > 0 {
		return f, errors.Join(omitted[0].Err(), untrusted)
	}
	return f, untrusted
}

// Import is a verified bundle that can be stored.
type Import struct {
	*snapshots.Storing
	Bundle *Folder
	New    []string // the packages that no earlier snapshot has, as "name.arch version"

	manifest *fileset.Manifest
}

// maxClockError is how far ahead of the room's clock a bundle's date can be.
const maxClockError = 24 * time.Hour

// PlanImport makes all checks, and changes nothing. An empty name is the bundle's date.
func PlanImport(ctx context.Context, api *client.Client, dir, name string, o snapshots.Options) (*Import, error) {
	f, err := OpenTrusted(ctx, api, dir)
	if err != nil {
		return nil, err
	}

	var entries []fileset.Entry
	for _, item := range f.Files {
		if !item.isExtra() {
			entries = append(entries, item.Entry)
		}
	}
	if len(entries) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "%s has no packages", f.Dir).
			WithHint("get its definitions and binaries with: fleet bundle extract %s DIR", f.Dir)
	}
	if f.Created.After(o.Now().Add(maxClockError)) {
		return nil, fleet.Errorf(fleet.Conflict, "the bundle is dated %s, which is in the future", f.Created.Format(time.DateOnly)).
			WithHint("correct the clocks of the room or of the connected machine; apt rejects indexes from the future")
	}

	im := &Import{Bundle: f, manifest: fileset.NewManifest(entries), New: []string{}}
	im.Storing, err = snapshots.Begin(ctx, api, cmp.Or(name, f.Created.Format(time.DateOnly)), o)
	if err != nil {
		return nil, err
	}
	if err := im.MayUpload(); err != nil {
		return nil, err
	}
	digest := fleet.Sum(im.manifest.Encode()).String()
	if err := im.Describe(digest, im.manifest.Size(), f.Created, f.Skip, "bundle signed by "+f.Signer.Text()); err != nil {
		return nil, err
	}

	inFleet := &exportspec.Request{Have: im.Held(ctx)}
	missingErr := im.collectNewPackages(inFleet.Held())
	spaceErr := im.CheckSpace(im.manifest)
	if err := cmp.Or(missingErr, spaceErr); err != nil {
		return im, err
	}

	for _, v := range im.Earlier {
		if len(v.Complete()) == 0 && len(f.Summary().Needs) > 0 {
			im.Notes = append(im.Notes, "no host is known to have a complete copy of snapshot "+v.Name+
				"; if this bundle omits a lost file, first import the earlier bundles again")
		}
	}
	if o.Now().After(im.Expires()) {
		im.Notes = append(im.Notes, "the bundle is older than --max-age, so the hosts that use it are unknown")
	}
	return im, f.Verify(ctx, o.Progress)
}

// collectNewPackages adds the new packages to im.New, and fails if the bundle omits files that the fleet lacks.
func (im *Import) collectNewPackages(held map[fileset.File]string) error {
	lacking := map[string]bool{}
	count := 0
	for _, item := range im.Bundle.Files {
		if held[item.File] != "" {
			continue
		}
		if item.In != "" {
			lacking[item.In] = true
			count++
		} else if line, ok := strings.CutPrefix(item.Name, exportspec.PackagePrefix); ok {
			im.New = append(im.New, line)
		}
	}
	if count == 0 {
		return nil
	}

	sources := strings.Join(slices.Sorted(maps.Keys(lacking)), " and ")
	return fleet.Errorf(fleet.Conflict, "this bundle continues %s, which the fleet does not have (files needed from there: %d)",
		sources, count).
		WithHint("import that first, or create this bundle again with --full")
}

// Run stores the snapshot, and reports whether its definition has changed. It also replaces
// damaged files of a snapshot that exists.
func (im *Import) Run(ctx context.Context) (changed bool, _ error) {
	var paths []string
	for i := range im.Bundle.Files {
		if item := &im.Bundle.Files[i]; item.In == "" && !item.isExtra() {
			paths = append(paths, im.Bundle.path(&item.Entry))
		}
	}
	slices.Sort(paths)
	paths = slices.Compact(paths) // files with the same content share a path

	if err := im.Upload(ctx, im.manifest, paths); err != nil {
		return false, err
	}
	return im.Finish(ctx)
}

// Extract writes the definitions and binaries of a bundle to a folder that has no other files.
func (f *Folder) Extract(dir string) (paths []string, _ error) {
	wanted := map[string]*fileset.Entry{}
	for i := range f.Files {
		if e := &f.Files[i].Entry; f.Files[i].isExtra() && !strings.HasPrefix(e.Name, advisoryPrefix) {
			if !f.has(e.File) {
				return nil, fleet.Errorf(fleet.Corrupt, "%s (%s) is missing or has changed", f.path(e), e.Name)
			}
			wanted[filepath.Join(dir, e.Name)] = e
		}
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
		if d.IsDir() {
			return nil
		}

		entry := wanted[path]
		partial := entry == nil && wanted[strings.TrimSuffix(path, ".partial")] != nil
		if partial && d.Type().IsRegular() {
			return nil
		}
		if found, err := digestfile.Identify(path); err != nil || entry == nil || found != entry.File {
			return fleet.Errorf(fleet.Conflict, "%s is not from this bundle", path).WithHint("extract to a new folder")
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
