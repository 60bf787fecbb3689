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
	d, err := Describe(ctx, &Tools{Log: io.Discard, Root: p.root})
	if err != nil {
		return err
	}

	text := base64.NewEncoder(base64.StdEncoding, t.Stdout)
	z := gzip.NewWriter(text)
	return errors.Join(json.NewEncoder(z).Encode(d), z.Close(), text.Close())
}

// maxDescription is the size limit of a decompressed description, in bytes.
const maxDescription = 64 << 20

// ReadDescription reads the output of fleet:describePackages.
func ReadDescription(r io.Reader) (*Description, error) {
	d := new(Description)
	z, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, r))
	if err == nil {
		err = json.NewDecoder(bounded.Reader(z, maxDescription)).Decode(d)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the host's description: %w", err)
	}
	return d, d.Check()
}

func Describe(ctx context.Context, t *Tools) (*Description, error) {
	s, err := OpenSharer(t, PeerView)
	if err != nil {
		return nil, err
	}

	osRelease := ReadRelease(t.Path("/etc/os-release"))
	d := &Description{Sources: Sources{Release: Pick(osRelease, ReleaseKeys)}}
	if err := s.describe(ctx, d); err != nil {
		return nil, err
	}
	if len(d.URLs()) == 0 {
		return nil, errors.New("no package source is enabled; configure the vendor's sources, although the host cannot reach them")
	}
	return d, d.Check()
}

// Pick returns the values of some keys, except empty ones.
func Pick(values map[string]string, keys []string) map[string]string {
	some := map[string]string{}
	for _, key := range keys {
		if values[key] != "" {
			some[key] = values[key]
		}
	}
	return some
}

var armoredKey = lazyregexp.New(`(?s)-----BEGIN PGP PUBLIC KEY BLOCK-----.*?-----END PGP PUBLIC KEY BLOCK-----`)

// IsArmoredKey reports whether one of Sources.Keys is text, as opposed to a binary keyring.
func IsArmoredKey(key []byte) bool { return armoredKey.MatchString(string(key)) }

