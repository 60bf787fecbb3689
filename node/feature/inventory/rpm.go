package inventory

// This file lists the installed RPM packages. It has rpm print one row for each package, with the
// fields in rpmFormat, and parses those rows.

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/inventoryspec"
)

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
