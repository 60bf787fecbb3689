package packages

// This file builds the archive and the manifest of a plain folder: one that has the package's
// scripts and files, and no manifest.json.
//
// The archive has no times or owners, so another checkout of the same files gives the same version.
// It is built twice, for its checksum and for the upload, which saves a temporary file. Upload
// verifies the checksum, and so detects a change in between.

import (
	"archive/zip"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
	"fleet/node/spec/distributor"
)

const (
	plainArchive  = "package.zip"
	versionDigits = 12 // of the archive's checksum, if that is the version
)

// IsPlain reports whether a folder has an install script instead of a manifest.
func IsPlain(dir string) bool {
	installs := hasFile(dir, "install.sh") || hasFile(dir, "install.ps1")
	return installs && !hasFile(dir, distributor.ManifestName)
}

func hasFile(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return err == nil
}

// PlainFolder returns a package with the content and the name of a plain folder. An empty version
// is derived from the content.
func PlainFolder(dir, version string) (Source, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return Source{}, err
	}

	hash := sha256.New()
	if err := writeArchive(hash, os.DirFS(dir)); err != nil {
		return Source{}, err
	}
	checksum := hex.EncodeToString(hash.Sum(nil))

	platform := distributor.Any
	if !hasFile(dir, "install.sh") {
		platform = "windows"
	}
	manifest, err := plainManifest(cmp.Or(version, checksum[:versionDigits]), platform, checksum)
	if err != nil {
		return Source{}, err
	}

	open := func(context.Context, string) (io.ReadCloser, error) { return streamArchive(dir), nil }
	return Source{Name: filepath.Base(dir), Manifest: manifest, Open: open}, nil
}

// plainManifest returns a manifest that selects plainArchive on all hosts of a platform.
func plainManifest(version, platform, checksum string) ([]byte, error) {
	var file distributor.File
	file.Checksums.SHA256 = checksum

	return json.Marshal(distributor.Manifest{
		SchemaVersion: "2.0",
		Version:       version,
		Files:         map[string]distributor.File{plainArchive: file},
		Packages: map[string]map[string]map[string]distributor.Choice{
			platform: {distributor.Any: {distributor.Any: {File: plainArchive}}},
		},
	})
}

// streamArchive builds the archive of a folder while it is read. Closing the reader stops that.
func streamArchive(dir string) io.ReadCloser {
	r, w := io.Pipe()
	go func() { w.CloseWithError(writeArchive(w, os.DirFS(dir))) }()
	return r
}

// writeArchive writes a zip archive of everything in a folder, except Git's own data.
func writeArchive(w io.Writer, folder fs.FS) error {
	z := zip.NewWriter(w)
	err := fs.WalkDir(folder, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.Name() == ".git" && entry.IsDir():
			return fs.SkipDir
		case entry.Name() == ".git", name == ".":
			return nil
		}
		return addEntry(z, folder, name, entry)
	})
	if err != nil {
		return fmt.Errorf("cannot build the archive: %w", err)
	}
	return z.Close()
}

func addEntry(z *zip.Writer, folder fs.FS, name string, entry fs.DirEntry) error {
	if entry.IsDir() {
		_, err := z.Create(name + "/")
		return err
	}
	if !entry.Type().IsRegular() {
		return fleet.Errorf(fleet.Invalid, "%s is a link or a special file; create it in the install script instead", name)
	}

	info, err := entry.Info()
	if err != nil {
		return err
	}
	header := &zip.FileHeader{Name: name, Method: zip.Deflate}
	header.SetMode(info.Mode() & 0o755) // hosts drop the other bits, which vary with the umask
	w, err := z.CreateHeader(header)
	if err != nil {
		return err
	}

	r, err := folder.Open(name)
	if err != nil {
		return err
	}
	defer r.Close() //nolint:errcheck // only read
	_, err = io.Copy(w, r)
	return err
}
