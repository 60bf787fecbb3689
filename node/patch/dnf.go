package patch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// dnf is the package manager of Red Hat's kin from release 8 on.
type dnf struct {
	*tools
	product string
}

var dnfLocked = []string{"Failed to obtain", "exit_on_lock", "already locked", "is locked by"}

func (d *dnf) command(args ...string) []string {
	return append([]string{"dnf", "-q", "-y", "--color=never", "--setopt=exit_on_lock=True"}, args...)
}

func (d *dnf) refresh(ctx context.Context) error {
	return unlocked(ctx, dnfLocked, func() error {
		return d.do(ctx, d.command("--refresh", "--setopt=*.skip_if_unavailable=False", "makecache")...)
	})
}

const (
	rpmFormat  = `%{NAME}\t%{ARCH}\t%{EPOCHNUM}:%{VERSION}-%{RELEASE}\t%{INSTALLTIME}\n`
	repoFormat = `%{name}\t%{arch}\t%{epoch}:%{version}-%{release}\t%{repoid}`
)

func (d *dnf) look(ctx context.Context) (*found, error) {
	f := &found{product: d.product, updates: map[string][]update{}}
	out, err := d.read(ctx, "rpm", "-qa", "--qf", rpmFormat)
	if err != nil {
		return nil, err
	}
	f.packages = parseRPM(out)
	ask := func(args ...string) (answer string) {
		if err == nil {
			answer, err = d.read(ctx, d.command(append([]string{"-C"}, args...)...)...)
		}
		return answer
	}
	whole := func(args ...string) string { // also what the host excludes or locks
		return ask(append([]string{"--disableexcludes=all", "--disableplugin=versionlock"}, args...)...)
	}
	all, free := whole("repoquery", "--upgrades", "--qf", repoFormat), ask("repoquery", "--upgrades", "--qf", repoFormat)
	list, info := whole("updateinfo", "list", "--updates"), whole("updateinfo", "info", "--updates")
	if err != nil {
		return nil, err
	}
	f.updates = parseRepoquery(all, parseAdvisories(list, info))
	for i := range f.packages {
		p := &f.packages[i]
		p.held = len(f.updates[p.id()]) > 0 && !strings.Contains("\n"+free, "\n"+p.name+"\t"+p.arch+"\t")
	}
	return f, nil
}

// parseRPM reads the installed packages; of those that are there several times, such
// as kernels, the one that came last.
func parseRPM(out string) (all []pkg) {
	at := map[string]int{}
	for line := range strings.Lines(out) {
		c := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(c) != 4 || c[0] == "gpg-pubkey" {
			continue
		}
		seconds, _ := strconv.ParseInt(c[3], 10, 64) //nolint:errcheck // else it is not known when
		p := pkg{name: c[0], arch: c[1], version: strings.TrimPrefix(c[2], "0:"), installed: time.Unix(seconds, 0).UTC()}
		i, twice := at[p.id()]
		switch {
		case !twice:
			at[p.id()] = len(all)
			all = append(all, p)
		case p.installed.After(all[i].installed):
			all[i] = p
		}
	}
	return all
}

// advisory is what a distribution publishes of a fix.
type advisory struct {
	classification, severity string
	ids                      []string
	released                 time.Time
}

var classes = map[string]string{"security": security, "bugfix": "Bugfix", "enhancement": "Enhancement", "newpackage": "Newpackage"}

// parseAdvisories reads what "dnf updateinfo" lists, by package with version, and what
// it knows of each advisory.
func parseAdvisories(list, info string) map[string][]advisory {
	known := map[string]*advisory{}
	a, last := &advisory{}, ""
	for line := range strings.Lines(info) {
		k, v, ok := strings.Cut(line, ":")
		if !ok {
			continue
		}
		k, v = strings.TrimSpace(k), strings.TrimSpace(v)
		if k == "" { // more of the same
			k = last
		}
		switch last = k; k {
		case "Update ID":
			a = &advisory{ids: []string{v}}
			known[v] = a
		case "Type":
			a.classification = cmp.Or(classes[v], v)
		case "Severity":
			if v != "None" {
				a.severity = v
			}
		case "Updated":
			a.released, _ = time.Parse(time.DateTime, v) //nolint:errcheck // else it is not known when
		case "CVEs":
			a.ids = append(a.ids, v)
		}
	}
	by := map[string][]advisory{}
	for line := range strings.Lines(list) {
		w := strings.Fields(line)
		if len(w) == 3 && known[w[0]] != nil {
			by[w[2]] = append(by[w[2]], *known[w[0]])
		}
	}
	return by
}

