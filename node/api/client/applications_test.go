//go:build unix

package client

import (
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

func TestGrantedReportsTheOldestAge(t *testing.T) {
	for name, names := range map[string][]string{"by name": {"/a", "/b"}, "by path": nil} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir()) // an absolute path can be too long for a socket
			listener, err := net.Listen("unix", "agent"+applicationsSuffix)
			testcheck.NoError(t, err)

			// Only the first response comes from the cache.
			var requests atomic.Int32
			server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				body := `{}`
				if requests.Add(1) == 1 {
					w.Header().Set(applicationsAge, "60")
					body = `{"NextToken": "more"}`
				}
				_, _ = fmt.Fprint(w, body)
			})}
			go func() { _ = server.Serve(listener) }()
			t.Cleanup(func() { _ = server.Close() })

			_, age, err := OpenLocal("agent").Granted(t.Context(), "/", names)
			testcheck.NoError(t, err)
			if age != time.Minute {
				t.Errorf("got age %s, want %s", age, time.Minute)
			}
		})
	}
}
