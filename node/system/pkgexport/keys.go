package pkgexport

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/bounded"
	"fleet/node/lib/pgpid"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/outbound"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// An export downloads packages for the hosts of an air-gapped network. Hosts with the same package
// sources and keys are called a system.
//
// When a vendor changes its signing key, hosts reject its indexes or packages until they have the new
// one. The export can still succeed: it uses the keys of all hosts, can download keys, and does not
// verify rpms. The user would then find out only after carrying the result to the hosts. To warn
// earlier, this file compares the key IDs in the signatures with those of each system's keys.
//
// x.note warns the user who runs the export, and x.noteIncomplete also marks the export as
// incomplete. x.addGap warns the user who imports it.

// vendorKeysDir has keys that this machine accepts besides those of the hosts. They are not exported.
const vendorKeysDir = "/etc/fleet/vendor-keys"

func (x *Export) vendorKeys() [][]byte {
	var own exportspec.Sources

	// "cp KEY /etc/fleet/vendor-keys" creates a file if the directory does not exist yet.
	own.AddKeys(pkgtool.ReadSmall(x.Root + vendorKeysDir))
	for _, path := range pkgtool.MatchingFiles(x.Root + vendorKeysDir + "/*") {
		own.AddKeys(pkgtool.ReadSmall(path))
	}
	return own.Keys
}

// checkSigners adds a note if the hosts of a system have none of the keys that signed subject.
func (x *Export) checkSigners(s *exportspec.Sources, subject string, signers []string) {
	trusted := slices.Concat(s.KeyIDs, pgpid.Keys(s.Keys...))
	key := pkgmanager.MissingKey(signers, trusted)
	if key == "" {
		return
	}

	// A dnf host before release 0.5.0 does not report the keys in its rpm database, so it may have this one.
	rpmKeysUnknown := len(s.Repositories) > 0 && s.KeyIDs == nil
	if rpmKeysUnknown {
		x.note("%s: %s is signed with the key %s; check that the hosts have it", s.Product(), subject, key)
		return
	}
	x.noteIncomplete("%s: %s is signed with the key %s, which some hosts do not have; install the vendor's current key on them",
		s.Product(), subject, key)
	x.addGap("%s: some hosts lacked the vendor's key %s when you wrote the request; install it before you patch", s.Product(), key)
}

// checkIndexSigners is checkSigners for an index file. It ignores those that hold no signature.
func (x *Export) checkIndexSigners(s *exportspec.Sources, repository, path string) {
	for _, name := range []string{"InRelease", "Release.gpg", "repomd.xml.asc"} {
		if strings.HasSuffix(path, name) {
			x.checkSigners(s, "the repository "+repository, pgpid.Signers(pkgtool.ReadSmall(path)))
		}
	}
}

// checkPackageSigners checks the newest wanted rpm of each repository, which has the vendor's current
// key. It downloads that rpm again, because the export skips files that are already saved, or that
// the receiving fleet has.
func (x *Export) checkPackageSigners(ctx context.Context, s *exportspec.Sources, im imitation, wanted map[patchspec.Target]bool) error {
	dnf, ok := im.(*pkgmanager.DnfImitation)
	if !ok {
		return nil // debs are covered by the signature of their index
	}

	exported := map[patchspec.Target]bool{}
	for t := range wanted {
		exported[t] = !slices.Contains(x.badPackages, t) // those could not be downloaded
	}
	for _, repo := range s.Repositories {
		err := x.checkNewestRPM(ctx, s, dnf, repo.ID, exported)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			x.note("%s: cannot check the key of the repository %s: %v", s.Product(), repo.ID, err)
		}
	}
	return nil
}

// checkNewestRPM checks the signers of the newest exported rpm of the repository id, if it has one.
func (x *Export) checkNewestRPM(
	ctx context.Context, s *exportspec.Sources, dnf *pkgmanager.DnfImitation, id string, exported map[patchspec.Target]bool,
) error {
	newest, found, err := dnf.NewestBuild(ctx, id, exported)
	if err != nil || !found {
		return err
	}

	dir, err := x.emptyDownloadDir()
	if err != nil {
		return err
	}
	if err := dnf.Download(ctx, []patchspec.Target{newest}, dir); err != nil {
		return err
	}

	subject := newest.Line() + " of the repository " + id
	for _, path := range pkgtool.MatchingFiles(dir + "/*") {
		signers, err := dnf.PackageSigners(ctx, path)
		if err != nil {
			return err
		}
		if len(signers) == 0 {
			x.noteIncomplete("%s: %s is not signed, so hosts will refuse it; sign the packages, or add --skip %s", s.Product(), subject, id)
		}
		x.checkSigners(s, subject, signers)
	}
	return nil
}

// explainDnfFailure returns a KeyError if dnf has rejected a repository's metadata for lack of a key,
// and otherwise failure. dnf neither names the key nor keeps the signature, so that is downloaded here.
func (x *Export) explainDnfFailure(ctx context.Context, s *exportspec.Sources, repo exportspec.RPMRepository, failure error) error {
	if !pkgtool.FailedWith(failure, "signature verification error") || repo.Settings["baseurl"] == "" {
		return failure
	}

	// dnf derives $basearch itself, so it may be missing from the host's variables.
	base := exportspec.ExpandVariables(repo.URL(), s.Variables)
	base = exportspec.ExpandVariables(base, map[string]string{"basearch": s.Architectures[0]})
	signature, err := downloadSignature(ctx, strings.TrimRight(base, "/")+"/repodata/repomd.xml.asc")
	if err != nil {
		return failure // the server may need dnf's credentials or proxy
	}

	trusted := pgpid.Keys(slices.Concat(s.Keys, x.vendorKeys())...)
	if key := pkgmanager.MissingKey(pgpid.Signers(signature), trusted); key != "" {
		return &pkgmanager.KeyError{Subject: "it", ID: key}
	}
	return failure
}

// downloadSignature allows plain HTTP, because the signature only supplies an ID for a message.
func downloadSignature(ctx context.Context, url string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	// Fetch accepts large files, so read it through a pipe to apply a smaller limit.
	r, w := io.Pipe()
	defer r.Close() //nolint:errcheck // closing a pipe cannot fail
	go func() {
		err := outbound.Fetch(ctx, outbound.Request{URL: url, Insecure: true}, w)
		w.CloseWithError(err)
	}()

	const maxSignature = 64 << 10
	return bounded.Read(r, maxSignature)
}
