package packages

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/rmtree"
	"fleet/node/operator/definitions"
	"fleet/node/operator/stores"
	"fleet/node/spec/definition"
	"fleet/node/spec/distributor"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
)

// Source is a version of a package to store.
type Source struct {
	Name     string
	Manifest []byte // manifest.json

	// Open returns an archive by its name in the manifest. After an error that wraps fs.ErrNotExist,
	// an archive with the same checksum in a stored version of the package is used.
	Open func(ctx context.Context, file string) (io.ReadCloser, error)

	Reuse []string // other packages whose stored archives are used in the same way
}

// Folder returns the package in a folder, with the folder's name.
func Folder(dir string) (Source, error) {
	manifest, err := bounded.ReadFile(filepath.Join(dir, distributor.ManifestName), distributor.MaxManifest)
	if err != nil {
		return Source{}, fleet.Errorf(fleet.Invalid, "%v", err).
			WithHint("specify a folder with %s and the zip archives that it lists, or with install.sh", distributor.ManifestName)
	}
	dir, err = filepath.Abs(dir)
	open := func(_ context.Context, file string) (io.ReadCloser, error) { return os.Open(filepath.Join(dir, file)) }
	return Source{Name: filepath.Base(dir), Manifest: manifest, Open: open}, err
}

// Uploaded is a version whose archives the voters have.
type Uploaded struct {
	Content []byte   // of the definition; the voters keep the archives for a day without it
	Version string   // from the manifest
	Notes   []string // warnings for the user

	Existing uint32 // the definition version that already has this content, or 0
	Restored bool   // no voter had confirmed a complete copy of that version
	Newest   uint32 // the newest definition version before the upload, including a removal; see DefineItem.Expect
}

// Upload verifies the archives, and sends those that the voters lack. It changes no definition.
// Like any copy, it needs a client with Options.KeepTrust.
func Upload(ctx context.Context, api *client.Client, s Source, t stores.Transfer) (*Uploaded, error) {
	if err := definition.CheckPackageName(s.Name); err != nil {
		return nil, err
	}
	m, err := distributor.ParseManifest(s.Manifest)
	if err != nil {
		return nil, err
	}

	voters, err := stores.Begin(ctx, api, fleet.PackageType, t)
	if err != nil {
		return nil, err
	}
	newest, err := definitions.Newest(ctx, api, fleet.PackageType, false, s.Name)
	if err != nil {
		return nil, err
	}
	earlier, err := s.reusableVersions(ctx, api)
	if err != nil {
		return nil, err
	}

	u := &Uploaded{Version: m.Version, Notes: voters.Notes, Newest: newest[s.Name].Version}
	if err := u.findExisting(s, earlier); err != nil {
		return nil, err
	}
	sizes := archiveSizes(earlier)

	dir, err := os.MkdirTemp("", "fleet-package-")
	if err != nil {
		return nil, err
	}
	defer rmtree.All(dir) //nolint:errcheck // it is temporary

	p := &distributor.Package{Source: s.Manifest, Sizes: map[string]int64{}}
	var entries []fileset.Entry
	var paths []string
	for _, name := range m.FileNames() {
		digest := m.Files[name].Checksums.SHA256
		path := filepath.Join(dir, digest)
		size, err := s.save(ctx, name, path)
		switch stored, ok := sizes[digest]; {
		case ok && errors.Is(err, fs.ErrNotExist):
			size = stored // reuse the voters' copy
		case err != nil:
			return nil, err
		default:
			paths = append(paths, path)
			// Only warn, because SSM stores such an archive too.
			if err := checkArchive(path); err != nil {
				u.Notes = append(u.Notes, fmt.Sprintf("hosts cannot install %s: %v", name, err))
			}
		}
		p.Sizes[name] = size
		entries = append(entries, fileset.Entry{Name: name, File: fileset.File{SHA256: digest, Size: size}})
	}

	list := fileset.NewManifest(entries).Encode()
	p.Manifest = fleet.Sum(list).String()
	u.Content = p.Encode()

	slices.Sort(paths)
	paths = slices.Compact(paths) // archives with the same checksum share a path
	return u, voters.Store(ctx, [][]byte{list}, paths)
}

