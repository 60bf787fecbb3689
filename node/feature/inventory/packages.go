package inventory

// This file lists the installed packages on Linux. dpkg and apk keep them in text files, with one
// stanza (a paragraph of "Name: value" lines) for each package. RPM is handled in rpm.go.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"fleet/node/spec/inventoryspec"
	"fleet/node/system/snaps"
)

// Paths of the package databases. Where there are alternatives, a host has one of them.
var (
	dpkgStatus = "/var/lib/dpkg/status"
	apkPaths   = []string{"/lib/apk/db/installed", "/usr/lib/apk/db/installed"}
	rpmPaths   = []string{
		"/var/lib/rpm/rpmdb.sqlite", "/var/lib/rpm/Packages.db", "/var/lib/rpm/Packages",
		"/usr/lib/sysimage/rpm/rpmdb.sqlite", "/usr/lib/sysimage/rpm/Packages.db", "/usr/lib/sysimage/rpm/Packages",
	}
)

// packagesStamp returns a string that changes whenever a package database does. It is cheap
// enough to call every few seconds.
func (h host) packagesStamp() string {
	var stamp strings.Builder
	for _, dbPath := range slices.Concat([]string{dpkgStatus, snaps.StateFile}, apkPaths, rpmPaths) {
		for _, file := range []string{dbPath, dbPath + "-wal"} { // SQLite writes to the WAL file first
			if info, err := os.Stat(h.path(file)); err == nil {
				fmt.Fprintf(&stamp, "%s %d %d\n", file, info.Size(), info.ModTime().UnixNano())
			}
		}
	}
	return stamp.String()
}

// applications lists the packages of every package manager that this host uses.
func (h host) applications(ctx context.Context) ([]inventoryspec.Application, error) {
	var all []inventoryspec.Application
	used := false
	for _, read := range []func(context.Context) ([]inventoryspec.Application, error){h.dpkg, h.apk, h.rpm} {
		list, err := read(ctx)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		used = used || len(list) > 0
		all = append(all, list...)
	}
	if !used {
		return nil, inventoryspec.ErrUnsupported
	}
	all = append(all, h.snaps()...)

	sortKey := func(a inventoryspec.Application) string {
		return a.Name + "\x00" + a.Architecture + "\x00" + a.FullVersion
	}
	slices.SortStableFunc(all, func(a, b inventoryspec.Application) int { return strings.Compare(sortKey(a), sortKey(b)) })
	return all, nil
}

// snapManager is the Manager of a snap.
const snapManager = "snap"

func (h host) snaps() (all []inventoryspec.Application) {
	for _, s := range snaps.List(h.root) {
		all = append(all, inventoryspec.Application{
			Name:            s.Name,
			ApplicationType: cmp.Or(s.Type, "app"),
			Version:         s.Version,
			FullVersion:     s.Version,
			Release:         s.Revision,
			Architecture:    s.Architecture,
			Summary:         s.Summary,
			Manager:         snapManager,
		})
	}
	return all
}

// database reads a package manager's database.
func (h host) database(dbPath string, parse func(io.Reader) ([]inventoryspec.Application, error)) ([]inventoryspec.Application, error) {
	f, err := h.open(dbPath)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // read only
	list, err := parse(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dbPath, err)
	}
	return list, nil
}

// Debs lists the packages that dpkg has installed below root.
func Debs(root string) ([]inventoryspec.Application, error) {
	return host{root}.database(dpkgStatus, parseDpkg)
}

func (h host) dpkg(context.Context) ([]inventoryspec.Application, error) {
	list, err := h.database(dpkgStatus, parseDpkg)
	if err != nil {
		return nil, err
	}

	// dpkg rewrites a package's file list on unpacking, so its mtime is the installation time.
	for i := range list {
		a := &list[i]
		for _, name := range []string{a.Name, a.Name + ":" + a.Architecture} {
			if info, err := os.Stat(h.path("/var/lib/dpkg/info/" + name + ".list")); err == nil {
				a.InstalledTime = info.ModTime()
				break
			}
		}
	}
	return list, nil
}

