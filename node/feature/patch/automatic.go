package patch

// Packages that were installed as dependencies, which autoremove may take. The managers' records
// are read directly or cached: starting one costs more than the rest of a run that changes nothing.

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
)

const zyppAutomatic = "/var/lib/zypp/AutoInstalled"

// automatic returns the named packages that are marked as automatically installed, and the
// change that each needs.
func (e *ensurer) automatic(ctx context.Context, packages []pkg) (found []target, texts []string, err error) {
	if e.State == Absent {
		return nil, nil, nil
	}
	marked, err := e.automaticMarks(ctx)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, fmt.Errorf("cannot read which packages were installed automatically: %w", err)
	}

	for _, n := range e.Packages {
		for _, p := range e.matching(n, packages) {
			// apt records "all" as the native architecture, and zypper records none.
			same := func(t target) bool {
				sameArch := t.arch == p.arch || t.arch == "" || p.arch == "all"
				return t.name == p.name && sameArch
			}
			if slices.ContainsFunc(marked, same) && !slices.ContainsFunc(found, p.samePackage) {
				found = append(found, p.target)
				texts = append(texts, "mark "+p.id()+" as manually installed")
			}
		}
	}
	return found, texts, nil
}

func (e *ensurer) automaticMarks(ctx context.Context) (marked []target, err error) {
	var text []byte
	switch f := e.frontend().(type) {
	case nil: // apt
		text, err = os.ReadFile(e.path("/var/lib/apt/extended_states"))
		for stanza := range strings.SplitSeq(string(text), "\n\n") {
			if f := fields(stanza); f["Auto-Installed"] == "1" {
				marked = append(marked, target{name: f["Package"], arch: f["Architecture"]})
			}
		}
	case *zypper:
		text, err = os.ReadFile(e.path(zyppAutomatic))
		for name := range strings.SplitSeq(string(text), "\n") {
			marked = append(marked, target{name: name})
		}
	case *dnf:
		text, err = e.dnfReasons(ctx, f)
		for line := range strings.Lines(string(text)) {
			words := strings.Fields(line) // name, architecture and reason
			if len(words) < 3 {
				continue
			}
			switch strings.ToLower(words[2]) {
			case "dependency", "weak-dependency", "weak", "clean":
				marked = append(marked, target{name: words[0], arch: words[1]})
			}
		}
	}
	return marked, err
}

// dnfReasons lists why each package is installed. The list is cached until dnf's records change.
func (e *ensurer) dnfReasons(ctx context.Context, d *dnf) ([]byte, error) {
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
func (e *ensurer) dnfRecordsStamp() (stamp string) {
	records := []string{
		"/var/lib/dnf/history.sqlite",
		"/var/lib/dnf/history.sqlite-wal",
		"/usr/lib/sysimage/libdnf5/packages.toml",
	}
	for _, name := range records {
		if info, err := os.Stat(e.path(name)); err == nil && info.Size() > 0 {
			stamp += fmt.Sprintf("%d:%d,", info.Size(), info.ModTime().UnixNano())
		}
	}
	return stamp
}

func (d *dnf) noExcludes() string {
	if d.five {
		return "--setopt=disable_excludes=*"
	}
	return "--disableexcludes=all"
}

// markManual protects the named packages from autoremove, and returns the changes.
func (e *ensurer) markManual(ctx context.Context) ([]string, error) {
	packages, err := e.query(ctx)
	if err != nil {
		return nil, err
	}
	found, texts, err := e.automatic(ctx, packages)
	if len(found) == 0 || e.Check {
		return texts, err
	}

	for i, t := range found {
		if err := e.mark(ctx, t); err != nil {
			return texts[:i], err
		}
	}

	_, left, err := e.automatic(ctx, packages)
	if len(left) > 0 {
		return nil, fmt.Errorf("the package manager reported success but did not %s", abbreviate(left))
	}
	return texts, err
}

func (e *ensurer) mark(ctx context.Context, t target) error {
	switch f := e.frontend().(type) {
	case *dnf:
		reason := "install"
		if f.five {
			reason = "user"
		}
		return e.do(ctx, f.command("-y", "--disablerepo=*", f.noExcludes(), "mark", reason, t.id())...)
	case *zypper: // it has no command for this
		text, err := os.ReadFile(e.path(zyppAutomatic))
		if err != nil {
			return err
		}
		lines := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return line == t.name })
		return private.Replace(e.path(zyppAutomatic), []byte(strings.Join(lines, "\n")), 0o644)
	}
	return e.do(ctx, "apt-mark", "manual", "--", aptName(t))
}
