package pkgmanager

import (
	"cmp"
	"context"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// Manager is a host's package manager. It reports facts and runs requests, and knows nothing
// about baselines. Unparsable output is an error, never an empty list.
type Manager interface {
	// UpdateLists downloads the package lists. Any source that cannot be read is an error.
	// No other method may download lists, or an installation could differ from its plan.
	UpdateLists(ctx context.Context) error

	// Installed lists every installed version of every package.
	Installed(ctx context.Context) ([]patchspec.Package, error)

	// Inspect returns the installed packages and the available updates.
	Inspect(ctx context.Context) (*patchscan.Found, error)

	// Files lists the paths that installed packages own.
	Files(ctx context.Context, packages []patchspec.Target) ([]string, error)

	// Resolve returns every change that Install would make, or why it cannot run.
	Resolve(ctx context.Context, req InstallRequest) ([]patchspec.Step, error)

	// Fetch downloads what Install needs.
	Fetch(ctx context.Context, req InstallRequest) error

	// Install runs a request and keeps "automatically installed" marks. It must not wait
	// for a lock (see pkgtool.IsLockError): the caller resolves again before it retries.
	Install(ctx context.Context, req InstallRequest) error

	// RepairDatabase finishes an interrupted transaction. It calls allow before it adds a package
	// version, or removes anything but the older half of a duplicate.
	RepairDatabase(ctx context.Context, allow func([]patchspec.Step) error) error
}

// InstallRequest is one transaction for a package manager.
type InstallRequest struct {
	Install []patchspec.Target // exactly these versions; some may be installed already
	Exclude []patchspec.Target // must not be installed, not even as weak dependencies
	Prefer  []patchspec.Target // a hint: versions to take if a dependency needs these packages
	Remove  bool               // conflicts may be resolved by removing packages

	Downgrade bool // the versions to install are older, and may exist only in the cache
}

// Open finds the package manager of this host.
func Open(t *pkgtool.Tools) (Manager, patchspec.OSRelease, error) {
	r := pkgtool.ReadRelease(t.Path("/etc/os-release"))
	system, _ := r.System()

	var m Manager
	if system != "" && definition.Patchable(system) {
		if definition.UsesApt(system) {
			m = aptManager(t, r)
		} else {
			m = rpmManager(t, r)
		}
	}
	if m == nil {
		name := cmp.Or(r["PRETTY_NAME"], "this system")
		return nil, r, fleet.Errorf(fleet.Invalid, "patching is not supported on %s: it requires apt, dnf, yum or zypper", name)
	}
	return m, r, nil
}

// aptManager returns nil if apt is not installed.
func aptManager(t *pkgtool.Tools, r patchspec.OSRelease) Manager {
	if t.Find("apt-get") == "" {
		return nil
	}
	if r["ID"] != "debian" && r["ID"] != "ubuntu" { // a derivative has codenames of its own
		return &apt{Tools: t, codename: r["UBUNTU_CODENAME"]}
	}
	return &apt{Tools: t, codename: r["VERSION_CODENAME"]}
}
