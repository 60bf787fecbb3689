package inventory

// This file finds the package that a replaced program or library came from. dpkg and rpm know only
// the files of the new version, in which a library can have another name. So a file is looked up by
// its exact path first, and then by its path without the version.

import (
	"bytes"
	"context"
	"os"
	"path"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/inventoryspec"
)

// libraryVersion matches the ends of "libc-2.31.so" and "libz.so.1.2.13".
var libraryVersion = lazyregexp.New(`(-[0-9.]+)?\.so(\.[0-9][^/]*)?$`)

// versionlessPath returns a file's stem: the part of its path that is the same in all versions. An
// update can rename /usr/lib/libz.so.1.2.13 to libz.so.1.3, and both have the stem /lib/libz.so.
//
// Here and below, a leading /usr is dropped, because /lib and /bin can be links into /usr.
func versionlessPath(file string) string {
	return libraryVersion.ReplaceAllString(strings.TrimPrefix(file, "/usr"), ".so")
}

// fileOwners maps installed files to the names of their packages.
type fileOwners struct {
	byPath map[string]string // without a leading /usr
	byStem map[string]string // by versionlessPath
}

func (o fileOwners) add(file, name string) {
	// libz.so has the same stem as the library, but is usually a link in the development package.
	mayBeLink := strings.HasSuffix(file, ".so")
	if !mayBeLink || o.byStem[versionlessPath(file)] == "" {
		o.byStem[versionlessPath(file)] = name
	}
	o.byPath[strings.TrimPrefix(file, "/usr")] = name
}

// packageOf returns the package that owns file, or else the package that owns a file with the same
// stem. If there is neither, the path serves as the package's name. Files in /usr/local and /opt
// get no name in that case, so rowsByPackage leaves them out.
func (o fileOwners) packageOf(file string, packages []inventoryspec.Replaced) (owner inventoryspec.Replaced) {
	exactOwner := o.byPath[strings.TrimPrefix(file, "/usr")]
	for _, name := range []string{exactOwner, o.byStem[versionlessPath(file)]} {
		i := slices.IndexFunc(packages, func(p inventoryspec.Replaced) bool { return p.Name == name })
		if i >= 0 && owner.Name == "" {
			owner = packages[i]
		}
	}

	local := strings.HasPrefix(file, "/usr/local/") || strings.HasPrefix(file, "/opt/")
	if owner.Name == "" && !local {
		owner.Name = file
	}
	return owner
}

// owners finds the packages that own files, or other versions of them.
func (h host) owners(ctx context.Context, files []string) (fileOwners, error) {
	wanted := map[string]bool{} // stems
	dirs := map[string]bool{}
	for _, file := range files {
		wanted[versionlessPath(file)] = true
		dirs[strings.TrimPrefix(path.Dir(file), "/usr")] = true
	}

	owners := fileOwners{byPath: map[string]string{}, byStem: map[string]string{}}
	if err := h.addDpkgOwners(owners, dirs, wanted); err != nil {
		return owners, err
	}
	if !slices.ContainsFunc(rpmPaths, h.has) {
		return owners, nil
	}

	for dir := range dirs {
		if info, err := os.Lstat(h.path(dir)); err == nil && info.IsDir() { // SLES 15 has both /lib64 and /usr/lib64
			h.addRPMOwners(ctx, owners, dir, wanted)
		}
		h.addRPMOwners(ctx, owners, "/usr"+dir, wanted)
	}
	return owners, nil
}

// addDpkgOwners searches dpkg's file lists for the files in dirs that have a wanted stem.
func (h host) addDpkgOwners(owners fileOwners, dirs, wanted map[string]bool) error {
	lists, err := h.list("/var/lib/dpkg/info")
	if err != nil {
		return err
	}

	for _, list := range lists {
		name, ok := strings.CutSuffix(list.Name(), ".list")
		if !ok {
			continue
		}
		name, _, _ = strings.Cut(name, ":") // drop the architecture

		b, _ := os.ReadFile(h.path("/var/lib/dpkg/info/" + list.Name())) //nolint:errcheck // the package was just removed
		for line := range bytes.Lines(b) {
			file := bytes.TrimPrefix(bytes.TrimSpace(line), []byte("/usr"))
			dir := file[:max(bytes.LastIndexByte(file, '/'), 0)]
			if dirs[string(dir)] && wanted[versionlessPath(string(file))] {
				owners.add(string(file), name)
			}
		}
	}
	return nil
}

func (h host) addRPMOwners(ctx context.Context, owners fileOwners, dir string, wanted map[string]bool) {
	entries, _ := h.list(dir) //nolint:errcheck // then its files have no package
	for _, e := range entries {
		file := dir + "/" + e.Name()
		if !e.Type().IsRegular() || !wanted[versionlessPath(file)] {
			continue
		}

		names, err := h.queryRPM(ctx, "-qf", file, "--queryformat", "%{NAME}\n")
		if err != nil {
			continue // rpm also fails for a file that no package owns
		}
		first, _, _ := strings.Cut(string(names), "\n")
		owners.add(file, first)
	}
}
