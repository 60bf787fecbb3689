package console

import (
	"bytes"
	"embed"
	"io/fs"
	"net/http"
	"strings"
	"time"

	"fleet/node/fleet"
)

//go:embed all:assets
var embedded embed.FS

// Assets returns the page that is embedded in this binary.
func Assets() (fs.FS, error) { return pageIn(embedded) }

func pageIn(files fs.FS) (fs.FS, error) {
	if _, err := fs.Stat(files, "assets/page/index.html"); err != nil {
		return nil, fleet.Errorf(fleet.NotFound, "this binary was built without the web console").
			WithHint(`install npm and Node.js 26 or later, and run "make build", or install a fleet package`)
	}
	return fs.Sub(files, "assets/page")
}

// staticFiles serves the files under /static/, and index.html for the URL of every view.
func staticFiles(files fs.FS) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
			return
		}

		name := "index.html"
		if strings.HasPrefix(r.URL.Path, "/static/") {
			name = r.URL.Path[1:]
		}
		b, err := fs.ReadFile(files, name)
		if err != nil {
			http.NotFound(w, r)
			return
		}

		// Names with a hash are safe to cache. Without caching, Chrome refetches the icon on every URL change.
		if strings.Contains(name, "-") {
			w.Header().Set("Cache-Control", "max-age=86400, immutable")
		}
		http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(b))
	})
}
