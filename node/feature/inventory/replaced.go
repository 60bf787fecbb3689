package inventory

// An update replaces a program or library on disk, but a process that has loaded the old file keeps
// running it, with its vulnerabilities. This collector finds such files, which /proc marks as
// deleted, and reports the package versions that they came from.
//
// By then, the package database has only the new version. But the collector runs with every
// collection of packages, before the new report is published. When a deleted file first appears, the
// last report therefore still has the old version. The collector remembers that version until no
// process uses the file.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/private"
	"fleet/node/spec/inventoryspec"
)

// ReplacedFile is the file in the data directory that keeps the versions across restarts of the agent.
const ReplacedFile = "replaced.json"

// Code is an executable or library that a process has mapped.
type Code struct {
	Path, Inode      string
	Deleted          bool
	Program, Service string
}

var (
	// mappedCode matches the paths of installed software, unlike those in /home or /tmp.
	mappedCode = lazyregexp.New(`^/(usr|lib[^/]*|s?bin|opt)/`)

	// serviceGroup captures the unit in a cgroup such as "0::/system.slice/nginx.service".
	serviceGroup = lazyregexp.New(`/system\.slice/(?:[^/\n]+/)*?([^/\n]+\.service)`)
)

// RunningCode lists the installed code that the host's processes run. It leaves out
// containers, and fleet itself, whose old version finishes its commands after an upgrade.
func RunningCode(root string) (all []Code) {
	ownNamespace, err := os.Readlink(filepath.Join(root, "proc/self/ns/pid"))
	if err != nil {
		return nil
	}

	self, _ := os.Executable()                                   //nolint:errcheck // on failure, fleet is listed like any other program
	dirs, _ := filepath.Glob(filepath.Join(root, "proc/[0-9]*")) //nolint:errcheck // the pattern is valid
	for _, dir := range dirs {
		if ns, err := os.Readlink(filepath.Join(dir, "ns/pid")); err != nil || ns != ownNamespace {
			continue // it has exited, or runs in a container
		}

		read := func(name string) string {
			b, _ := os.ReadFile(filepath.Join(dir, name)) //nolint:errcheck // the process has exited
			return string(b)
		}
		c := Code{Program: strings.TrimSpace(read("comm"))}
		if m := serviceGroup.FindStringSubmatch(read("cgroup")); m != nil {
			c.Service = m[1]
		}

		// Each line is "ADDRESSES PERMISSIONS OFFSET DEVICE INODE PATH".
		for line := range strings.Lines(read("maps")) {
			i := strings.IndexByte(line, '/')
			if i <= 0 {
				continue
			}
			mapping, file := line[:i], line[i:]
			if !strings.Contains(mapping, " r-xp ") || !mappedCode.MatchString(file) {
				continue
			}

			words := strings.Fields(mapping)
			c.Inode = words[len(words)-1]
			c.Path, c.Deleted = strings.CutSuffix(strings.TrimSpace(file), " (deleted)")
			if c.Path != strings.TrimSuffix(self, " (deleted)") {
				all = append(all, c)
			}
		}
	}
	return all
}

// replacedWatch is the state of the collector.
type replacedWatch struct {
	host
	file     string                            // "" keeps the state only in memory
	previous func() []inventoryspec.Replaced   // the packages of the last report; nil before the first
	known    map[string]inventoryspec.Replaced // by inode and path; zero for a file that is not the system's

	// If identifying the files fails, the next report has the new versions. The result of previous
	// is therefore kept in before, and reused while failed is set.
	before []inventoryspec.Replaced
	failed bool
}

// collect returns a row for each package version that is replaced but still running.
func (w *replacedWatch) collect(ctx context.Context) ([]inventoryspec.Replaced, error) {
	if w.known == nil { // the agent has just started
		if b, err := os.ReadFile(w.file); err == nil {
			_ = json.Unmarshal(b, &w.known) //nolint:errcheck // a damaged file only loses the old versions
		}
	}

	// These have the same keys as w.known.
	next := map[string]inventoryspec.Replaced{} // replaces w.known, without the files that are no longer used
	programs := map[string][]string{}           // the services or programs that use each file
	unseen := map[string]string{}               // the paths of files that are not identified yet
	for _, c := range RunningCode(w.root) {
		if !c.Deleted {
			continue
		}
		key := c.Inode + " " + c.Path
		programs[key] = append(programs[key], cmp.Or(c.Service, c.Program))
		if p, ok := w.known[key]; ok {
			next[key] = p
		} else {
			unseen[key] = temporarySuffix.ReplaceAllString(c.Path, "")
		}
	}
	if err := w.identify(ctx, unseen, next); err != nil {
		return nil, err
	}

	changed := len(unseen) > 0 || len(next) != len(w.known)
	if w.file != "" && changed {
		b, _ := json.Marshal(next)            //nolint:errcheck // strings always encode
		_ = private.Replace(w.file, b, 0o600) //nolint:errcheck // a failure only loses the old versions at the next restart
	}
	w.known = next

	return append(rowsByPackage(next, programs), w.halfInstalled()...), nil
}