// parseDpkg parses dpkg's status file. It skips removed packages that left only configuration files.
func parseDpkg(r io.Reader) ([]inventoryspec.Application, error) {
	var list []inventoryspec.Application
	var a inventoryspec.Application // from the current stanza
	installed := false

	readField := func(name string, value []byte) {
		switch name {
		case "Package":
			a.Name = inventoryspec.Sanitize(value)
		case "Status": // "install ok installed": wanted, error, state
			words := bytes.Fields(value)
			absent := []string{"not-installed", "config-files", "half-installed"}
			installed = len(words) == 3 && !slices.Contains(absent, string(words[2]))
		case "Version":
			a.FullVersion = inventoryspec.Sanitize(value)
		case "Architecture":
			a.Architecture = inventoryspec.Sanitize(value)
		case "Section":
			a.ApplicationType = inventoryspec.Sanitize(value)
		case "Maintainer":
			a.Publisher = inventoryspec.Sanitize(value)
		case "Homepage":
			a.URL = inventoryspec.Sanitize(value)
		case "Description":
			a.Summary = inventoryspec.Sanitize(value)
		case "Source": // "openssl", or "openssl (3.0.11-1)" if its version differs from the package's
			source, version, _ := strings.Cut(inventoryspec.Sanitize(value), " ")
			a.Source, a.SourceVersion = source, strings.Trim(version, "() ")
		case "Built-Using":
			a.BuiltUsing = inventoryspec.Sanitize(value)
		}
	}

	endStanza := func() {
		if installed && a.Name != "" && len(list) <= inventoryspec.MaxRows {
			a.Manager = "dpkg"
			a.Source = cmp.Or(a.Source, a.Name)
			a.SourceVersion = cmp.Or(a.SourceVersion, a.FullVersion)

			// A signed package, such as a kernel, names its real source in Built-Using. Other
			// packages list hundreds of libraries there.
			if !strings.Contains(a.Source, "-signed") {
				a.BuiltUsing = ""
			}
			splitVersion(&a, "-")
			list = append(list, a)
		}
		a, installed = inventoryspec.Application{}, false
	}

	err := parseStanzas(r, readField, endStanza)
	return list, err
}

// splitVersion cuts FullVersion into epoch, version and release: "1:2.4-3" gives "1", "2.4" and "3".
func splitVersion(a *inventoryspec.Application, releaseSeparator string) {
	a.Version = a.FullVersion
	if epoch, rest, ok := strings.Cut(a.Version, ":"); ok {
		a.Epoch, a.Version = epoch, rest
	}
	if i := strings.LastIndex(a.Version, releaseSeparator); i >= 0 {
		a.Version, a.Release = a.Version[:i], a.Version[i+1:]
	}
}

// parseStanzas parses groups of "Name: value" lines separated by blank lines. It skips continuation
// lines, since callers need only a value's first line.
func parseStanzas(r io.Reader, field func(name string, value []byte), end func()) error {
	open := false
	err := eachLine(r, func(line []byte) {
		if len(bytes.TrimSpace(line)) == 0 {
			if open {
				end()
			}
			open = false
			return
		}
		open = true
		continuation := line[0] == ' ' || line[0] == '\t'
		if name, value, ok := bytes.Cut(line, []byte(":")); ok && !continuation {
			field(string(name), bytes.TrimSpace(value))
		}
	})
	if open {
		end()
	}
	return err
}

func (h host) apk(context.Context) ([]inventoryspec.Application, error) {
	for _, dbPath := range apkPaths {
		if list, err := h.database(dbPath, parseApk); !errors.Is(err, fs.ErrNotExist) {
			return list, err
		}
	}
	return nil, fs.ErrNotExist
}

// parseApk parses apk's database, whose field names are single, case-sensitive letters.
func parseApk(r io.Reader) ([]inventoryspec.Application, error) {
	var list []inventoryspec.Application
	var a inventoryspec.Application // from the current stanza

	readField := func(name string, value []byte) {
		switch name {
		case "P":
			a.Name = inventoryspec.Sanitize(value)
		case "V":
			a.FullVersion = inventoryspec.Sanitize(value)
		case "A":
			a.Architecture = inventoryspec.Sanitize(value)
		case "T":
			a.Summary = inventoryspec.Sanitize(value)
		case "U":
			a.URL = inventoryspec.Sanitize(value)
		case "o":
			a.Source = inventoryspec.Sanitize(value)
		case "m":
			a.Publisher = inventoryspec.Sanitize(value)
		}
	}

	endStanza := func() {
		if a.Name != "" && len(list) <= inventoryspec.MaxRows {
			a.Manager = "apk"
			splitVersion(&a, "-")
			list = append(list, a)
		}
		a = inventoryspec.Application{}
	}

	err := parseStanzas(r, readField, endStanza)
	return list, err
}
