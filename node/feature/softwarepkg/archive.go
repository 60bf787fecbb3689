package softwarepkg

// A version of a package has a manifest, and a ZIP archive for each platform. The voters, the servers
// that hold the fleet's state, store both. This file selects the archive for this host, downloads it,
// and unpacks it into a folder that is named after its checksum.
//
// s.Good is the last version that was installed successfully; its folder is kept for rollbacks.
// s.task.Local() is true for a scheduled run, which the host starts by itself. No canary host has
// tested such a run, so it gets extra checks before it replaces working software.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"

	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/lib/inuse"
	"fleet/node/lib/rmtree"
	"fleet/node/peer/rpc"
	"fleet/node/spec/distributor"
	"fleet/node/spec/fileset"
	"fleet/node/spec/inventoryspec"
)

// source is the archive of a version. Its name is empty if the voters did not answer.
type source struct {
	name string
	file fileset.File
}

// choose returns the version to install, and its archive. It changes nothing.
func (s *step) choose(ctx context.Context) (*version, source, error) {
	req := &rpc.PackageRequest{Name: s.name, Version: s.version, Scheduled: s.task.Local()}
	resp, err := filestore.AskVoters(ctx, s.host, rpc.MethodPackage, req)
	if err != nil {
		// A step that asks for exactly the version that the host has can go on without the voters.
		hasRequestedVersion := s.Good != nil && s.Good.Version == s.version
		if ctx.Err() == nil && hasRequestedVersion {
			return s.Good, source{}, nil
		}
		return nil, source{}, fmt.Errorf("cannot ask the voters for the package %s: %w", s.name, err)
	}
	if resp.Problem != "" {
		return nil, source{}, errors.New(resp.Problem)
	}
	p, err := distributor.Parse(resp.Content)
	if err != nil {
		return nil, source{}, err
	}

	host := platformOf(s.instance, runtime.GOOS, runtime.GOARCH)
	name := p.Spec.Select(host)
	if name == "" {
		return nil, source{}, fmt.Errorf(
			"%s %s has no archive for this host, which is %s: add that platform to its manifest, and store a new version",
			s.name, p.Spec.Version, host)
	}

	v := &version{
		Version:      p.Spec.Version,
		Publisher:    p.Spec.Publisher,
		Architecture: host.Architecture,
		SHA256:       p.Spec.Files[name].Checksums.SHA256,
	}
	if err := s.checkStoredAgain(v, p.Spec); err != nil {
		return nil, source{}, err
	}
	return v, source{name: name, file: fileset.File{SHA256: v.SHA256, Size: p.Sizes[name]}}, nil
}

// fetch downloads and unpacks the archive of a version, unless the host still has it.
func (s *step) fetch(ctx context.Context, v *version, from source) error {
	sameArchive := s.Good != nil && s.Good.SHA256 == v.SHA256
	intact := sameArchive && !slices.ContainsFunc(scriptsOf(s.Good), s.isDamaged)
	if intact && s.has(script{Name: install, Of: v}) {
		return nil
	}
	if from.name == "" {
		return fmt.Errorf("cannot download %s %s again, because the voters do not answer", s.name, v.Version)
	}

	// Remove the leftovers of earlier attempts. If nothing is installed, that includes the package's folder.
	if err := s.prune(); err != nil {
		return err
	}
	if err := os.MkdirAll(s.record.dir, 0o700); err != nil {
		return err
	}
	if err := s.download(ctx, v, from.file); err != nil {
		err = fmt.Errorf("cannot install %s of %s %s: %w", from.name, s.name, v.Version, err)
		return errors.Join(err, s.prune())
	}

	// The download has replaced the scripts of s.Good, so renew the digests that isDamaged checks.
	if sameArchive {
		s.noteDigests()
	}
	return nil
}

// download fetches the archive of a version from the voters, and unpacks it to the version's folder.
func (s *step) download(ctx context.Context, v *version, file fileset.File) error {
	archive := s.folder(v) + ".zip"
	err := s.files.From(s.host.Voters()).Download(ctx, file, archive)
	if fleet.KindOf(err) == fleet.NotFound {
		return errors.New("no voter has it: store the version again with fleet package put, then use fleet state run")
	}
	if err != nil {
		return err
	}

	// The folder gets its final name only once it is complete.
	unpacked := s.folder(v) + ".new"
	if err := unpack(ctx, archive, unpacked); err != nil {
		return err
	}

	// The archive is no longer needed, even if the folder cannot be replaced.
	replaceErr := replaceFolder(ctx, s.folder(v), unpacked)
	removeErr := inuse.Retry(ctx, func() error { return os.Remove(archive) })
	return cmp.Or(replaceErr, removeErr)
}

// replaceFolder deletes dir, and moves replacement into its place.
func replaceFolder(ctx context.Context, dir, replacement string) error {
	if err := inuse.Retry(ctx, func() error { return rmtree.All(dir) }); err != nil {
		return err
	}
	return inuse.Retry(ctx, func() error { return os.Rename(replacement, dir) })
}

// checkRejected keeps a scheduled run from interrupting working software with a change that has failed before.
func (s *step) checkRejected(v *version) error {
	old := s.installed()
	if old == nil || !s.task.Local() {
		return nil
	}

	if r := s.Rejected; r != nil && r.Attempt == s.attemptDigest(v) {
		return fmt.Errorf("%s; %s stays installed, and scheduled runs do not try again: store another version, or use fleet state run", r.Failure, old.Version)
	}
	return nil
}

// checkStoredAgain keeps a scheduled run from replacing working software with an untested archive.
// That could happen if an operator stores the installed version number again, with other content.
func (s *step) checkStoredAgain(v *version, m *distributor.Manifest) error {
	old := s.installed()
	if old == nil || !s.task.Local() {
		return nil
	}

	isInstalled := func(name string) bool { return m.Files[name].Checksums.SHA256 == old.SHA256 }
	if old.Version == v.Version && !slices.ContainsFunc(m.FileNames(), isInstalled) {
		return fmt.Errorf("%s %s was stored again with other archives; the earlier one stays installed until you use fleet state run", s.name, v.Version)
	}
	return nil
}

// platformOf returns SSM's names for a host.
func platformOf(i inventoryspec.Instance, goos, goarch string) distributor.Platform {
	names := map[string]string{"rhel": "redhat", "ol": "oracle", "amzn": "amazon", "sles": "suse", "opensuse-leap": "opensuseleap"}
	p := distributor.Platform{
		Name:         cmp.Or(names[i.PlatformId], i.PlatformId, goos),
		Release:      i.PlatformVersion,
		Architecture: strings.Replace(goarch, "amd64", "x86_64", 1),
	}
	if goos == "darwin" {
		p.Name = "mac_os_x"
	} else if p.Name == "debian" { // SSM ignores the point release
		p.Release, _, _ = strings.Cut(p.Release, ".")
	}
	return p
}
