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

func TestWithoutCredentials(t *testing.T) {
	const token = "a1B2c3D4e5F6g7H8"
	for text, want := range map[string]string{
		"get https://kim:pw@a.example/x-" + token + "/deb: 404": "get https://a.example/***/deb: 404",
		"https://a.example/list?arch=x&access_token=short":      "https://a.example/list?arch=x&access_token=***",
		"file:///srv/" + token:                                  "file:///srv/" + token,
		"https://" + token + ".example/9/BaseOS key " + token:   "https://" + token + ".example/9/BaseOS key " + token,
	} {
		same(t, text, WithoutCredentials(text), want)
	}

	sources := rpmSources("a", texts{"baseurl": "https://a.example/" + token + "/$auth"}, texts{"auth": "hunter2", "basearch": "x86_64"})
	r := Request{Systems: []*HostSystem{{Sources: sources}}}
	same(t, "outside a URL", r.Tokens().Hide("a.example_"+token+"_hunter2_x86_64"), "a.example_***_***_x86_64")

	for url, want := range map[string]string{
		"https://a.example/repo/" + token + "/deb": "https://a.example/repo/",
		"https://a.example/list?a=b/c&key=short":   "https://a.example/",
		"https://a.example/debian":                 "https://a.example/debian",
	} {
		same(t, url, BeforeToken(url), want)
	}
}

func FuzzWithoutCredentials(f *testing.F) {
	f.Add("https://kim:pw@a.example/", "/deb?key=x")
	f.Fuzz(func(t *testing.T, before, after string) {
		const token = "a1B2c3D4e5F6g7H8"
		if strings.Contains(before+after, token) {
			t.Skip()
		}
		if got := WithoutCredentials(before + " https://a.example/" + token + after); strings.Contains(got, token) {
			t.Errorf("the token is in %q", got)
		}
	})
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
