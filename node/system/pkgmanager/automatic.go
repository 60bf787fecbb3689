package pkgmanager

// A package manager marks the packages that it installs as dependencies as "automatic", and
// autoremove deletes them once nothing depends on them. A package that a Goal names must stay, so
// this file marks it as manually installed.
//
// The marks are read from the manager's files or from a cache, because starting the manager costs
// more than the rest of a run that changes nothing.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"fleet/node/lib/private"
	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

const zyppAutomatic = "/var/lib/zypp/AutoInstalled"

// findAutoInstalled returns the named packages that are marked as automatically installed, and the
// change that each needs.
func (e *Ensurer) findAutoInstalled(
	ctx context.Context, packages []patchspec.Package,
) (found []patchspec.Target, texts []string, err error) {
	if e.State == patchspec.Absent {
		return nil, nil, nil
	}
	marked, err := e.automaticMarks(ctx)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, fmt.Errorf("cannot read which packages were installed automatically: %w", err)
	}

	for _, n := range e.Packages {
		for _, p := range e.matching(n, packages) {
			// apt records "all" as the native architecture, and zypper records none.
			same := func(t patchspec.Target) bool {
				sameArch := t.Arch == p.Arch || t.Arch == "" || p.Arch == "all"
				return t.Name == p.Name && sameArch
			}
			if slices.ContainsFunc(marked, same) && !slices.ContainsFunc(found, p.SamePackage) {
				found = append(found, p.Target)
				texts = append(texts, "mark "+p.ID()+" as manually installed")
			}
		}
	}
	return found, texts, nil
}

// automaticMarks lists all packages that are marked as automatically installed. With yum, it lists none.
func (e *Ensurer) automaticMarks(ctx context.Context) ([]patchspec.Target, error) {
	var (
		text  []byte
		parse func(string) []patchspec.Target
		err   error
	)
	switch frontend := e.frontend().(type) {
	case nil: // apt; only rpm has frontends
		text, err = os.ReadFile(e.Path("/var/lib/apt/extended_states"))
		parse = parseAptMarks
	case *zypper:
		text, err = os.ReadFile(e.Path(zyppAutomatic))
		parse = parseZypperMarks
	case *dnf:
		text, err = e.dnfReasons(ctx, frontend)
		parse = parseDnfMarks
	default:
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return parse(string(text)), nil
}

// parseAptMarks reads apt's extended_states, which has a stanza for each package.
func parseAptMarks(text string) (marked []patchspec.Target) {
	for stanza := range strings.SplitSeq(text, "\n\n") {
		if fields := pkgtool.ParseFields(stanza); fields["Auto-Installed"] == "1" {
			marked = append(marked, patchspec.Target{Name: fields["Package"], Arch: fields["Architecture"]})
		}
	}
	return marked
}

// parseZypperMarks reads zyppAutomatic, which has one name on each line.
func parseZypperMarks(text string) (marked []patchspec.Target) {
	for name := range strings.SplitSeq(text, "\n") {
		marked = append(marked, patchspec.Target{Name: name})
	}
	return marked
}

// parseDnfMarks reads the result of dnfReasons, which has lines such as "zlib x86_64 dependency".
func parseDnfMarks(text string) (marked []patchspec.Target) {
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) < 3 {
			continue
		}
		name, arch, reason := words[0], words[1], words[2]
		switch strings.ToLower(reason) {
		case "dependency", "weak-dependency", "weak", "clean":
			marked = append(marked, patchspec.Target{Name: name, Arch: arch})
		}
	}
	return marked
}

// dnfReasons lists why each package is installed. The list is cached until dnf's records change:
// the first line of the cache is the dnfRecordsStamp for which the rest is valid.
func (e *Ensurer) dnfReasons(ctx context.Context, d *dnf) ([]byte, error) {
	cache := d.cacheDir() + "/reasons"
	text, _ := os.ReadFile(cache) // absent at first
	if stamp := e.dnfRecordsStamp(); stamp != "" {
		if list, ok := bytes.CutPrefix(text, []byte(stamp+"\n")); ok {
			return list, nil
		}
	}

	list, err := d.query(ctx, "--disablerepo=*", d.noExcludes(),
		"repoquery", "--installed", "--queryformat=%{name} %{arch} %{reason}\n")
	if err != nil {
		return []byte(list), err
	}

	// Take a new stamp, because the query also touches the files.
	if err := os.MkdirAll(d.cacheDir(), 0o755); err == nil {
		_ = private.Replace(cache, []byte(e.dnfRecordsStamp()+"\n"+list), 0o600) // the next run asks dnf again
	}
	return []byte(list), nil
}

// dnfRecordsStamp identifies the state of dnf's records. It is empty if none are found.
func (e *Ensurer) dnfRecordsStamp() (stamp string) {
	records := []string{
		"/var/lib/dnf/history.sqlite",
		"/var/lib/dnf/history.sqlite-wal",
		"/usr/lib/sysimage/libdnf5/packages.toml",
	}
	for _, name := range records {
		if info, err := os.Stat(e.Path(name)); err == nil && info.Size() > 0 {
			stamp += fmt.Sprintf("%d:%d,", info.Size(), info.ModTime().UnixNano())
		}
	}
	return stamp
}

// noExcludes returns the option that disables the host's excludes, which dnf5 spells differently.
func (d *dnf) noExcludes() string {
	if d.five {
		return "--setopt=disable_excludes=*"
	}
	return "--disableexcludes=all"
}

// MarkManual protects the named packages from autoremove, and returns the changes.
func (e *Ensurer) MarkManual(ctx context.Context) ([]string, error) {
	packages, err := e.Query(ctx)
	if err != nil {
		return nil, err
	}
	found, texts, err := e.findAutoInstalled(ctx, packages)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 || e.Check {
		return texts, nil
	}

	for i, t := range found {
		if err := e.markManuallyInstalled(ctx, t); err != nil {
			return texts[:i], err // the changes that were made
		}
	}

	// Read the marks again to confirm the changes.
	_, left, err := e.findAutoInstalled(ctx, packages)
	if err != nil {
		return texts, err
	}
	if len(left) > 0 {
		return nil, fmt.Errorf("the package manager reported success but did not %s", textlist.Abbreviate(left))
	}
	return texts, nil
}

// markManuallyInstalled marks one package as manually installed.
func (e *Ensurer) markManuallyInstalled(ctx context.Context, t patchspec.Target) error {
	switch f := e.frontend().(type) {
	case *dnf:
		reason := "install"
		if f.five {
			reason = "user"
		}
		return e.Do(ctx, f.command("-y", "--disablerepo=*", f.noExcludes(), "mark", reason, t.ID())...)
	case *zypper: // it has no command for this
		text, err := os.ReadFile(e.Path(zyppAutomatic))
		if err != nil {
			return err
		}
		lines := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return line == t.Name })
		return private.Replace(e.Path(zyppAutomatic), []byte(strings.Join(lines, "\n")), 0o644)
	}
	return e.Do(ctx, "apt-mark", "manual", "--", aptName(t))
}
