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
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/private"
	"fleet/node/spec/inventoryspec"
)

// ReplacedFile is the file in the data directory that keeps the versions across restarts of the agent.
const ReplacedFile = "replaced.json"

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

// temporarySuffix matches what dpkg (".dpkg-new") and rpm (";5f3a9c01") append to a file's
// name during an update.
var temporarySuffix = lazyregexp.New(`(\.dpkg-(new|tmp)|;[0-9a-f]{8})$`)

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
			firstLine, _, _ := bytes.Cut(bytes.TrimSpace(stanza), []byte("\n")) // such as "Package: nginx"
			name := bytes.TrimPrefix(firstLine, []byte("Package: "))
			rows = append(rows, inventoryspec.Replaced{Name: inventoryspec.Sanitize(name)})
		}
	}
	return rows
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
		if a.Manager != snapManager {
			packages = append(packages, inventoryspec.Replaced{Name: a.Name, Source: a.Source})
		}
	}
	return packages, nil
}

// previousPackages returns the packages of the last report.
func (i *Inventory) previousPackages() (all []inventoryspec.Replaced) {
	i.mu.Lock()
	packed := i.parts["AWS:Application"].packed
	i.mu.Unlock()

	c, _ := inventoryspec.Unpack(packed) //nolint:errcheck // there is no report yet
	for _, row := range c.Rows {
		cell := func(name string) string { return row[slices.Index(c.Attributes, name)] }
		if cell("Manager") == snapManager { // it can have the name of a package
			continue
		}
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
