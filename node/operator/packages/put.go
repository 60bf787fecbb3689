package packages

// A package is a manifest.json and the zip archives that it lists with their checksums, as in AWS
// Distributor. Storing a version takes two steps. First the archives are uploaded to the voters,
// which are the hosts that store the fleet's state. Then a "definition" is committed: a small
// record that has the manifest, and refers to the archives by checksum.
//
// The manifest has the author's version name, such as "1.4.0". The versions of the definition are
// numbered separately, from 1.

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
	"fleet/node/lib/savedtext"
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

	// The manifest is stored as it is, and the reader of stored text would hide a wrong encoding.
	if _, err := savedtext.Decode(manifest); err != nil {
		return Source{}, fleet.Errorf(fleet.Invalid, "%s: %w", distributor.ManifestName, err)
	}

	dir, err = filepath.Abs(dir)
	open := func(_ context.Context, file string) (io.ReadCloser, error) { return os.Open(filepath.Join(dir, file)) }
	return Source{Name: filepath.Base(dir), Manifest: manifest, Open: open}, err
}

// Uploaded is a version whose archives the voters have.
type Uploaded struct {
	Content []byte   // the definition to commit; unless it is, the voters keep the archives only for a day
	Version string   // from the manifest
	Notes   []string // warnings for the user

	Existing uint32 // the definition version that already has this content, or 0
	Restored bool   // no voter had confirmed a complete copy of that version
	Newest   uint32 // the newest definition version before the upload, including a removal; see DefineItem.Expect
}

// Upload verifies the archives, and sends those that the voters lack. It changes no definition.
// api must have Options.KeepTrust, which a file transfer needs to verify the receiving hosts.
func Upload(ctx context.Context, api *client.Client, s Source, t stores.Transfer) (*Uploaded, error) {
	if err := definition.CheckPackageName(s.Name); err != nil {
		return nil, err
	}
	manifest, err := distributor.ParseManifest(s.Manifest)
	if err != nil {
		return nil, err
	}

	voters, err := stores.BeginFor(ctx, api, fleet.PackageType, s.Name, t)
	if err != nil {
		return nil, err
	}
	const withContents = false
	newest, err := definitions.Newest(ctx, api, fleet.PackageType, withContents, s.Name)
	if err != nil {
		return nil, err
	}
	earlier, err := s.reusableVersions(ctx, api)
	if err != nil {
		return nil, err
	}

	u := &Uploaded{Version: manifest.Version, Notes: voters.Notes, Newest: newest[s.Name].Version}
	if err := u.findExisting(s, earlier); err != nil {
		return nil, err
	}

	dir, err := os.MkdirTemp("", "fleet-package-")
	if err != nil {
		return nil, err
	}
	defer rmtree.All(dir) //nolint:errcheck // it is temporary

	archives, err := s.gatherArchives(ctx, manifest, archiveSizes(earlier), dir)
	if err != nil {
		return nil, err
	}
	u.Notes = append(u.Notes, archives.warnings...)

	// Voters store the archives as a file set, which has a list of its own besides manifest.json.
	// The definition refers to the digest of that list.
	fileList := fileset.NewManifest(archives.entries).Encode()
	record := &distributor.Package{Source: s.Manifest, Sizes: archives.sizes}
	record.Manifest = fleet.Sum(fileList).String()
	u.Content = record.Encode()

	return u, voters.Store(ctx, [][]byte{fileList}, archives.paths)
}

// An archiveSet describes the archives of one version.
type archiveSet struct {
	entries  []fileset.Entry
	sizes    map[string]int64 // by file name
	paths    []string         // the local copies to upload; a reused archive has none
	warnings []string
}

// gatherArchives copies the manifest's archives to dir, and verifies them. The source may lack an
// archive that the voters already have. storedSizes has the sizes of those, by checksum.
func (s Source) gatherArchives(ctx context.Context, manifest *distributor.Manifest, storedSizes map[string]int64,
	dir string) (*archiveSet, error) {
	set := &archiveSet{sizes: map[string]int64{}}
	for _, name := range manifest.FileNames() {
		digest := manifest.Files[name].Checksums.SHA256
		path := filepath.Join(dir, digest)
		storedSize, isStored := storedSizes[digest]

		size, err := s.save(ctx, name, path)
		switch {
		case errors.Is(err, fs.ErrNotExist) && isStored:
			size = storedSize // reuse the voters' copy
		case err != nil:
			return nil, err
		default:
			set.paths = append(set.paths, path)
			// Only warn, because SSM stores such an archive too.
			if err := checkArchive(path); err != nil {
				set.warnings = append(set.warnings, fmt.Sprintf("hosts cannot install %s: %v", name, err))
			}
		}

		set.sizes[name] = size
		set.entries = append(set.entries, fileset.Entry{Name: name, File: fileset.File{SHA256: digest, Size: size}})
	}

	slices.Sort(set.paths)
	set.paths = slices.Compact(set.paths) // archives with the same checksum share a path
	return set, nil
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
				WithHint("change the version in %s, or --version if the folder has no manifest; "+
					"to restore lost files, use the folder that this version was stored from", distributor.ManifestName)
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
	if err != nil {
		return file.Size, err
	}
	if expected := filepath.Base(path); file.SHA256 != expected {
		return file.Size, fleet.CodeErrorf(fleet.Invalid, "InvalidDocumentContent",
			"%s has the SHA-256 %s, but the manifest specifies %s", name, file.SHA256, expected).
			WithHint("if you changed the archive, update its checksum and the version in %s", distributor.ManifestName)
	}
	return file.Size, nil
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

	// Passing u.Newest makes this fail if another version was stored during the upload.
	change := definitions.NewVersion(s.Name, u.Content, nil)
	done, err := definitions.Put(ctx, api, fleet.PackageType, []client.Change{change}, &u.Newest)
	if err != nil {
		return nil, definitions.PutResult{}, err
	}
	return u, done[0], nil
}
