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

// Describe returns the host's sources and packages, without credentials. Another machine uses the
// description to imitate this host's package manager, and to download packages for it.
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

		// Describe a half-installed package as intact, but keep a desired action such as "hold".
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
	// signedBy matches a line of a sources file that names signing keys, such as
	// "deb [signed-by=/a.gpg,/b.gpg] ..." or "Signed-By: /a.gpg". keyPath captures each path in it.
	signedBy = lazyregexp.New(`(?im)^[^#\n]*signed-by[=:].*`)
	keyPath  = lazyregexp.New(`[\s=,:](/[^\s,\]]+)`)

	// commentLine matches a comment in apt's files. Preferences also use "Explanation:" for those.
	commentLine = lazyregexp.New(`(?m)^(#|Explanation:).*\n`)
)

// aptConfigReader reads apt's settings, and keeps the first error for one check at the end.
type aptConfigReader struct {
	apt *apt
	err error
}

// value returns a setting. The suffixes /f and /d of a key ask for the full path of a file or directory.
func (r *aptConfigReader) value(ctx context.Context, key string) string {
	value, err := r.apt.config(ctx, key)
	r.err = cmp.Or(r.err, err)
	return value
}

// files lists the file of a setting and those in its parts directory, such as
// /etc/apt/preferences and /etc/apt/preferences.d/*.
func (r *aptConfigReader) files(ctx context.Context, key string) []string {
	file := r.value(ctx, key+"/f")
	partsDir := r.value(ctx, key+"parts/d")
	return append([]string{file}, pkgtool.MatchingFiles(partsDir+"*")...)
}

// describe adds apt's settings, sources, keys and pins, and the installed packages, to d.
func (s *aptSharer) describe(ctx context.Context, d *exportspec.Description) error {
	s.Options = nil // use the host's own directories instead of the sharer's
	out, err := s.Read(ctx, "apt-get", "indextargets", "--no-release-info", "Created-By: Packages")
	if err != nil {
		return err
	}

	config := &aptConfigReader{apt: s.apt}
	d.Architectures = []string{config.value(ctx, "APT::Architecture")}
	d.Settings = map[string]string{}
	for _, key := range exportspec.AptSettings {
		if value := config.value(ctx, key); value != "" {
			d.Settings[key] = value
		}
	}

	sourceKeys := addAptLists(&d.Sources, out)
	for _, path := range textlist.Union(config.files(ctx, "Dir::Etc::trusted"), sourceKeys) {
		d.AddKeys(pkgtool.ReadSmall(path))
	}

	for _, path := range config.files(ctx, "Dir::Etc::preferences") {
		if extension := filepath.Ext(path); extension != "" && extension != ".pref" {
			continue // apt ignores it
		}
		if path == s.Path(aptBlockFile) {
			continue // the bundle must have the version if its hold is released
		}
		if text := strings.TrimSpace(readWithoutComments(path)); text != "" {
			d.Preferences += text + "\n\n"
		}
	}

	status, err := bounded.ReadFile(config.value(ctx, "Dir::State::status/f"), pkgtool.MaxRead)
	if config.err != nil {
		return config.err
	}
	if err != nil {
		return err
	}

	d.Packages = reduceStatus(string(status))
	for _, stanza := range d.Packages {
		if arch := pkgtool.ParseFields(stanza)["Architecture"]; arch != "all" && !slices.Contains(d.Architectures, arch) {
			d.Architectures = append(d.Architectures, arch)
		}
	}
	return nil
}

