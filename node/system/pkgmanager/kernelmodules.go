package pkgmanager

import (
	"context"
	"slices"
	"strings"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// oldKernelReason explains the removal of a version that makes room for a newer one beside it.
const oldKernelReason = "old version beyond installonly_limit"

// parseDnfTransaction is parseTransaction, followed by explainModuleRemovals.
func parseDnfTransaction(ctx context.Context, t *pkgtool.Tools, out string, installed []patchspec.Package) ([]patchspec.Step, error) {
	steps, err := parseTransaction(out, installed)
	if err != nil {
		return nil, err
	}
	return steps, explainModuleRemovals(ctx, t, steps)
}

// explainModuleRemovals gives a reason to the removal of kernel modules that need an old kernel which
// steps remove. They are of no use without it, so their removal needs no consent.
func explainModuleRemovals(ctx context.Context, t *pkgtool.Tools, steps []patchspec.Step) error {
	var kernels []patchspec.Target
	for _, s := range steps {
		if s.Reason == oldKernelReason {
			kernels = append(kernels, s.Target())
		}
	}

	var modules []*patchspec.Step
	for i, s := range steps {
		if s.Action == patchspec.Remove && s.Reason == "" && isKernelModule(s.Target().Name, kernels) {
			modules = append(modules, &steps[i])
		}
	}
	if len(kernels) == 0 || len(modules) == 0 {
		return nil
	}

	// A module can also be removed for a conflict. rpm names those that need the kernels, in lines such
	// as "kernel = 1-1 is needed by (installed) kmod-nvidia-3:535-1.x86_64".
	_, dependents, err := t.ReadBoth(ctx, append([]string{"rpm", "-e", "--test", "--"}, rpmLabels(kernels)...)...)
	if err != nil && !strings.Contains(dependents, "Failed dependencies") {
		return err
	}
	for _, s := range modules {
		m := s.Target()
		if strings.Contains(dependents, " is needed by (installed) "+m.Name+"-"+m.Version+"."+m.Arch+"\n") {
			s.Reason = "built for an old kernel that is removed"
		}
	}
	return nil
}

// isKernelModule reports whether a package is named like a kernel module, or after one of kernels.
func isKernelModule(name string, kernels []patchspec.Target) bool {
	namedAfter := func(kernel patchspec.Target) bool {
		return strings.Contains(name, patchspec.WithoutEpoch(kernel.Version))
	}
	return slices.Contains(strings.Split(name, "-"), "kmod") || slices.ContainsFunc(kernels, namedAfter)
}
