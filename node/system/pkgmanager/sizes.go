package pkgmanager

// This file finds out how much disk space the packages of a transaction take, from the package lists
// and the package database.

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strconv"
	"strings"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// Sizes has the sizes of package versions, in bytes. An unknown version is absent.
type Sizes struct {
	Installed map[patchspec.Target]int64 // of the versions on the host, and those that were asked for
	Download  map[patchspec.Target]int64 // without the files that are already in a cache
	Cache     string                     // the directory that receives the downloads
}

// Measure returns the sizes of the installed versions and of the wanted ones. It returns nil unless
// the manager is apt or dnf.
func Measure(ctx context.Context, m Manager, wanted []patchspec.Target) (*Sizes, error) {
	sizes := &Sizes{Installed: map[patchspec.Target]int64{}, Download: map[patchspec.Target]int64{}}
	switch m := m.(type) {
	case *apt:
		return sizes, m.measure(ctx, sizes, wanted)
	case *rpm:
		if d, ok := m.frontend.(*dnf); ok {
			return sizes, d.measure(ctx, sizes, wanted)
		}
	}
	return nil, nil
}

func (a *apt) measure(ctx context.Context, sizes *Sizes, wanted []patchspec.Target) error {
	hostCache, err := a.config(ctx, "Dir::Cache::archives/d")
	if err != nil {
		return err
	}
	sizes.Cache = cmp.Or(a.archives, hostCache)

	const stanza = `Package: ${Package}\nArchitecture: ${Architecture}\nVersion: ${Version}\nInstalled-Size: ${Installed-Size}\n\n`
	installed, err := a.Read(ctx, "dpkg-query", "-W", "-f", stanza)
	if err != nil {
		return err
	}

	args := []string{"apt-cache", "show", "--"}
	for _, t := range wanted {
		args = append(args, aptName(t)+"="+t.Version)
	}
	offered, err := a.Read(ctx, args...)
	if err != nil && !pkgtool.FailedWith(err, "No packages found") { // an undo may use only cached files
		return err
	}

	for text := range strings.SplitSeq(installed+offered, "\n\n") {
		fields := pkgtool.ParseFields(text)
		t := patchspec.Target{Name: fields["Package"], Arch: fields["Architecture"], Version: fields["Version"]}
		if kibibytes, err := strconv.ParseInt(fields["Installed-Size"], 10, 50); err == nil {
			sizes.Installed[t] = kibibytes << 10
		}

		size, err := strconv.ParseInt(fields["Size"], 10, 60)
		if err != nil {
			continue // an installed package
		}
		if _, err := os.Stat(sizes.Cache + "/" + debFileOf(fields)); err != nil {
			sizes.Download[t] = size
		}
	}
	return nil
}

func (d *dnf) measure(ctx context.Context, sizes *Sizes, wanted []patchspec.Target) error {
	sizes.Cache = d.cacheDir()

	// Each line has a name, architecture, version, installed size and download size.
	lines, err := d.Read(ctx, "rpm", "-qa", "--qf", `%{NAME} %{ARCH} %|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE} %{LONGSIZE} 0\n`)
	if err != nil {
		return err
	}
	const format = "--queryformat=%{name} %{arch} %{epoch}:%{version}-%{release} %{installsize} %{downloadsize}\n"
	offered, err := d.query(ctx, slices.Concat([]string{"repoquery", format}, nevras("", wanted))...)
	if err != nil {
		return err
	}

	for line := range strings.Lines(lines + offered) {
		columns := strings.Fields(line)
		if len(columns) != 5 {
			continue // dnf 4 adds blank lines
		}
		installed, installedErr := strconv.ParseInt(columns[3], 10, 60)
		download, downloadErr := strconv.ParseInt(columns[4], 10, 60)
		if installedErr != nil || downloadErr != nil {
			return errUnparsableOutput("the package sizes", line)
		}

		t := rpmTarget(columns[0], columns[1], columns[2])
		sizes.Installed[t] = installed
		if download > 0 && len(pkgtool.MatchingFiles(sizes.Cache+"/*/packages/"+RPMLabel(t)+".rpm")) == 0 {
			sizes.Download[t] = download
		}
	}
	return nil
}
