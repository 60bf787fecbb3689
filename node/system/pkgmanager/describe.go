package pkgmanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/textlist"
	"fleet/node/spec/exportspec"
	"fleet/node/system/pkgtool"
)

// Describe returns the host's sources and packages, without credentials.
func Describe(ctx context.Context, t *pkgtool.Tools) (*exportspec.Description, error) {
	s, err := OpenSharer(t, PeerView)
	if err != nil {
		return nil, err
	}

	osRelease := pkgtool.ReadRelease(t.Path("/etc/os-release"))
	d := &exportspec.Description{Sources: exportspec.Sources{Release: exportspec.Pick(osRelease, exportspec.ReleaseKeys)}}
	if err := s.describe(ctx, d); err != nil {
		return nil, err
	}
	if len(d.URLs()) == 0 {
		return nil, errors.New("no package source is enabled; configure the vendor's sources, although the host cannot reach them")
	}
	return d, d.Check()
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
		values := pkgtool.ParseFields(stanza)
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

func (s *aptSharer) describe(ctx context.Context, d *exportspec.Description) error {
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
	// configFiles lists the file of a setting, and the files in its parts directory. The suffixes
	// /f and /d make apt-config print the full path of a file or directory.
	configFiles := func(key string) []string {
		return append([]string{config(key + "/f")}, pkgtool.MatchingFiles(config(key+"parts/d")+"*")...)
	}

	d.Architectures = []string{config("APT::Architecture")}
	d.Settings = map[string]string{}
	for _, key := range exportspec.AptSettings {
		if value := config(key); value != "" {
			d.Settings[key] = value
		}
	}

	sourceKeys := addAptLists(&d.Sources, out)
	for _, path := range textlist.Union(configFiles("Dir::Etc::trusted"), sourceKeys) {
		d.AddKeys(pkgtool.ReadSmall(path))
	}

	for _, path := range configFiles("Dir::Etc::preferences") {
		if extension := filepath.Ext(path); extension != "" && extension != ".pref" {
			continue // apt ignores it
		}
		if text := strings.TrimSpace(readWithoutComments(path)); text != "" {
			d.Preferences += text + "\n\n"
		}
	}

	status, statusErr := bounded.ReadFile(config("Dir::State::status/f"), pkgtool.MaxRead)
	d.Packages = reduceStatus(string(status))
	for _, stanza := range d.Packages {
		if arch := pkgtool.ParseFields(stanza)["Architecture"]; arch != "all" && !slices.Contains(d.Architectures, arch) {
			d.Architectures = append(d.Architectures, arch)
		}
	}
	return cmp.Or(configErr, statusErr)
}

// addAptLists adds the lists in the output of "apt-get indextargets", and returns the files that
// may contain their keys.
func addAptLists(s *exportspec.Sources, out string) (keyFiles []string) {
	for stanza := range strings.SplitSeq(out, "\n\n") {
		t := aptTarget(pkgtool.ParseFields(stanza))
		if t["Filename"] == "" {
			continue
		}
		s.Lists = append(s.Lists, t.list())

		// Signed-By can name files, or hold the key itself.
		file, _, _ := strings.Cut(t["Sourcesentry"], ":")
		entries := string(pkgtool.ReadSmall(file))
		keyFiles = append(keyFiles, file)
		signedByLines := strings.Join(signedBy.FindAllString(entries, -1), " ")
		for _, m := range keyPath.FindAllStringSubmatch(signedByLines, -1) {
			keyFiles = append(keyFiles, m[1])
		}

		if ownExpiry.MatchString(entries) {
			s.Settings[exportspec.AptValidity] = "false"
		}
	}
	return keyFiles
}

// list describes the target for a request.
func (t aptTarget) list() exportspec.AptList {
	l := exportspec.AptList{
		Name:         filepath.Base(t["Filename"]),
		URL:          exportspec.WithoutUser(t["Repo-URI"]),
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
	return strings.Fields(exportspec.WithoutUser(readWithoutComments(filepath.Clean(path))))
}

func readWithoutComments(path string) string {
	return commentLine.ReplaceAllString(string(pkgtool.ReadSmall(path)), "")
}

var (
	dnfVariable   = lazyregexp.New(`\$\{?(\w+)\}?`)
	ownReleasever = lazyregexp.New(`system-release\(releasever\) = (\S+)`)
)

func (s *dnfSharer) describe(ctx context.Context, d *exportspec.Description) error {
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

	d.Settings = pkgtool.Section(pkgtool.ReadSections(s.Path("/etc/dnf/dnf.conf")), "main", exportspec.DnfSettings)
	s.describeRepositories(d, names)

	d.Modules = map[string]string{}
	for _, path := range pkgtool.MatchingFiles(s.Path("/etc/dnf/modules.d/*.module")) {
		d.Modules[filepath.Base(path)] = string(pkgtool.ReadSmall(path))
	}
	return nil
}

// describeRepositories adds the enabled repositories, their keys, and the variables that they use.
func (s *dnfSharer) describeRepositories(d *exportspec.Description, names map[string]string) {
	config := pkgtool.ReadSections(s.Path("/etc/yum.repos.d/*.repo"))
	used := "$releasever"
	for _, id := range slices.Sorted(slices.Values(s.ids)) {
		settings := pkgtool.Section(config, id, exportspec.RepoSettings)
		for key, value := range settings {
			settings[key] = exportspec.WithoutUser(value)
			used += " " + settings[key] // a variable before the @ is a credential
		}

		for _, url := range strings.FieldsFunc(settings["gpgkey"], func(r rune) bool { return r == ' ' || r == ',' }) {
			pattern := dnfVariable.ReplaceAllString(strings.TrimPrefix(url, "file://"), "*")
			for _, path := range pkgtool.MatchingFiles(pattern) {
				d.AddKeys(pkgtool.ReadSmall(path))
			}
		}
		d.Repositories = append(d.Repositories, exportspec.RPMRepository{ID: id, Name: names[id], Settings: settings})
	}

	for _, m := range dnfVariable.FindAllStringSubmatch(used, -1) {
		if value := s.variable(m[1]); value != "" {
			d.Variables[m[1]] = value
		}
	}
}
