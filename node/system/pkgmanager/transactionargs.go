package pkgmanager

// This file builds the command line that installs, upgrades or removes a transaction's packages. On an
// rpm host, the "frontend" is dnf, yum or zypper. Otherwise tx.apt is set.
//
// The same command runs up to three times, in different modes: as a dry run to get a plan, then to
// download the packages, and finally to make the change.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
)

// packageSpecs returns the manager's arguments for a package, or none if it needs no change. A
// version is written as NAME=VERSION for apt and zypper, and as NAME-VERSION for dnf and yum.
func (tx *transaction) packageSpecs(ctx context.Context, n patchspec.Named) (specs []string, err error) {
	have := tx.matching(n, tx.installed)
	_, zypp := tx.frontend().(*zypper)
	switch {
	case tx.action == patchspec.Remove:
		for _, p := range have {
			if tx.apt != nil {
				specs = append(specs, aptName(p.Target))
			} else {
				specs = append(specs, p.ID())
			}
		}
		return specs, nil
	case tx.apt != nil:
		return tx.aptPackageSpecs(ctx, n, have)
	case zypp || n.Version == "":
		return []string{n.String()}, nil
	}
	return []string{n.Name + "-" + n.Version}, nil
}

// aptPackageSpecs is packageSpecs for an installation or upgrade with apt. It first checks that the
// exact name exists, because apt-get would read an unknown one as a regular expression, or a final
// "+" or "-" as "install" or "remove". have lists the installed packages that n names.
func (tx *transaction) aptPackageSpecs(ctx context.Context, n patchspec.Named, have []patchspec.Package) ([]string, error) {
	out, err := tx.Read(ctx, "apt-cache", "-o", "APT::Cmd::Pattern-Only=true", "policy", "--", n.Name)
	if err != nil {
		return nil, err
	}

	name, _, _ := strings.Cut(n.Name, ":")
	answers := parsePolicy(out)
	i := slices.IndexFunc(answers, func(p policy) bool { return p.name == name })
	if i < 0 {
		return nil, fmt.Errorf("no source has a package %s", n.Name)
	}

	version := n.Version
	if version == "" {
		if tx.State == patchspec.Present && len(have) > 0 {
			return nil, nil // any version satisfies the goal, so the installed one only needs a repair
		}
		if answers[i].candidate == "(none)" {
			return nil, tx.errNoCandidate(ctx, n.Name)
		}
		version = answers[i].candidate
	}

	if len(have) > 0 && have[0].Version == version {
		return nil, nil
	}
	return []string{n.Name + "=" + version}, nil
}

// errNoCandidate explains why apt knows a package name but cannot install it.
func (tx *transaction) errNoCandidate(ctx context.Context, name string) error {
	out, _ := tx.Read(ctx, "apt-cache", "showpkg", "--", name) //nolint:errcheck // only for the hint

	// The last section has a line such as "postfix 3.7.6-0 (= )" for each provider.
	_, list, _ := strings.Cut(out, "\nReverse Provides: \n")
	var providers []string
	for line := range strings.Lines(list) {
		provider, _, _ := strings.Cut(line, " ")
		providers = append(providers, provider)
	}
	if len(providers) == 0 {
		return fmt.Errorf("no source has an installable version of %s", name)
	}

	slices.Sort(providers)
	return fmt.Errorf("%s is a virtual package; name its provider: %s", name, textlist.Abbreviate(slices.Compact(providers)))
}

// frontend returns the rpm frontend, or nil on an apt host.
func (e *Ensurer) frontend() frontend {
	if m, ok := e.m.(*rpm); ok {
		return m.frontend
	}
	return nil
}

// command is the command line. Unused dependencies stay installed.
func (tx *transaction) command(m mode) []string {
	switch f := tx.frontend().(type) {
	case *dnf:
		return f.command(tx.dnfArgs(f, m)...)
	case *yum:
		return f.command(tx.yumArgs(m)...)
	case *zypper:
		return tx.zypperArgs(m) // the caller adds the global options
	}
	return tx.aptCommand(m)
}

// rpmOptions returns the options that dnf and yum share.
func (tx *transaction) rpmOptions(m mode) []string {
	args := []string{"-y"}
	if m == dryRun {
		args = []string{"--assumeno"}
	}
	if tx.action == patchspec.Remove {
		args = append(args, "--disablerepo=*")
	}
	return append(args, "--setopt=clean_requirements_on_remove=0")
}

func (tx *transaction) dnfArgs(d *dnf, m mode) []string {
	args := tx.rpmOptions(m)
	if d.five {
		args = append(args, "--setopt=cacheonly=metadata")
	} else {
		args = append(args, "--setopt=debuglevel=2", "--setopt=strict=1")
	}

	args = append(args, "--best", tx.action)
	if tx.removes && tx.action != patchspec.Remove {
		args = append(args, "--allowerasing")
	}
	if m == downloadOnly {
		args = append(args, "--downloadonly")
	}
	return append(args, tx.specs...)
}

func (tx *transaction) yumArgs(m mode) []string {
	args := tx.rpmOptions(m)
	if m == downloadOnly {
		args = append(args, "--downloadonly")
	}
	args = append(args, "--debuglevel=2", "--setopt=autosavets=0", "--setopt=skip_broken=0", tx.action)
	return append(args, tx.specs...)
}

func (tx *transaction) zypperArgs(m mode) (args []string) {
	switch tx.action {
	case patchspec.Remove:
		args = []string{"--disable-repositories", "remove", "--no-clean-deps"}
	case patchspec.Add:
		args = []string{"install", "--oldpackage"}
	case patchspec.Upgrade:
		args = []string{"update"}
	}

	if tx.removes || tx.action == patchspec.Remove {
		args = append(args, "--force-resolution")
	} else {
		args = append(args, "--no-force-resolution")
	}

	if m == dryRun {
		args = append(args, "--dry-run")
		if tx.action != patchspec.Remove {
			args = append(args, "--download", "as-needed")
		}
	}
	if m == downloadOnly {
		args = append(args, "--download-only")
	}
	return slices.Concat(args, []string{"--"}, tx.specs)
}

func (tx *transaction) aptCommand(m mode) []string {
	args := slices.Concat(aptInstall, []string{"-o", "APT::Get::Mark-Auto=false", "--allow-downgrades"})
	if m == dryRun {
		// Held packages must appear in the steps, so that checkSteps can name them.
		args = append(args, "-s", "--allow-change-held-packages")
	}
	if m == downloadOnly {
		args = append(args, "-d")
	}
	if !tx.removes {
		args = append(args, "--no-remove")
	}

	verb := "install"
	if tx.action == patchspec.Remove {
		verb = "remove"
	}
	return slices.Concat(args, []string{verb, "--"}, tx.specs)
}
