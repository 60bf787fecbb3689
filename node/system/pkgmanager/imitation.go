package pkgmanager

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"fleet/node/spec/exportspec"
	"fleet/node/system/pkgtool"
)

// networkVariables are passed on to the package manager of an export.
var networkVariables = []string{
	"http_proxy", "https_proxy", "ftp_proxy", "no_proxy",
	"HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE",
}

// imitate returns tools whose root has the release of a system, and some more files.
func imitate(s *exportspec.Sources, root string, files map[string]string) (*pkgtool.Tools, error) {
	t := &pkgtool.Tools{Log: io.Discard, Root: root, Foreign: true}
	for _, name := range networkVariables {
		if value, ok := os.LookupEnv(name); ok {
			t.Env = append(t.Env, name+"="+value)
		}
	}

	for _, key := range exportspec.ReleaseKeys {
		files["/etc/os-release"] += fmt.Sprintf("%s=%q\n", key, s.Release[key])
	}
	for name, content := range files {
		path := t.Path(name)
		mkdirErr := os.MkdirAll(filepath.Dir(path), 0o755)
		if err := errors.Join(mkdirErr, os.WriteFile(path, []byte(content), 0o600)); err != nil {
			return nil, err
		}
	}
	return t, nil
}