// addAptLists adds the lists in the output of "apt-get indextargets", and returns the files that
// may contain their keys.
func addAptLists(s *exportspec.Sources, out string) (keyFiles []string) {
	for stanza := range strings.SplitSeq(out, "\n\n") {
		t := aptTarget(pkgtool.ParseFields(stanza))
		if t["Filename"] == "" || isInstallationMedium(t["Repo-URI"]) {
			continue
		}
		s.Lists = append(s.Lists, t.list())

		// Signed-By can name files, or hold the key itself.
		file, _, _ := strings.Cut(t["Sourcesentry"], ":") // as in /etc/apt/sources.list:3
		entries := string(pkgtool.ReadSmall(file))
		keyFiles = append(keyFiles, file)
		signedByLines := strings.Join(signedBy.FindAllString(entries, -1), " ")
		for _, m := range keyPath.FindAllStringSubmatch(signedByLines, -1) {
			keyFiles = append(keyFiles, m[1])
		}

		// The description has one setting for expiry, so an override on any source disables it for all.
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
	text := readWithoutComments(filepath.Clean(path))
	return strings.Fields(exportspec.WithoutUser(text))
}

func readWithoutComments(path string) string {
	return commentLine.ReplaceAllString(string(pkgtool.ReadSmall(path)), "")
}

// describe adds the installed packages, and dnf's settings, repositories and modules, to d.
func (s *dnfSharer) describe(ctx context.Context, d *exportspec.Description) error {
	packages, err := s.manager.Installed(ctx)
	if err != nil {
		return err
	}
	names, err := s.names(ctx)
	if err != nil {
		return err
	}

	// The lines follow rpmFormat, with the last two columns empty.
	for _, p := range packages {
		d.Packages = append(d.Packages, fmt.Sprintf("%s\t%s\t%s\t\t\n", p.Name, p.Arch, p.Version))
	}
	slices.Sort(d.Packages)

	arch, err := s.Read(ctx, "rpm", "--eval", "%_target_cpu")
	if err != nil {
		return err
	}
	d.Architectures = []string{strings.TrimSpace(arch)}

	d.Settings = pkgtool.Section(pkgtool.ReadSections(s.Path("/etc/dnf/dnf.conf")), "main", exportspec.DnfSettings)
	s.describeRepositories(d, names)
	d.Variables = usedVariables(s.variables(ctx, d.Release["VERSION_ID"]), d.Repositories)

	keyIDs, err := s.keyIDs(ctx)
	if err != nil {
		return err
	}
	d.KeyIDs = append([]string{}, keyIDs...) // nil would mean that they are unknown

	d.Modules = map[string]string{}
	for _, path := range pkgtool.MatchingFiles(s.Path("/etc/dnf/modules.d/*.module")) {
		d.Modules[filepath.Base(path)] = string(pkgtool.ReadSmall(path))
	}
	return nil
}

// describeRepositories adds the enabled repositories and their keys.
func (s *dnfSharer) describeRepositories(d *exportspec.Description, names map[string]string) {
	config := pkgtool.ReadSections(s.Path("/etc/yum.repos.d/*.repo"))
	for _, id := range slices.Sorted(slices.Values(s.ids)) {
		settings := pkgtool.Section(config, id, exportspec.RepoSettings)
		for key, value := range settings {
			// Remove credentials first, so that the variable in https://$token@host is not exported.
			settings[key] = exportspec.WithoutUser(value)
		}

		addDnfKeys(d, settings["gpgkey"])
		d.Repositories = append(d.Repositories, exportspec.RPMRepository{ID: id, Name: names[id], Settings: settings})
	}
}

// addDnfKeys adds the local files that a gpgkey setting lists. Variables match any text, so
// file:///etc/pki/KEY-$releasever adds /etc/pki/KEY-*.
func addDnfKeys(d *exportspec.Description, gpgkey string) {
	urls := strings.FieldsFunc(gpgkey, func(r rune) bool { return r == ' ' || r == ',' })
	for _, url := range urls {
		pattern := dnfVariable.ReplaceAllString(strings.TrimPrefix(url, "file://"), "*")
		for _, path := range pkgtool.MatchingFiles(pattern) {
			d.AddKeys(pkgtool.ReadSmall(path))
		}
	}
}