// parseRepoquery reads what is newer than what is installed; dnf lists older versions
// first. A fix counts for every version that came after it.
func parseRepoquery(out string, fixes map[string][]advisory) map[string][]update {
	updates := map[string][]update{}
	for line := range strings.Lines(out) {
		c := strings.Split(strings.TrimSpace(line), "\t")
		if len(c) != 4 {
			continue
		}
		version := strings.TrimPrefix(c[2], "0:")
		u := update{version: version, repository: c[3]}
		id := c[0] + "." + c[1]
		if before := updates[id]; len(before) > 0 {
			u.classification, u.severity, u.ids = before[0].classification, before[0].severity, slices.Clone(before[0].ids)
		}
		for _, a := range fixes[c[0]+"-"+version+"."+c[1]] {
			u.ids, u.released = append(u.ids, a.ids...), a.released
			if u.classification != security {
				u.classification = a.classification
			}
			if slices.Index(severities, a.severity) > slices.Index(severities, u.severity) {
				u.severity = a.severity
			}
		}
		updates[id] = slices.Insert(updates[id], 0, u)
	}
	return updates
}

// severities are Red Hat's, the lowest first.
var severities = []string{"", "Low", "Moderate", "Important", "Critical"}

func (d *dnf) specs(patches []Patch, command ...string) []string {
	args := append([]string{"--best", "--setopt=clean_requirements_on_remove=False"}, command...)
	for i := range patches {
		name, arch, version := patches[i].spec()
		args = append(args, name+"-"+version+"."+arch)
	}
	return args
}

func (d *dnf) try(ctx context.Context, patches []Patch) ([]string, error) {
	args := append([]string{"dnf", "--assumeno", "--color=never", "--setopt=exit_on_lock=True"}, d.specs(patches, "-C", "upgrade")...)
	out, err := d.read(ctx, args...)
	if err != nil && !said(err, "Operation aborted") {
		return nil, err
	}
	return parseTransaction(out), nil
}

// parseTransaction reads what dnf would install besides what it was asked for.
func parseTransaction(out string) (with []string) {
	inside := false
	for line := range strings.Lines(out) {
		w := strings.Fields(line)
		switch {
		case !strings.HasPrefix(line, " "):
			inside = strings.HasPrefix(line, "Installing dependencies:") || strings.HasPrefix(line, "Installing weak dependencies:")
		case inside && len(w) >= 3:
			with = append(with, w[0]+" "+w[2])
		}
	}
	return with
}

func (d *dnf) fetch(ctx context.Context, patches []Patch) error {
	return unlocked(ctx, dnfLocked, func() error { return d.do(ctx, d.command(d.specs(patches, "upgrade", "--downloadonly")...)...) })
}

func (d *dnf) install(ctx context.Context, patches []Patch) error {
	return unlocked(ctx, dnfLocked, func() error { return d.do(ctx, d.command(d.specs(patches, "upgrade")...)...) })
}

// mend removes what a transaction that was cut off has left beside its successor.
func (d *dnf) mend(ctx context.Context) error {
	out, err := d.read(ctx, d.command("-C", "repoquery", "--duplicates")...)
	if err != nil || strings.TrimSpace(out) == "" {
		return err
	}
	if err := d.do(ctx, d.command("remove", "--duplicates")...); err != nil {
		return errors.Join(fmt.Errorf("packages are installed twice: %s", strings.Join(strings.Fields(out), " ")), err)
	}
	return nil
}