// rowsByPackage merges the files of each package into one row, which names all the programs that use
// them. Both maps have an entry for each file.
func rowsByPackage(packages map[string]inventoryspec.Replaced, programs map[string][]string) (rows []inventoryspec.Replaced) {
	users := map[inventoryspec.Replaced][]string{}
	for key, p := range packages {
		if p.Name != "" {
			users[p] = append(users[p], programs[key]...)
		}
	}
	for p, names := range users {
		p.Programs = strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), ", ")
		rows = append(rows, p)
	}
	return rows
}

// halfInstalled returns the debs whose unpacking was interrupted. The package list omits them, but
// their old files can remain.
func (h host) halfInstalled() (rows []inventoryspec.Replaced) {
	status, _ := os.ReadFile(h.path(dpkgStatus)) //nolint:errcheck // the collector of packages reports this error
	for stanza := range bytes.SplitSeq(status, []byte("\n\n")) {
		if bytes.Contains(stanza, []byte(" half-installed\n")) {
			first, _, _ := bytes.Cut(bytes.TrimSpace(stanza), []byte("\n"))
			rows = append(rows, inventoryspec.Replaced{Name: inventoryspec.Sanitize(bytes.TrimPrefix(first, []byte("Package: ")))})
		}
	}
	return rows
}

var (
	// temporarySuffix matches what dpkg (".dpkg-new") and rpm (";5f3a9c01") append to a file's
	// name during an update.
	temporarySuffix = lazyregexp.New(`(\.dpkg-(new|tmp)|;[0-9a-f]{8})$`)

	// libraryVersion matches the ends of "libc-2.31.so" and "libz.so.1.2.13".
	libraryVersion = lazyregexp.New(`(-[0-9.]+)?\.so(\.[0-9][^/]*)?$`)
)

// versionlessPath returns a file's stem: the part of its path that is the same in all versions. An
// update can rename /usr/lib/libz.so.1.2.13 to libz.so.1.3, and both have the stem /lib/libz.so.
//
// Here and below, a leading /usr is dropped, because /lib and /bin can be links into /usr.
func versionlessPath(file string) string {
	return libraryVersion.ReplaceAllString(strings.TrimPrefix(file, "/usr"), ".so")
}

// identify finds the package version that each path in files came from, and adds it to known under
// the same key.
func (w *replacedWatch) identify(ctx context.Context, files map[string]string, known map[string]inventoryspec.Replaced) error {
	if len(files) == 0 {
		w.before, w.failed = nil, false
		return nil
	}

	// After a failure, keep the earlier package list: by now, the last report has the new versions.
	if !w.failed {
		w.before = w.previous()
	}
	owners, err := w.owners(ctx, slices.Collect(maps.Values(files)))
	if err != nil {
		w.failed = true
		return err
	}
	packages, err := w.packagesBefore(ctx)
	if err != nil {
		w.failed = true
		return err
	}
	w.before, w.failed = nil, false

	for key, file := range files {
		known[key] = owners.packageOf(file, packages)
	}
	return nil
}

// packagesBefore returns the packages as they were before the update. Without an earlier report,
// it returns only their names, because the installed versions are the new ones.
func (w *replacedWatch) packagesBefore(ctx context.Context) (packages []inventoryspec.Replaced, _ error) {
	if w.before != nil {
		return w.before, nil
	}

	installed, err := w.applications(ctx)
	if err != nil && !errors.Is(err, inventoryspec.ErrUnsupported) {
		return nil, err
	}
	for _, a := range installed {
		packages = append(packages, inventoryspec.Replaced{Name: a.Name, Source: a.Source})
	}
	return packages, nil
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

// previousPackages returns the packages of the last report.
func (i *Inventory) previousPackages() (all []inventoryspec.Replaced) {
	i.mu.Lock()
	packed := i.parts["AWS:Application"].packed
	i.mu.Unlock()

	c, _ := inventoryspec.Unpack(packed) //nolint:errcheck // there is no report yet
	for _, row := range c.Rows {
		cell := func(name string) string { return row[slices.Index(c.Attributes, name)] }
		all = append(all, inventoryspec.Replaced{
			Name:          cell("Name"),
			FullVersion:   cell("FullVersion"),
			Source:        cell("Source"),
			SourceVersion: cell("SourceVersion"),
			Module:        cell("Module"),
		})
	}
	return all
}
