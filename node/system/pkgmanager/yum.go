package pkgmanager

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// yum drives yum 3, on Amazon Linux 2 and Enterprise Linux 7.
type yum struct{ *pkgtool.Tools }

// yumCache is separate from the host's cache, which yum-cron refreshes at any time.
const yumCache = "/var/cache/fleet/yum"

func (*yum) command(args ...string) []string {
	return append([]string{
		"yum",
		"--color=never",
		"--setopt=exit_on_lock=1",
		"--setopt=cachedir=" + yumCache,
		"--setopt=*.skip_if_unavailable=0",
		"--setopt=*.metadata_expire=-1",
		"--setopt=*.mdpolicy=group:small",
	}, args...)
}

// UpdateLists deletes the cached indexes first, because if a mirror is down, yum falls back on
// them and exits with 0. Without the old indexes yum cannot clean up outdated metadata files,
// so it deletes those afterwards.
func (y *yum) UpdateLists(ctx context.Context) error {
	for _, name := range []string{"repomd.xml", "cachecookie", "mirrorlist.txt"} {
		for _, path := range pkgtool.MatchingFiles(y.Path(yumCache + "/*/" + name)) {
			if err := os.Remove(path); err != nil {
				return err
			}
		}
	}

	if err := y.Do(ctx, y.command("-y", "makecache", "fast")...); err != nil {
		return err
	}

	for _, path := range pkgtool.MatchingFiles(y.Path(yumCache + "/*/*.[bgx]z*")) {
		index := pkgtool.ReadSmall(filepath.Join(filepath.Dir(path), "repomd.xml"))
		if !bytes.Contains(index, []byte(filepath.Base(path))) {
			if err := os.Remove(path); err != nil {
				return err
			}
		}
	}
	return nil
}

func (y *yum) catalog(ctx context.Context) (*catalog, error) {
	out, err := y.Read(ctx, y.command("-q", "-C", "repolist")...)
	if err != nil {
		return nil, err
	}

	c := &catalog{repos: map[string]*rpmRepo{}}
	ids, err := parseRepolist(out)
	if err != nil {
		return c, err
	}
	if len(ids) == 0 {
		return c, nil
	}
	for _, id := range ids {
		c.repos[id] = &rpmRepo{Source: patchscan.Source{Names: []string{id}}, repomd: y.Path(yumCache + "/" + id + "/repomd.xml")}
	}

	for _, what := range []string{"available", "obsoletes"} {
		builds, err := y.list(ctx, what, "--disableexcludes=all", "--disableplugin=versionlock,priorities,protectbase")
		if err != nil {
			return nil, err
		}
		c.builds = append(c.builds, builds...)
	}
	return c, nil
}

func (y *yum) list(ctx context.Context, what string, options ...string) ([]build, error) {
	out, err := y.Read(ctx, y.command(append(options, "-q", "-C", "--showduplicates", "list", what)...)...)
	if err != nil {
		return nil, err
	}
	return parseListing(out)
}

// holds implements frontend. One query is enough, because yum's locks and priorities work by
// excluding packages.
func (y *yum) holds(ctx context.Context, _ *catalog) (func(*patchspec.Package, *build) string, error) {
	builds, err := y.list(ctx, "available")
	included := buildSet(builds)
	return func(_ *patchspec.Package, b *build) string {
		if included(b) {
			return ""
		}
		return patchspec.HeldReason
	}, err
}

// updateCommand ignores req.Remove: yum never resolves a conflict by removing a package.
func (y *yum) updateCommand(req InstallRequest, options ...string) []string {
	verb := "update-to"
	if req.Downgrade {
		verb = "downgrade"
	}

	args := slices.Concat(options, nevras("--exclude=", req.Exclude))
	args = append(args, "--debuglevel=2", "--setopt=autosavets=0", "--setopt=skip_broken=0")
	args = append(args, "--setopt=clean_requirements_on_remove=0", verb)
	args = append(args, nevras("", req.Install)...)
	return y.command(args...)
}

func (y *yum) simulate(ctx context.Context, req InstallRequest, installed []patchspec.Package) ([]patchspec.Step, error) {
	out, err := y.Read(ctx, y.updateCommand(req, "--assumeno")...)
	declined := pkgtool.ExitedWith(err, 1) && strings.Contains(out, "Exiting on user command") // by --assumeno
	if err != nil && !declined {
		return nil, err
	}
	return parseTransaction(out, installed)
}

func (y *yum) apply(ctx context.Context, req InstallRequest, downloadOnly bool) error {
	if downloadOnly {
		return y.Once(ctx, y.updateCommand(req, "-y", "--downloadonly")...)
	}
	return y.Once(ctx, y.updateCommand(req, "-y")...)
}

// repair leaves the work to an operator, because it may change packages outside the plan.
func (y *yum) repair(context.Context, []patchspec.Package) error {
	if len(pkgtool.MatchingFiles(y.Path("/var/lib/yum/transaction-all.*[0-9]"))) > 0 {
		return errors.New("yum has an unfinished transaction; run yum-complete-transaction")
	}
	return nil
}
