package pkgmanager

// The URLs of dnf's repositories contain variables. A description has the host's values for them,
// because the machine that downloads has other values, or none.

import (
	"cmp"
	"context"
	"path/filepath"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/exportspec"
	"fleet/node/system/pkgtool"
)

var (
	// dnfVariable captures the name in $basearch or ${basearch}.
	dnfVariable = lazyregexp.New(`\$\{?(\w+)\}?`)

	// declaredRelease captures a variable and its value among the provides of the release package.
	declaredRelease = lazyregexp.New(`system-release\((releasever\w*)\) = (\S+)`)
)

// variables returns the host's variables, except those for its architecture. An empty value is
// different from none: dnf leaves an undefined variable in the URL.
func (s *dnfSharer) variables(ctx context.Context, versionID string) map[string]string {
	major, _, _ := strings.Cut(versionID, ".")
	all := map[string]string{"releasever": major}

	//nolint:errcheck // few distributions declare it
	provides, _ := s.Read(ctx, "rpm", "-q", "--provides", "--whatprovides", "system-release(releasever)")
	for _, m := range declaredRelease.FindAllStringSubmatch(provides, -1) {
		all[m[1]] = m[2]
	}
	if s.amazon {
		all["releasever"] = "latest" // the installed release never gets updates
	}
	defaultRelease := all["releasever"]

	for _, dir := range []string{"/etc/yum/vars", "/etc/dnf/vars"} { // the later one wins
		for _, path := range pkgtool.MatchingFiles(s.Path(dir + "/*")) {
			all[filepath.Base(path)] = pkgtool.ReadLine(path)
		}
	}
	all["releasever"] = cmp.Or(all["releasever"], defaultRelease)

	// The parts of a release such as 10.2 are variables too.
	major, minor, _ := strings.Cut(all["releasever"], ".")
	for name, part := range map[string]string{"releasever_major": major, "releasever_minor": minor} {
		if _, defined := all[name]; !defined {
			all[name] = part
		}
	}
	return all
}

// usedVariables returns releasever and the variables in some repositories. Others could be secret.
func usedVariables(all map[string]string, repositories []exportspec.RPMRepository) map[string]string {
	text := "$releasever"
	for _, repo := range repositories {
		for _, value := range repo.Settings {
			text += " " + value
		}
	}

	used := map[string]string{}
	for _, m := range dnfVariable.FindAllStringSubmatch(text, -1) {
		name := m[1]
		value, defined := all[name]

		// In a condition such as ${stream:+s}, an undefined variable counts as empty.
		inCondition := strings.Contains(text, "${"+name+":")
		isArchitecture := name == "arch" || name == "basearch"
		if defined || (inCondition && !isArchitecture) {
			used[name] = value
		}
	}
	return used
}