// AddKeys adds the public keys in a file, and nothing else that it may contain.
func (s *Sources) AddKeys(content []byte) {
	// A key in a field of a .sources file is indented, and has a dot for an empty line.
	unindent := strings.NewReplacer("\n .\n", "\n\n", "\n ", "\n")
	var keys [][]byte
	for _, block := range armoredKey.FindAllString(string(content), -1) {
		keys = append(keys, []byte(unindent.Replace(block)+"\n"))
	}

	publicKeyTags := []byte{0x98, 0x99, 0x9a, 0xc6} // the first byte of a binary keyring
	if len(content) > 0 && slices.Contains(publicKeyTags, content[0]) {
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

// reduceStatus returns the statusFields of each installed package in dpkg's status file.
func reduceStatus(status string) (stanzas []string) {
	for stanza := range strings.SplitSeq(status, "\n\n") {
		values := ParseFields(stanza)
		state := strings.Fields(values["Status"]) // desired action, error flag and status
		if len(state) != 3 || state[2] == "config-files" || state[2] == "not-installed" {
			continue
		}

		values["Status"] = state[0] + " ok installed"
		text := ""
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

func WithoutUser(url string) string { return urlUser.ReplaceAllString(url, "://") }

func (s *aptSharer) describe(ctx context.Context, d *Description) error {
	s.Options = nil // the host's own configuration
	out, err := s.Read(ctx, "apt-get", "indextargets", "--no-release-info", "Created-By: Packages")
	if err != nil {
		return err
	}

	var configErr error
	config := func(key string) string {
		value, err := s.config(ctx, key)
		configErr = cmp.Or(configErr, err)
		return value
	}
	// configFiles lists the file of a setting, and the files in its parts directory.
	configFiles := func(key string) []string {
		return append([]string{config(key + "/f")}, MatchingFiles(config(key+"parts/d")+"*")...)
	}

	d.Architectures = []string{config("APT::Architecture")}
	d.Settings = map[string]string{}
	for _, key := range AptSettings {
		if value := config(key); value != "" {
			d.Settings[key] = value
		}
	}

	sourceKeys := addAptLists(&d.Sources, out)
	for _, path := range Union(configFiles("Dir::Etc::trusted"), sourceKeys) {
		d.AddKeys(ReadSmall(path))
	}

	for _, path := range configFiles("Dir::Etc::preferences") {
		if extension := filepath.Ext(path); extension != "" && extension != ".pref" {
			continue // apt ignores it
		}
		if text := strings.TrimSpace(readWithoutComments(path)); text != "" {
			d.Preferences += text + "\n\n"
		}
	}

	status, statusErr := bounded.ReadFile(config("Dir::State::status/f"), MaxRead)
	d.Packages = reduceStatus(string(status))
	for _, stanza := range d.Packages {
		if arch := ParseFields(stanza)["Architecture"]; arch != "all" && !slices.Contains(d.Architectures, arch) {
			d.Architectures = append(d.Architectures, arch)
		}
	}
	return cmp.Or(configErr, statusErr)
}

// addAptLists adds the lists in the output of "apt-get indextargets", and returns the files that
// may contain their keys.
func addAptLists(s *Sources, out string) (keyFiles []string) {
	for stanza := range strings.SplitSeq(out, "\n\n") {
		t := aptTarget(ParseFields(stanza))
		if t["Filename"] == "" {
			continue
		}
		s.Lists = append(s.Lists, t.list())

		// Signed-By can name files, or hold the key itself.
		file, _, _ := strings.Cut(t["Sourcesentry"], ":")
		entries := string(ReadSmall(file))
		keyFiles = append(keyFiles, file)
		signedByLines := strings.Join(signedBy.FindAllString(entries, -1), " ")
		for _, m := range keyPath.FindAllStringSubmatch(signedByLines, -1) {
			keyFiles = append(keyFiles, m[1])
		}

		if ownExpiry.MatchString(entries) {
			s.Settings[AptValidity] = "false"
		}
	}
	return keyFiles
}

// list describes the target for a request.
func (t aptTarget) list() AptList {
	l := AptList{
		Name:         filepath.Base(t["Filename"]),
		URL:          WithoutUser(t["Repo-URI"]),
		Suite:        t["Release"],
		Component:    t["Component"],
		Architecture: t["Architecture"],
	}
	if l.Component == "" { // a flat repository
		l.Suite = cmp.Or(l.Suite, "/")
		l.Architecture = ""
	}
	if path, ok := strings.CutPrefix(l.URL, "mirror+file:"); ok {
		if mirrors := ReadMirrorList(path); len(mirrors) > 0 {
			l.Mirror = mirrors[0]
		}
	}
	return l
}

// ReadMirrorList returns the words of apt's list of mirrors, without credentials. An unreadable file has none.
func ReadMirrorList(path string) []string {
	return strings.Fields(WithoutUser(readWithoutComments(filepath.Clean(path))))
}

func readWithoutComments(path string) string {
	return commentLine.ReplaceAllString(string(ReadSmall(path)), "")
}

var (
	dnfVariable   = lazyregexp.New(`\$\{?(\w+)\}?`)
	ownReleasever = lazyregexp.New(`system-release\(releasever\) = (\S+)`)
)

func (s *dnfSharer) describe(ctx context.Context, d *Description) error {
	packages, err := s.manager.Installed(ctx)
	if err != nil {
		return err
	}
	names, err := s.names(ctx)
	if err != nil {
		return err
	}

	for _, p := range packages {
		d.Packages = append(d.Packages, fmt.Sprintf("%s\t%s\t%s\t\t\n", p.Name, p.Arch, p.Version))
	}
	slices.Sort(d.Packages)

	arch, err := s.Read(ctx, "rpm", "--eval", "%_target_cpu")
	if err != nil {
		return err
	}
	d.Architectures = []string{strings.TrimSpace(arch)}

	//nolint:errcheck // few releases have it
	provides, _ := s.Read(ctx, "rpm", "-q", "--provides", "--whatprovides", "system-release(releasever)")
	releasever, _, _ := strings.Cut(d.Release["VERSION_ID"], ".")
	if m := ownReleasever.FindStringSubmatch(provides); m != nil {
		releasever = m[1]
	}
	d.Variables = map[string]string{"releasever": releasever}

	d.Settings = Section(ReadSections(s.Path("/etc/dnf/dnf.conf")), "main", DnfSettings)
	s.describeRepositories(d, names)

	d.Modules = map[string]string{}
	for _, path := range MatchingFiles(s.Path("/etc/dnf/modules.d/*.module")) {
		d.Modules[filepath.Base(path)] = string(ReadSmall(path))
	}
	return nil
}

// describeRepositories adds the enabled repositories, their keys, and the variables that they use.
func (s *dnfSharer) describeRepositories(d *Description, names map[string]string) {
	config := ReadSections(s.Path("/etc/yum.repos.d/*.repo"))
	used := "$releasever"
	for _, id := range slices.Sorted(slices.Values(s.ids)) {
		settings := Section(config, id, RepoSettings)
		for key, value := range settings {
			settings[key] = WithoutUser(value)
			used += " " + settings[key] // a variable before the @ is a credential
		}

		for _, url := range strings.FieldsFunc(settings["gpgkey"], func(r rune) bool { return r == ' ' || r == ',' }) {
			pattern := dnfVariable.ReplaceAllString(strings.TrimPrefix(url, "file://"), "*")
			for _, path := range MatchingFiles(pattern) {
				d.AddKeys(ReadSmall(path))
			}
		}
		d.Repositories = append(d.Repositories, RPMRepository{ID: id, Name: names[id], Settings: settings})
	}

	for _, m := range dnfVariable.FindAllStringSubmatch(used, -1) {
		if value := s.variable(m[1]); value != "" {
			d.Variables[m[1]] = value
		}
	}
}

// Section returns some values of a section that readSections has read.
func Section(config map[[2]string]string, name string, keys []string) map[string]string {
	values := map[string]string{}
	for _, key := range keys {
		values[key] = config[[2]string{name, key}]
	}
	return Pick(values, keys)
}
