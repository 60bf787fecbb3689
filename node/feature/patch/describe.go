package patch

// The action fleet:describePackages prints a host's part of a request.

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/command/runcmd"
	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
)

func (p *Part) describeStep(ctx context.Context, t *runcmd.Task) error {
	d, err := describe(ctx, &tools{log: io.Discard, root: p.root})
	if err != nil {
		return err
	}
	text := base64.NewEncoder(base64.StdEncoding, t.Stdout)
	z := gzip.NewWriter(text)
	return errors.Join(json.NewEncoder(z).Encode(d), z.Close(), text.Close())
}

// ReadDescription reads the output of fleet:describePackages.
func ReadDescription(r io.Reader) (*Description, error) {
	d := new(Description)
	z, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, r))
	if err == nil {
		err = json.NewDecoder(bounded.Reader(z, maxRead)).Decode(d)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the host's description: %w", err)
	}
	return d, d.check()
}

func describe(ctx context.Context, t *tools) (*Description, error) {
	s, err := sharerOf(t, peerView)
	if err != nil {
		return nil, err
	}
	d := &Description{Sources: Sources{Release: pick(readRelease(t.path("/etc/os-release")), releaseKeys)}}
	if err := s.describe(ctx, d); err != nil {
		return nil, err
	}
	if len(d.URLs()) == 0 {
		return nil, errors.New("no package source is enabled; configure the vendor's sources, although the host cannot reach them")
	}
	return d, d.check()
}

func pick(values map[string]string, keys []string) map[string]string {
	some := map[string]string{}
	for _, key := range keys {
		if values[key] != "" {
			some[key] = values[key]
		}
	}
	return some
}

var armoredKey = lazyregexp.New(`(?s)-----BEGIN PGP PUBLIC KEY BLOCK-----.*?-----END PGP PUBLIC KEY BLOCK-----`)

// addKeys adds the public keys in a file, and nothing else that it may contain.
func (s *Sources) addKeys(content []byte) {
	var keys [][]byte
	for _, block := range armoredKey.FindAllString(string(content), -1) {
		keys = append(keys, []byte(strings.NewReplacer("\n .\n", "\n\n", "\n ", "\n").Replace(block)+"\n")) // it can be a field of a .sources file
	}
	if len(content) > 0 && slices.Contains([]byte{0x98, 0x99, 0x9a, 0xc6}, content[0]) { // the tags of a public key packet
		keys = [][]byte{content}
	}
	for _, key := range keys {
		if !slices.ContainsFunc(s.Keys, func(known []byte) bool { return bytes.Equal(known, key) }) {
			s.Keys = append(s.Keys, key)
		}
	}
}

// statusFields are what apt needs to choose as it would on the host. It tells builds of one
// version apart by their relations and Installed-Size.
var statusFields = []string{
	"Package", "Status", "Priority", "Section", "Installed-Size", "Architecture", "Multi-Arch", "Version", "Essential", "Protected",
	"Replaces", "Provides", "Depends", "Pre-Depends", "Recommends", "Breaks", "Conflicts",
}

func reduceStatus(status string) (stanzas []string) {
	for stanza := range strings.SplitSeq(status, "\n\n") {
		values, text := fields(stanza), ""
		state := strings.Fields(values["Status"])
		if len(state) != 3 || state[2] == "config-files" || state[2] == "not-installed" {
			continue
		}
		values["Status"] = state[0] + " ok installed"
		for _, key := range statusFields {
			if values[key] != "" {
				text += key + ": " + values[key] + "\n"
			}
		}
		stanzas = append(stanzas, text)
	}
	return stanzas
}

var (
	keyPath     = lazyregexp.New(`[\s=,:](/[^\s,\]]+)`)
	signedBy    = lazyregexp.New(`(?im)^[^#\n]*signed-by[=:].*`)
	commentLine = lazyregexp.New(`(?m)^(#|Explanation:).*\n`)
)

func withoutUser(url string) string { return urlUser.ReplaceAllString(url, "://") }

