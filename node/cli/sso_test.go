package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"fleet/node/feature/oidc/oidctest"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/logins"
)

// openScript acts as a browser. It writes its argument to the file "argument", and the link that this
// leads to, to the file "opened".
const openScript = `printf %s "$1" >argument
sed -e 's/.*href="\([^"]*\)".*/\1/' -e 's/&amp;/\&/g' "${1#file://}" | tr -d '\n' >opening && mv opening opened`

// scriptProvider returns a script command that starts an OIDC provider, sets ISSUER,
// ISSUER_PORT and BROWSER, and writes ca.pem. The server also acts as a fake shared console,
// which rejects every password login and echoes the credentials in its error.
func scriptProvider(t *testing.T, providers *sync.Map) func(*testscript.TestScript, bool, []string) {
	return func(ts *testscript.TestScript, _ bool, _ []string) {
		s := oidctest.Start(t)
		providers.Store(s.URL, s)
		s.Handle("/", func(http.ResponseWriter, *http.Request) {})
		s.Handle(logins.PasswordPath, func(w http.ResponseWriter, r *http.Request) {
			var req logins.PasswordRequest
			json.NewDecoder(r.Body).Decode(&req)
			w.WriteHeader(http.StatusUnauthorized)
			json.NewEncoder(w).Encode(logins.Refusal{Kind: fleet.Unauthenticated, Message: fmt.Sprintf("received %q and %q", req.User, req.Password)})
		})
		ts.Setenv("ISSUER", s.URL)
		ts.Setenv("ISSUER_PORT", s.URL[strings.LastIndexByte(s.URL, ':')+1:])
		ts.Check(os.WriteFile(ts.MkAbs("ca.pem"), []byte(s.Provider().CA), 0o600))
		ts.Check(os.WriteFile(ts.MkAbs("open.sh"), []byte(openScript), 0o600))
		ts.Setenv("BROWSER", "sh open.sh")
	}
}

// scriptBrowser logs a user in at the next link that BROWSER opens. It writes the file "page" with
// what the browser shows at the end, or for -paste with the address that it would load.
func scriptBrowser(providers *sync.Map) func(*testscript.TestScript, bool, []string) {
	return func(ts *testscript.TestScript, _ bool, args []string) {
		paste := args[0] == "-paste"
		if paste {
			args = args[1:]
		}
		s, _ := providers.Load(ts.Getenv("ISSUER"))
		opened, page := ts.MkAbs("opened"), ts.MkAbs("page")
		os.Remove(page)
		ctx, cancel := context.WithCancel(context.Background())
		ts.Defer(cancel)
		go func() {
			file, err := os.ReadFile(opened)
			for ; err != nil; file, err = os.ReadFile(opened) {
				if !sleep.For(ctx, 5*time.Millisecond) {
					return
				}
			}
			os.Remove(opened)
			link := string(file)
			u, _ := url.Parse(link)
			text := u.Query().Get("redirect_uri") + "?" + s.(*oidctest.Server).Authorize(link, map[string]any{"preferred_username": args[0], "groups": args[1:]}).Encode()
			if !paste {
				text = loadPage(text)
			}
			os.WriteFile(page+".new", []byte(text), 0o600)
			os.Rename(page+".new", page)
		}()
	}
}

func loadPage(address string) string {
	res, err := http.Get(address)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	return cmp.Or(string(body), res.Status)
}
