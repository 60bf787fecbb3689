package patch

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

// zypper drives SUSE's package manager. Its patches are the advisories of updateinfo.xml;
// they are applied by installing their packages.
type zypper struct {
	*tools
	primary map[string]zypperPackages // by repository; slow to read, and needed again after an installation
}

type zypperPackages struct {
	repomd string // content of the index that they belong to
	builds []build
}

func (*zypper) command(args ...string) []string {
	return append([]string{"zypper", "--non-interactive", "--no-color", "--no-refresh"}, args...)
}

// zypperError accepts the exit codes that announce patches (100, 101), a reboot (102) or a
// new zypper (103). An unknown package (104), a signal (105), a skipped repository (106)
// and a failed script (107) are errors.
func zypperError(err error) error {
	if exitedWith(err, 100, 101, 102, 103) {
		return nil
	}
	return err
}

// query runs zypper with XML output, which also contains its error messages.
func (z *zypper) query(ctx context.Context, args ...string) (o *zypperOutput, err error) {
	command := z.command(append([]string{"--xmlout"}, args...)...)
	err = retryWhileLocked(ctx, func() error {
		out, err := z.read(ctx, command...)
		err = zypperError(err)

		o = &zypperOutput{}
		malformed := xml.Unmarshal([]byte(out), o)
		if failure, ok := errors.AsType[*toolError](err); ok {
			failure.message = cmp.Or(errorSummary(o.errors()), failure.message)
		} else if err == nil && malformed != nil {
			err = fmt.Errorf("cannot parse zypper's output: %w", malformed)
		}
		return err
	})
	return o, err
}

func (z *zypper) refresh(ctx context.Context) error {
	return z.do(ctx, "zypper", "--non-interactive", "--no-color", "refresh")
}

// catalog reads primary.xml, because zypper lists neither vendors nor obsoletes in bulk.
func (z *zypper) catalog(ctx context.Context) (*catalog, error) {
	o, err := z.query(ctx, "repos")
	if err != nil && !exitedWith(err, 6) { // no repositories
		return nil, err
	}

	c := &catalog{repos: map[string]*rpmRepo{}}
	read := map[string]zypperPackages{}
	for _, r := range o.Repos {
		if !r.Enabled {
			continue
		}
		dir := z.path("/var/cache/zypp/raw/" + strings.ReplaceAll(r.Alias, "/", "_"))
		path := dir + "/repodata/repomd.xml"
		if products := matchingFiles(dir + "/*/repodata/repomd.xml"); len(products) > 0 {
			path = products[0] // media have a folder per product
		}
		index := readLine(path)
		if index == "" {
			const text = "repository %s has no rpm-md metadata in /var/cache/zypp; index it with createrepo_c or disable it"
			c.problems = append(c.problems, fmt.Sprintf(text, r.Alias))
			continue
		}

		packages := z.primary[r.Alias]
		if packages.repomd != index {
			packages = zypperPackages{repomd: index}
			err := readMetadata(ctx, path, "primary", "package", func(p *primaryPackage) error {
				packages.builds = append(packages.builds, p.build(r.Alias))
				return nil
			})
			if err != nil {
				return nil, fmt.Errorf("cannot read the packages of repository %s: %w", r.Alias, err)
			}
		}

		read[r.Alias] = packages
		c.builds = append(c.builds, packages.builds...)
		c.repos[r.Alias] = &rpmRepo{source: source{names: []string{r.Alias, r.Name}}, repomd: path, priority: r.Priority}
	}

	z.primary = read
	return c, nil
}

