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
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/inventoryspec"
	"fleet/node/system/process"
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
	for _, dbPath := range slices.Concat([]string{dpkgStatus}, apkPaths, rpmPaths) {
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

	sortKey := func(a inventoryspec.Application) string {
		return a.Name + "\x00" + a.Architecture + "\x00" + a.FullVersion
	}
	slices.SortStableFunc(all, func(a, b inventoryspec.Application) int { return strings.Compare(sortKey(a), sortKey(b)) })
	return all, nil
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

// rpm lists packages by running rpm. The database has three formats, two of which have no
// reliable reader, and every host with a database has the binary. It runs only when the
// database has changed.
func (h host) rpm(ctx context.Context) ([]inventoryspec.Application, error) {
	out, err := h.queryRPM(ctx, "-qa", "--queryformat", rpmFormat)
	if errors.Is(err, errUnknownTag) { // rpm 4.11 has no modules
		out, err = h.queryRPM(ctx, "-qa", "--queryformat", strings.Replace(rpmFormat, "%{MODULARITYLABEL}", "", 1))
	}
	if err != nil {
		return nil, err
	}
	return parseRpm(out), nil
}

func (h host) queryRPM(ctx context.Context, args ...string) ([]byte, error) {
	at := slices.IndexFunc(rpmPaths, h.has)
	if at < 0 {
		return nil, fs.ErrNotExist
	}
	for _, program := range []string{"/usr/bin/rpm", "/bin/rpm"} {
		if _, err := os.Stat(program); err == nil {
			return run(ctx, append([]string{program, "--dbpath", h.path(path.Dir(rpmPaths[at]))}, args...))
		}
	}
	return nil, errors.New("found an RPM database, but the rpm binary is not installed")
}

// ASCII separators, which do not occur even in malformed package metadata.
const (
	fieldEnd, rowEnd = "\x1f", "\x1e"

	rpmFormat = "%{NAME}" + fieldEnd + "%{EPOCH}" + fieldEnd + "%{VERSION}" + fieldEnd + "%{RELEASE}" + fieldEnd +
		"%{ARCH}" + fieldEnd + "%{INSTALLTIME}" + fieldEnd + "%{VENDOR}" + fieldEnd + "%{GROUP}" + fieldEnd +
		"%{URL}" + fieldEnd + "%{SOURCERPM}" + fieldEnd + "%{SUMMARY}" + fieldEnd + "%{MODULARITYLABEL}" + rowEnd
)

// Positions of the fields in rpmFormat.
const (
	rpmName = iota
	rpmEpoch
	rpmVersion
	rpmRelease
	rpmArch
	rpmInstallTime
	rpmVendor
	rpmGroup
	rpmURL
	rpmSource
	rpmSummary
	rpmModule
	rpmFieldCount
)

var (
	// sourceRPM captures "bash" and "5.1.8-6.el9" in "bash-5.1.8-6.el9.src.rpm".
	sourceRPM = lazyregexp.New(`^(.+)-([^-]+-[^-]+)\.(?:no)?src\.rpm$`)

	// moduleLabel matches the name and stream, such as "nodejs:18", at the start of a module's label.
	moduleLabel = lazyregexp.New(`^[^:]+:[^:]+`)
)

// parseRpm parses output in rpmFormat. rpm prints "(none)" for a missing field.
func parseRpm(out []byte) []inventoryspec.Application {
	var list []inventoryspec.Application
	for row := range bytes.SplitSeq(out, []byte(rowEnd)) {
		var f [rpmFieldCount]string
		fields := bytes.Split(row, []byte(fieldEnd))
		if len(fields) != len(f) || len(list) > inventoryspec.MaxRows {
			continue // for example, the empty text after the last row
		}
		for i, b := range fields {
			if value := inventoryspec.Sanitize(b); value != "(none)" {
				f[i] = value
			}
		}

		a := inventoryspec.Application{
			Name:            f[rpmName],
			Epoch:           f[rpmEpoch],
			Version:         f[rpmVersion],
			Release:         f[rpmRelease],
			Architecture:    f[rpmArch],
			Publisher:       f[rpmVendor],
			ApplicationType: f[rpmGroup],
			URL:             f[rpmURL],
			Source:          f[rpmSource],
			Summary:         f[rpmSummary],
			Module:          moduleLabel.FindString(f[rpmModule]),
			Manager:         "rpm",
		}
		if at, err := strconv.ParseInt(f[rpmInstallTime], 10, 64); err == nil && at > 0 {
			a.InstalledTime = time.Unix(at, 0)
		}

		a.FullVersion = a.Version + "-" + a.Release
		if a.Epoch != "" {
			a.FullVersion = a.Epoch + ":" + a.FullVersion
		}

		a.SourceVersion = a.FullVersion
		if m := sourceRPM.FindStringSubmatch(a.Source); m != nil {
			a.Source = m[1]
			if m[2] != a.Version+"-"+a.Release {
				a.SourceVersion = m[2] // its epoch is not recorded
			}
		}
		list = append(list, a)
	}
	return list
}

var errUnknownTag = errors.New("rpm does not know a tag of the query")

// maxPrinted bounds what a program may print.
const maxPrinted = 16 << 20

// run runs a system program and returns its stdout.
func run(ctx context.Context, args []string) ([]byte, error) {
	spec := process.Spec{
		Args:    args,
		Env:     []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C", "HOME=/"},
		Timeout: time.Minute,
	}
	out, stderr, exit, err := process.Output(ctx, spec, process.Capture{Stdout: maxPrinted, Stderr: 1 << 10})

	name := filepath.Base(args[0])
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", name, err)
	case bytes.Contains(stderr.Bytes, []byte("unknown tag")):
		return nil, errUnknownTag
	case bytes.Contains(stderr.Bytes, []byte("error:")): // rpm exits 0 after reading part of a damaged database
		return nil, fmt.Errorf("%s: %s", name, inventoryspec.Sanitize(stderr.Bytes))
	case out.Truncated:
		return nil, fmt.Errorf("%s: stdout exceeds %d bytes", name, out.Limit)
	case stderr.Truncated:
		return nil, fmt.Errorf("%s: stderr exceeds %d bytes", name, stderr.Limit)
	case exit.Code != 0:
		return nil, fmt.Errorf("%s: exit code %d: %s", name, exit.Code, inventoryspec.Sanitize(stderr.Bytes))
	}
	return out.Bytes, nil
}