// findExisting sets u.Existing and u.Restored if the package already has the manifest of s. It
// fails if a different manifest has the same version.
func (u *Uploaded) findExisting(s Source, earlier []Version) error {
	for _, v := range earlier {
		if v.Name != s.Name {
			continue
		}
		if bytes.Equal(v.Stored.Source, s.Manifest) {
			u.Existing = v.Number
			u.Restored = v.Status == Unconfirmed
		} else if v.Version == u.Version {
			return fleet.CodeErrorf(fleet.Conflict, "DuplicateDocumentVersionName",
				"%s already has a version %s, with a different manifest", s.Name, u.Version).
				WithHint("change the version in %s, or --version if the folder has no manifest", distributor.ManifestName)
		}
	}
	return nil
}

// archiveSizes returns the sizes of the stored archives, by checksum.
func archiveSizes(versions []Version) map[string]int64 {
	sizes := map[string]int64{}
	for _, v := range versions {
		for name, size := range v.Stored.Sizes {
			sizes[v.Manifest.Files[name].Checksums.SHA256] = size
		}
	}
	return sizes
}

// reusableVersions returns the unexpired versions of the package and of those in s.Reuse.
func (s Source) reusableVersions(ctx context.Context, api *client.Client) ([]Version, error) {
	all, err := Versions(ctx, api, s.Name)
	if err != nil && fleet.KindOf(err) != fleet.NotFound {
		return nil, err
	}

	for _, name := range slices.Compact(slices.Sorted(slices.Values(s.Reuse))) {
		others, err := Versions(ctx, api, name)
		if err != nil {
			return nil, err
		}
		all = append(all, others...)
	}
	return slices.DeleteFunc(all, func(v Version) bool { return v.Status == Expired }), nil
}

// save copies an archive to a path that ends in its checksum, and verifies it.
func (s Source) save(ctx context.Context, name, path string) (size int64, _ error) {
	r, err := s.Open(ctx, name)
	if err != nil {
		return 0, fmt.Errorf("cannot read %s, which the manifest lists: %w", name, err)
	}
	defer r.Close() //nolint:errcheck // only read

	w, err := os.Create(path)
	if err != nil {
		return 0, err
	}
	_, err = io.Copy(w, bounded.Reader(r, distributor.MaxArchive))
	closeErr := w.Close()
	if err := cmp.Or(err, closeErr); err != nil {
		return 0, fmt.Errorf("cannot copy %s: %w", name, err)
	}

	file, err := digestfile.Identify(path)
	if err == nil && file.SHA256 != filepath.Base(path) {
		err = fleet.CodeErrorf(fleet.Invalid, "InvalidDocumentContent",
			"%s has the SHA-256 %s, but the manifest specifies %s", name, file.SHA256, filepath.Base(path)).
			WithHint("if you changed the archive, update its checksum and the version in %s", distributor.ManifestName)
	}
	return file.Size, err
}

func checkArchive(path string) error {
	z, err := zip.OpenReader(path)
	if err != nil {
		return err
	}
	defer z.Close() //nolint:errcheck // only read
	_, err = distributor.CheckArchive(&z.Reader)
	return err
}

// Put stores a version. If the package already has it, Put only restores missing archives.
// A client.Reviewer sees only the new version, after the upload.
func Put(ctx context.Context, api *client.Client, s Source, t stores.Transfer) (*Uploaded, definitions.PutResult, error) {
	u, err := Upload(client.WithReviewer(ctx, nil), api, s, t)
	if err != nil {
		return nil, definitions.PutResult{}, err
	}
	if u.Existing != 0 {
		return u, definitions.PutResult{Name: s.Name, Version: u.Existing, Unchanged: true}, nil
	}

	done, err := definitions.Put(ctx, api, fleet.PackageType, []client.Change{definitions.NewVersion(s.Name, u.Content, nil)}, &u.Newest)
	if err != nil {
		return nil, definitions.PutResult{}, err
	}
	return u, done[0], nil
}
