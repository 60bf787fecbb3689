package pkgmanager

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pgpid"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// This file determines which key has signed an rpm, and whether a host has that key. The result is
// used only in messages: dnf decides whether a package is installed.

// importedKeys returns the armored keys in the rpm database.
func (d *dnf) importedKeys(ctx context.Context) (string, error) {
	return d.Read(ctx, "rpm", "-qa", "--qf", `%{DESCRIPTION}\n`, "gpg-pubkey")
}

// keyIDs returns the IDs of the keys that the host can use without a network: those in the rpm
// database, and in the files that its repositories name.
func (s *dnfSharer) keyIDs(ctx context.Context) ([]string, error) {
	imported, err := s.importedKeys(ctx)
	if err != nil {
		return nil, err
	}

	var host exportspec.Description
	host.AddKeys([]byte(imported))
	for sectionAndKey, value := range s.allSections() {
		if sectionAndKey[1] == "gpgkey" {
			addDnfKeys(&host, pkgtool.OneLine(value))
		}
	}
	return pgpid.Keys(host.Keys...), nil
}

// missingKey is MissingKey for this host's keys.
func (s *dnfSharer) missingKey(ctx context.Context, signers []string) string {
	trusted, err := s.keyIDs(ctx)
	if err != nil {
		return "" // the caller reports dnf's own error instead
	}
	return MissingKey(signers, trusted)
}

func (s *dnfSharer) MissingPackageKey(ctx context.Context, path string) string {
	signers, err := s.PackageSigners(ctx, path)
	if err != nil {
		return "" // the caller reports dnf's own error instead
	}
	return s.missingKey(ctx, signers)
}

// rpmSigner captures the ID in rpm's summary of a signature: "RSA/SHA256, DATE, Key ID 0123456789abcdef".
var rpmSigner = lazyregexp.New(`Key ID ([0-9a-f]{16})`)

// PackageSigners returns the IDs of the keys that have signed an rpm file.
func (d *dnf) PackageSigners(ctx context.Context, path string) (ids []string, _ error) {
	const signatures = "%{RSAHEADER:pgpsig} %{DSAHEADER:pgpsig} %{SIGPGP:pgpsig} %{SIGGPG:pgpsig}"
	out, err := d.Read(ctx, "rpm", "-qp", "--nomanifest", "--nosignature", "--qf", signatures, "--", path)
	if err != nil {
		return nil, err
	}

	for _, match := range rpmSigner.FindAllStringSubmatch(out, -1) {
		ids = append(ids, strings.ToUpper(match[1]))
	}
	return ids, nil
}

// NewestBuild returns the most recently built of some versions in a repository. It reports false if
// the repository has none of them.
func (im *DnfImitation) NewestBuild(ctx context.Context, id string, versions map[patchspec.Target]bool) (patchspec.Target, bool, error) {
	locations, err := im.locateIn(ctx, id, versions)
	if err != nil || len(locations) == 0 {
		return patchspec.Target{}, false, err
	}

	newest := slices.MaxFunc(locations, func(a, b Location) int { return cmp.Compare(a.built, b.built) })
	return newest.Target, true, nil
}
