package exportspec

import (
	"strings"
	"testing"
)

func TestServersWithTokens(t *testing.T) {
	const server, token = "https://repo.example.com", "a1B2c3D4e5F6g7H8"
	apt := func(list AptList) Sources { return Sources{Lists: []AptList{list}} }
	found := func(s Sources) string {
		r := Request{Systems: []*HostSystem{{Sources: s}}}
		return strings.Join(r.ServersWithTokens(), " ")
	}

	for name, sources := range map[string]Sources{
		"a path":           apt(AptList{URL: server + "/" + token + "/deb"}),
		"a mirror":         apt(AptList{URL: "mirror+file:/etc/list", Mirror: server + "/sub-01234567-89ab-cdef-0123-456789abcdef"}),
		"a query":          rpmSources("a", texts{"mirrorlist": server + "/list?access_token=short"}, nil),
		"a key":            rpmSources("a", texts{"gpgkey": server + "/" + token + "/key.asc"}, nil),
		"a variable":       rpmSources("a", texts{"baseurl": server + "/$customer"}, texts{"customer": token}),
		"a named variable": rpmSources("a", texts{"baseurl": server + "/$repo_token"}, texts{"repo_token": "short"}),
	} {
		same(t, name, found(sources), "repo.example.com")
	}

	for _, path := range []string{"/debian-security", "/metalink?repo=epel-9&arch=$basearch", "/9/BaseOS/x86_64/os", "/9/HighAvailability/os"} {
		same(t, path, found(apt(AptList{URL: server + path})), "")
	}
}

type texts = map[string]string

func rpmSources(id string, settings, variables texts) Sources {
	return Sources{Repositories: []RPMRepository{{ID: id, Settings: settings}}, Variables: variables}
}

func same[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s:\ngot  %+v\nwant %+v", what, got, want)
	}
}
