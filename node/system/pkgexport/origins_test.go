package pkgexport

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/exportspec"
)

// builder returns an export on a machine with two repositories that need a password.
func builder(t *testing.T) *Export {
	root := t.TempDir()
	for name, content := range map[string]string{
		"etc/dnf/vars/domain": "example.com\n",
		"etc/yum.repos.d/own.repo": `[base]
baseurl=https://repo.$domain/el$releasever/
gpgkey=https://keys.example.com/vendor.asc
password=hunter2
[listed]
mirrorlist=https://repo.example.com/mirrors
password=hunter2
`,
	} {
		path := filepath.Join(root, name)
		testcheck.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)))
	}

	x := &Export{own: readOwnRepositories(t.Context(), root)}
	x.own.apt = []string{"http://deb.example.com/debian/"} // not those of the test's machine
	return x
}

type texts = map[string]string

func rpmSources(id string, settings, variables texts) exportspec.Sources {
	return exportspec.Sources{Repositories: []exportspec.RPMRepository{{ID: id, Settings: settings}}, Variables: variables}
}

func TestCredentialsGoOnlyToOwnServers(t *testing.T) {
	const usual = "https://repo.$domain/el$releasever/"
	for name, c := range map[string]struct {
		sources exportspec.Sources
		sent    bool
	}{
		"the same repository": {rpmSources("base", texts{"baseurl": usual}, texts{"domain": "example.com", "releasever": "9"}), true},
		"another release":     {rpmSources("base", texts{"baseurl": "https://repo.example.com/el8/$basearch"}, nil), true},
		"the same list":       {rpmSources("listed", texts{"mirrorlist": "https://repo.example.com/mirrors"}, nil), true},
		"a fallback URL":      {rpmSources("base", texts{"baseurl": "https://repo.example.com/a https://repo.example.com/b"}, nil), true},

		"a variable in the server":     {rpmSources("base", texts{"baseurl": usual}, texts{"domain": "example.net"}), false},
		"a variable with a second URL": {rpmSources("base", texts{"baseurl": usual}, texts{"domain": "example.com", "releasever": "9 https://example.net"}), false},
		"a variable without a value":   {rpmSources("base", texts{"baseurl": "https://repo.example.com${x:-.example.net}/"}, nil), false},
		"a variable that climbs":       {rpmSources("base", texts{"baseurl": usual}, texts{"domain": "example.com", "releasever": "/../uploads"}), false},
		"a second URL":                 {rpmSources("base", texts{"baseurl": "https://repo.example.com/,https://example.net/"}, nil), false},
		"a fallback on another server": {rpmSources("base", texts{"baseurl": "https://repo.example.com/a https://example.net/"}, nil), false},
		"a condition that climbs":      {rpmSources("base", texts{"baseurl": "https://repo.example.com/a/.${x:-.}/b"}, texts{"x": ""}), false},
		"a second kind of location":    {rpmSources("base", texts{"baseurl": "https://repo.example.com/", "metalink": "https://example.net/"}, nil), false},
		"the server as a user name":    {rpmSources("base", texts{"baseurl": "https://repo.example.com@example.net/"}, nil), false},
		"no encryption":                {rpmSources("base", texts{"baseurl": "http://repo.example.com/"}, nil), false},
		"another list on the server":   {rpmSources("listed", texts{"mirrorlist": "https://repo.example.com/uploads/list"}, nil), false},
		"a list instead of a base URL": {rpmSources("base", texts{"mirrorlist": "https://repo.example.com/uploads/list"}, nil), false},
	} {
		file := builder(t).repoFile(&c.sources, nil)
		if sent := strings.Contains(file, "hunter2"); sent != c.sent {
			t.Errorf("%s: got credentials = %t, want %t:\n%s", name, sent, c.sent, file)
		}
	}
}

// dnf ignores a file for the variable basearch, and would use the architecture that the host names.
func TestDnfGetsTheCheckedServer(t *testing.T) {
	sources := rpmSources("base", texts{"baseurl": "https://repo.$basearch/el9"}, texts{"basearch": "example.com"})
	if file := builder(t).repoFile(&sources, nil); !strings.Contains(file, "baseurl=https://repo.example.com/el9\n") {
		t.Errorf("got:\n%s", file)
	}
}

func TestKeysOnOtherServersGetNoCredentials(t *testing.T) {
	const (
		onServer   = "https://repo.example.com/key.asc"
		configured = "https://keys.example.com/vendor.asc"
		foreign    = "https://example.net/key.asc"
	)
	keys := strings.Join([]string{onServer, configured, foreign}, " ")

	x := builder(t)
	sources := rpmSources("base", texts{"baseurl": "https://repo.example.com/el9/", "gpgkey": keys}, nil)
	if file := x.repoFile(&sources, nil); !strings.Contains(file, "gpgkey="+onServer+" "+configured+"\n") {
		t.Errorf("with credentials, got:\n%s", file)
	}
	if len(x.Notes) != 1 || !strings.Contains(x.Notes[0], foreign) {
		t.Errorf("got the notes %q, want one about %s", x.Notes, foreign)
	}

	sources.Repositories[0].ID = "public"
	if file := x.repoFile(&sources, nil); !strings.Contains(file, "gpgkey="+keys+"\n") {
		t.Errorf("without credentials, got:\n%s", file)
	}
}

func TestUnfamiliarRepositories(t *testing.T) {
	apt := func(url, suite string) exportspec.Sources {
		return exportspec.Sources{Lists: []exportspec.AptList{{URL: url, Suite: suite}}}
	}
	usual := texts{"baseurl": "https://repo.$domain/el$releasever"}

	for name, c := range map[string]struct {
		sources exportspec.Sources
		options exportspec.ExportOptions
		want    []string
	}{
		"this machine's apt source": {sources: apt("http://deb.example.com/debian", "stable")},
		"this machine's dnf source": {sources: rpmSources("other", usual, texts{"domain": "example.com", "releasever": "8"})},
		"an allowed server":         {sources: apt("https://example.net/a", "stable"), options: exportspec.ExportOptions{Allow: []string{"https://example.net"}}},
		"a skipped source":          {sources: apt("https://example.net/a", "stable"), options: exportspec.ExportOptions{Skip: []string{"https://example.net"}}},
		"a chosen mirror":           {sources: rpmSources("base", usual, nil), options: exportspec.ExportOptions{Mirrors: texts{"base": "file:///srv/el9"}}},

		"a local directory":        {sources: apt("file:/root/private", "./"), want: []string{"file:/root/private/"}},
		"another path on a server": {sources: apt("http://deb.example.com/private", "stable"), want: []string{"http://deb.example.com/private/"}},
		"a suite that climbs":      {sources: apt("http://deb.example.com/debian", "../private"), want: []string{"http://deb.example.com/debian/../private/"}},
		"a redirecting variable": {
			sources: rpmSources("base", usual, texts{"domain": "example.net", "releasever": "9"}), want: []string{"https://repo.example.net/el9"},
		},
		"a path that leaves an allowed one": {
			sources: apt("file:/srv/repo/../../root", "./"), options: exportspec.ExportOptions{Allow: []string{"file:/srv/repo"}}, want: []string{"file:/srv/repo/../../root/"},
		},
	} {
		x := builder(t)
		x.ExportOptions, x.Request = c.options, &exportspec.Request{Systems: []*exportspec.HostSystem{{Sources: c.sources}}}

		var got []string
		if unfamiliar, ok := errors.AsType[*exportspec.UnfamiliarError](x.checkOrigins()); ok {
			got = unfamiliar.URLs
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