// holds applies locks, priorities and vendor stickiness. zypper itself ignores the last two
// when it is asked for an exact version.
func (z *zypper) holds(ctx context.Context, c *catalog) (func(*pkg, *build) string, error) {
	// Read the table, because the XML output omits locks.
	search := z.command("--quiet", "--no-abbrev", "--table-style", "0", "search", "--details", "--type", "package")
	out, err := z.read(ctx, search...)
	if err != nil {
		return nil, err
	}
	locks, err := parseZypperLocks(out)
	if err != nil {
		return nil, err
	}

	o, err := z.query(ctx, "list-updates")
	if err != nil {
		return nil, err
	}
	proposed := map[target]bool{}
	for _, u := range o.Updates {
		proposed[u.target()] = true
	}

	return func(p *pkg, b *build) string {
		accepted := func(b *build) bool {
			if sameVendor(c.vendors[p.target], b.vendor) {
				return true
			}
			// If zypper proposes an update from a vendor, the host permits that vendor.
			return slices.ContainsFunc(c.byName[b.name], func(other *build) bool {
				return proposed[other.target] && other.vendor == b.vendor
			})
		}

		switch {
		case locks[p.target] || locks[b.target]:
			return heldReason
		case !accepted(b):
			return pinnedReason
		case !proposed[b.target] && c.outranked(b, accepted):
			return pinnedReason
		}
		return ""
	}, nil
}

// sameVendor is libzypp's built-in rule.
func sameVendor(a, b string) bool {
	a, b = strings.ToLower(a), strings.ToLower(b)
	bothSUSE := strings.HasPrefix(a, "suse") && strings.HasPrefix(b, "suse")
	return a == b || bothSUSE
}

func (*zypper) installArgs(req request, options ...string) []string {
	resolution := "--no-force-resolution"
	if req.remove {
		resolution = "--force-resolution"
	}
	args := append([]string{"install", resolution, "--name"}, options...)
	if len(req.exclude) > 0 { // zypper can exclude a package only by a permanent lock
		args = append(args, "--no-recommends")
	}
	if req.downgrade {
		args = append(args, "--oldpackage")
	}

	args = append(args, "--")
	for _, t := range req.install {
		args = append(args, t.id()+"="+t.version)
	}
	return args
}

func (z *zypper) simulate(ctx context.Context, req request, installed []pkg) ([]Step, error) {
	// In the default download mode, even a dry run downloads the packages.
	o, err := z.query(ctx, z.installArgs(req, "--dry-run", "--download", "as-needed")...)
	if err != nil {
		return nil, err
	}
	rows, err := o.transaction()
	if err != nil {
		return nil, err
	}

	added := map[target]*tableRow{}
	var removed []target
	for i, r := range rows {
		switch {
		case r.action == Remove:
			removed = append(removed, r.target)
		case slices.Contains(req.exclude, r.target):
			return nil, fmt.Errorf("the transaction requires %s %s", r.id(), r.version)
		default:
			added[r.target] = &rows[i]
		}
	}

	// zypper does not report why it removes a package, so look for a new one that obsoletes it.
	for _, packages := range z.primary {
		for _, b := range packages.builds {
			row := added[b.target]
			if row == nil {
				continue
			}
			for _, t := range removed {
				if slices.ContainsFunc(b.obsoletes, func(relation string) bool { return satisfies(t, relation) }) {
					row.replaces = append(row.replaces, t)
				}
			}
		}
	}
	return tableSteps(rows, installed)
}

// apply restores the "automatically installed" marks that zypper takes from named packages.
func (z *zypper) apply(ctx context.Context, req request, downloadOnly bool) error {
	if downloadOnly {
		return zypperError(z.once(ctx, z.command(z.installArgs(req, "--download-only")...)...))
	}

	path := z.path(zyppAutomatic)
	before := strings.Split(readLine(path), "\n")
	err := zypperError(z.once(ctx, z.command(z.installArgs(req)...)...))
	after := strings.Split(readLine(path), "\n")

	kept := len(after)
	for _, t := range req.install {
		if slices.Contains(before, t.name) && !slices.Contains(after, t.name) {
			after = append(after, t.name)
		}
	}
	if len(after) == kept {
		return err
	}

	temporary := path + ".fleet"
	content := strings.Join(after, "\n") + "\n"
	if writeErr := os.WriteFile(temporary, []byte(content), 0o644); writeErr != nil {
		return errors.Join(err, writeErr)
	}
	return errors.Join(err, os.Rename(temporary, path))
}

// repair is a no-op: zypper runs one rpm transaction per package, so it has no journal to replay.
func (*zypper) repair(context.Context, []pkg) error { return nil }
