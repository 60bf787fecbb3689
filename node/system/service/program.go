package service

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/private"
)

// program is the service's installed binary.
type program struct {
	path string // actual file path
	name string // path shown in messages; differs only in tests
	run  Run
}

// mustCopy reports whether the running binary must be copied to the install path.
func (p program) mustCopy(ctx context.Context, spec Spec) (bool, error) {
	installed, err := os.Stat(p.path)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("inspect the installed binary: %w", err)
	}
	running, err := os.Stat(spec.Binary)
	if err != nil {
		return false, fmt.Errorf("inspect this binary: %w", err)
	}

	if os.SameFile(installed, running) {
		return false, nil
	}
	same, err := sameContent(spec.Binary, p.path)
	if err != nil {
		return false, err
	}
	if same {
		return false, nil
	}
	if spec.Force {
		return true, nil
	}

	other := p.installedVersion(ctx)
	newer, known := NewerVersion(other, spec.Version)
	if !known || other == spec.Version { // the versions are equal or not comparable, so use modification times
		newer = installed.ModTime().After(running.ModTime())
	}
	if newer {
		return false, fleet.Errorf(fleet.Conflict, "%s is a newer fleet binary (%s); this one is %s", p.name,
			cmp.Or(other, "unknown version"), spec.Version).
			WithHint("run %s instead, or use --force to replace it", p.name)
	}
	return true, nil
}

// installedVersion returns the version that the installed binary reports, or "" on failure.
func (p program) installedVersion(ctx context.Context) string {
	out, err := p.run(ctx, p.path, "version", "-o", "json")
	if err != nil {
		return ""
	}
	const maxVersionLen = 64
	var v struct{ Version string }
	if json.Unmarshal(out, &v) != nil || len(v.Version) > maxVersionLen {
		return ""
	}
	return v.Version
}

// NewerVersion reports whether version a ("1.2.3" or "v1.2.3-rc.1") is newer than b. known is
// false if either cannot be parsed.
func NewerVersion(a, b string) (newer, known bool) {
	x, okA := parseVersion(a)
	y, okB := parseVersion(b)
	if !okA || !okB {
		return false, false
	}
	return x.newerThan(y), true
}

// parsedVersion has the parts of a version that determine its order.
type parsedVersion struct {
	numbers    [3]int // major, minor and patch
	prerelease bool   // the tag has a suffix such as "-rc.1", whose text is not compared
	commits    int    // the number of commits since the tag
}

func (v parsedVersion) newerThan(other parsedVersion) bool {
	if v.numbers != other.numbers {
		return slices.Compare(v.numbers[:], other.numbers[:]) > 0
	}
	if v.prerelease != other.prerelease {
		return other.prerelease // a release is newer than its prereleases
	}
	return v.commits > other.commits
}

// gitDescribeSuffix matches what "git describe" adds to a tag: the commit count and hash.
var gitDescribeSuffix = lazyregexp.New(`-([0-9]{1,9})-g[0-9a-f]+$`)

// earlyReleases report their commit instead of their number.
var earlyReleases = map[string]string{"98d06d4": "0.1.0", "143d6b2": "0.2.0", "4abf8fc": "0.3.0"}

// parseVersion parses the version that a fleet binary reports.
func parseVersion(text string) (v parsedVersion, ok bool) {
	const shortCommitLen = 7
	commit := text[:min(shortCommitLen, len(text))]
	if release, isEarly := earlyReleases[commit]; isEarly {
		text = release
	}

	// The longest form is v1.2.3-rc.1-5-gabcdef0-dirty+build. Remove its suffixes from the right.
	text = strings.TrimPrefix(text, "v")
	text, _, _ = strings.Cut(text, "+")
	text = strings.TrimSuffix(text, "-dirty")
	if match := gitDescribeSuffix.FindStringSubmatch(text); match != nil {
		suffix, commits := match[0], match[1]
		v.commits, _ = strconv.Atoi(commits) // the pattern matches only digits
		text = strings.TrimSuffix(text, suffix)
	}
	text, _, v.prerelease = strings.Cut(text, "-")

	parts := strings.Split(text, ".")
	if len(parts) != len(v.numbers) {
		return v, false
	}
	for i, p := range parts {
		n, err := strconv.ParseUint(p, 10, 31) // 31 bits fit into an int on every platform
		if err != nil {
			return v, false
		}
		v.numbers[i] = int(n)
	}
	return v, true
}

func sameContent(a, b string) (bool, error) {
	x, err := digest(a)
	if err != nil {
		return false, err
	}
	y, err := digest(b)
	return bytes.Equal(x, y), err
}

func digest(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	h := sha256.New()
	_, err = io.Copy(h, f)
	return h.Sum(nil), errors.Join(err, f.Close())
}

// copyProgram copies a binary and preserves its modification time.
func copyProgram(from, to string) (err error) {
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return replaceFile(to, f, 0o755, info)
}

// replaceFile writes a file atomically. If like is not nil, the file gets its modification time.
func replaceFile(path string, content io.Reader, mode fs.FileMode, like fs.FileInfo) (err error) {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	tmp, err := os.CreateTemp(dir, ".fleet-*")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			// Report the original error.
			_ = tmp.Close()
			_ = os.Remove(tmp.Name())
		}
	}()

	if _, err := io.Copy(tmp, content); err != nil {
		return err
	}
	if err := errors.Join(tmp.Chmod(mode), tmp.Sync(), tmp.Close()); err != nil {
		return err
	}
	if like != nil {
		if err := os.Chtimes(tmp.Name(), like.ModTime(), like.ModTime()); err != nil {
			return err
		}
	}

	if err := Swap(tmp.Name(), path); err != nil {
		return err
	}
	return private.SyncDir(dir)
}

// install copies the binary into place if mustCopy requires it, and reports whether it did.
func (p program) install(ctx context.Context, spec Spec) (copied bool, err error) {
	needed, err := p.mustCopy(ctx, spec)
	if err != nil {
		return false, err
	}
	if !needed {
		return false, nil
	}
	if err := copyProgram(spec.Binary, p.path); err != nil {
		return false, fmt.Errorf("install the binary: %w", err)
	}
	return true, nil
}