func (s *aptSharer) describe(ctx context.Context, d *Description) error {
	s.options = nil // the host's own configuration
	out, err := s.read(ctx, "apt-get", "indextargets", "--no-release-info", "Created-By: Packages")
	if err != nil {
		return err
	}
	config := func(key string) string {
		value, failure := s.config(ctx, key)
		err = cmp.Or(err, failure)
		return value
	}
	d.Settings, d.Architectures = map[string]string{}, []string{config("APT::Architecture")}
	for _, key := range aptSettings {
		d.Settings[key] = config(key)
	}
	d.Settings = pick(d.Settings, aptSettings)
	keys := append([]string{config("Dir::Etc::trusted/f")}, matchingFiles(config("Dir::Etc::trustedparts/d")+"*")...)
	for stanza := range strings.SplitSeq(out, "\n\n") {
		t := fields(stanza)
		if t["Filename"] == "" {
			continue
		}
		l := AptList{Name: filepath.Base(t["Filename"]), URL: withoutUser(t["Repo-URI"]), Suite: t["Release"], Component: t["Component"], Architecture: t["Architecture"]}
		if l.Component == "" { // a flat repository
			l.Suite, l.Architecture = cmp.Or(l.Suite, "/"), ""
		}
		if list, ok := strings.CutPrefix(l.URL, "mirror+file:"); ok {
			l.Mirror = withoutUser(append(strings.Fields(commentLine.ReplaceAllString(string(readSmall(filepath.Clean(list))), "")), "")[0])
		}
		d.Lists = append(d.Lists, l)
		file, _, _ := strings.Cut(t["Sourcesentry"], ":")
		keys = append(keys, file)
		for _, m := range keyPath.FindAllStringSubmatch(strings.Join(signedBy.FindAllString(string(readSmall(file)), -1), " "), -1) {
			keys = append(keys, m[1])
		}
		if ownExpiry.MatchString(string(readSmall(file))) {
			d.Settings[aptValidity] = "false"
		}
	}
	for _, path := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		d.addKeys(readSmall(path))
	}
	for _, path := range append([]string{config("Dir::Etc::preferences/f")}, matchingFiles(config("Dir::Etc::preferencesparts/d")+"*")...) {
		if text := strings.TrimSpace(commentLine.ReplaceAllString(string(readSmall(path)), "")); text != "" && slices.Contains([]string{"", ".pref"}, filepath.Ext(path)) {
			d.Preferences += text + "\n\n"
		}
	}
	status, unread := bounded.ReadFile(config("Dir::State::status/f"), maxRead)
	d.Packages = reduceStatus(string(status))
	for _, stanza := range d.Packages {
		if arch := fields(stanza)["Architecture"]; arch != "all" && !slices.Contains(d.Architectures, arch) {
			d.Architectures = append(d.Architectures, arch)
		}
	}
	return cmp.Or(err, unread)
}

var (
	dnfVariable   = lazyregexp.New(`\$\{?(\w+)\}?`)
	ownReleasever = lazyregexp.New(`system-release\(releasever\) = (\S+)`)
)

func (s *dnfSharer) describe(ctx context.Context, d *Description) error {
	packages, err := s.manager.installed(ctx)
	if err != nil {
		return err
	}
	names, err := s.names(ctx)
	if err != nil {
		return err
	}
	for _, p := range packages {
		d.Packages = append(d.Packages, fmt.Sprintf("%s\t%s\t%s\t\t\n", p.name, p.arch, p.version))
	}
	slices.Sort(d.Packages)
	arch, err := s.read(ctx, "rpm", "--eval", "%_target_cpu")
	if err != nil {
		return err
	}
	provides, _ := s.read(ctx, "rpm", "-q", "--provides", "--whatprovides", "system-release(releasever)") //nolint:errcheck // few releases have it
	major, _, _ := strings.Cut(d.Release["VERSION_ID"], ".")
	if m := ownReleasever.FindStringSubmatch(provides); m != nil {
		major = m[1]
	}
	d.Architectures, d.Variables, d.Modules = []string{strings.TrimSpace(arch)}, map[string]string{"releasever": major}, map[string]string{}
	d.Settings = section(readSections(s.path("/etc/dnf/dnf.conf")), "main", dnfSettings)
	config, used := readSections(s.path("/etc/yum.repos.d/*.repo")), "$releasever"
	for _, id := range slices.Sorted(slices.Values(s.ids)) {
		settings := section(config, id, repoSettings)
		for key, value := range settings {
			settings[key] = withoutUser(value)
			used += " " + settings[key] // a variable before the @ is a credential
		}
		for _, url := range strings.FieldsFunc(settings["gpgkey"], func(r rune) bool { return r == ' ' || r == ',' }) {
			for _, path := range matchingFiles(dnfVariable.ReplaceAllString(strings.TrimPrefix(url, "file://"), "*")) {
				d.addKeys(readSmall(path))
			}
		}
		d.Repositories = append(d.Repositories, RPMRepository{id, names[id], settings})
	}
	for _, m := range dnfVariable.FindAllStringSubmatch(used, -1) {
		if value := cmp.Or(readLine(s.path("/etc/dnf/vars/"+m[1])), readLine(s.path("/etc/yum/vars/"+m[1]))); value != "" {
			d.Variables[m[1]] = value
		}
	}
	for _, path := range matchingFiles(s.path("/etc/dnf/modules.d/*.module")) {
		d.Modules[filepath.Base(path)] = string(readSmall(path))
	}
	return nil
}

// section returns some values of a section that readSections has read.
func section(config map[[2]string]string, name string, keys []string) map[string]string {
	values := map[string]string{}
	for _, key := range keys {
		values[key] = config[[2]string{name, key}]
	}
	return pick(values, keys)
}
