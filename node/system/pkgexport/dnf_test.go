package pkgexport

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/system/pkgmanager/pkgtest"
	"fleet/node/system/pkgtool"
)

// watchedServer counts its requests, and those with a password. It has no files.
type watchedServer struct {
	address             string
	requests, passwords atomic.Int32
}

func newWatchedServer(t *testing.T) *watchedServer {
	s := new(watchedServer)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		if _, _, sent := r.BasicAuth(); sent {
			s.passwords.Add(1)
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="repository"`)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	t.Cleanup(server.Close)
	s.address = server.Listener.Addr().String()
	return s
}

func TestDnfSendsCredentialsOnlyToOwnServer(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	pkgtest.NeedPrograms(t, "dnf", "rpm")
	h := &pkgtool.Tools{Root: t.TempDir(), Foreign: true}
	if os.Geteuid() != 0 {
		t.Skip("dnf requires root")
	}

	const url = "http://$server/$directory/"
	own, other := newWatchedServer(t), newWatchedServer(t)
	pkgtest.WriteFile(t, h.Path("/etc/dnf/vars/server"), own.address+"\n")
	pkgtest.WriteFile(t, h.Path("/etc/yum.repos.d/own.repo"), "[base]\nbaseurl="+url+"\nusername=builder\npassword=hunter2\n")
	x := &Export{own: readOwnRepositories(t.Context(), h.Root), Progress: func(string) {}}

	download := func(server, directory string) {
		s := rpmSources("base", texts{"baseurl": url}, texts{"releasever": "9", "server": server, "directory": directory})
		s.Release = texts{"ID": "rocky", "VERSION_ID": "9.4"}
		arch, err := h.Read(t.Context(), "rpm", "--eval", "%_target_cpu")
		testcheck.NoError(t, err)
		s.Architectures = []string{strings.TrimSpace(arch)}
		_, err = x.imitateDnf(t.Context(), &s, t.TempDir())
		t.Log(err) // neither server has an index
	}

	download(own.address, "el9")
	same(t, "the own server got the password", own.passwords.Load() > 0, true)

	for name, variables := range map[string][2]string{
		"another server": {other.address, "el9"},
		"a second URL":   {own.address, "el9,http://" + other.address},
	} {
		download(variables[0], variables[1])
		same(t, name+": it was asked", other.requests.Swap(0) > 0, true)
		same(t, name+": it got the password", other.passwords.Swap(0) > 0, false)
	}
}

func same[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s:\ngot  %+v\nwant %+v", what, got, want)
	}
}
