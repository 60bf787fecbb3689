package patch

// The parameter Like: the package versions of reference hosts.

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/definition"
)

const (
	referenceVersion = "1"
	maxReference     = 2 << 20 // bytes of one decompressed list
)

// packageLine admits nothing that a package manager would read as an option, a glob or a path.
var packageLine = lazyregexp.New(`^(\w[\w+.-]{0,199})\.([\w-]{1,32}) (\w[\w+.:~^-]{0,199})$`)

// parseTarget is the inverse of target.line, for untrusted input.
func parseTarget(line string) (target, error) {
	m := packageLine.FindStringSubmatch(line)
	if m == nil {
		return target{}, fmt.Errorf("invalid package version %.100q", line)
	}
	return target{m[1], m[2], m[3]}, nil
}

// PlatformOf names the release and main architecture of a host with these packages
// ("name.arch version"). It omits a minor release that patching itself changes.
func PlatformOf(product string, packages []string) string {
	report := Report{Product: product}
	if system := report.System(); !definition.UsesApt(system) && system != "SUSE" {
		product, _, _ = strings.Cut(product, ".")
	}

	// Sort the packages, so that the client and the host break a tie in the same way.
	native := noarch
	count := map[string]int{}
	for _, t := range without(slices.Sorted(slices.Values(packages)), nil) {
		if t.archIndependent() {
			continue
		}
		count[t.arch]++
		if count[t.arch] > count[native] {
			native = t.arch
		}
	}
	return product + "/" + native
}

// CarryVersions makes an entry of Like: a line each for the format version, the platform, the
// names of the hosts, and their packages, which are compressed to fit into a request.
func CarryVersions(platform, hosts string, packages []string) (string, error) {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, err := io.WriteString(z, strings.Join(slices.Sorted(slices.Values(packages)), "\n"))
	if err := errors.Join(err, z.Close()); err != nil {
		return "", err
	}

	encoded := base64.StdEncoding.EncodeToString(b.Bytes())
	return strings.Join([]string{referenceVersion, platform, hosts, encoded}, "\n"), nil
}

// reference is one entry of Like.
type reference struct {
	hosts    string
	versions map[string][]target // by name
}

// parseReference reads the entry for a platform.
func parseReference(entries []string, platform string) (*reference, error) {
	var others []string
	for _, entry := range entries {
		parts := strings.SplitN(entry, "\n", 4)
		if len(parts) != 4 || parts[0] != referenceVersion {
			return nil, errors.New("the parameter Like has an unknown format or version")
		}
		entryPlatform, hosts, encoded := parts[1], parts[2], parts[3]
		if entryPlatform != platform {
			others = append(others, entryPlatform)
			continue
		}

		versions, err := parseVersions(encoded)
		if err != nil {
			return nil, fmt.Errorf("invalid parameter Like: %w", err)
		}
		return &reference{hosts: hosts, versions: versions}, nil
	}
	return nil, fmt.Errorf("this host runs %s, but the reference hosts run %s; add a matching host to --like",
		platform, abbreviate(others))
}

func parseVersions(text string) (map[string][]target, error) {
	z, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(text)))
	if err != nil {
		return nil, err
	}
	b, err := bounded.Read(z, maxReference)
	if err != nil {
		return nil, err
	}

	versions := map[string][]target{}
	for line := range strings.SplitSeq(string(b), "\n") {
		t, err := parseTarget(line)
		if err != nil {
			return nil, err
		}
		versions[t.name] = append(versions[t.name], t)
	}
	return versions, nil
}

// of returns the reference's version of a package.
func (r *reference) of(t target) (target, bool) {
	if i := slices.IndexFunc(r.versions[t.name], t.samePackage); i >= 0 {
		return r.versions[t.name][i], true
	}
	return target{}, false
}
