package cmdenv

// This file caches the candidates of shell completion. Each Tab starts a new process, so the cache
// is a file. Credentials can differ in what they may read, so each has its own.

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
)

const (
	// completeCacheTTL is how long cached completions are reused.
	completeCacheTTL = 5 * time.Second

	maxCompleteFile = 2 << 20 // bytes in the cache file

	completionCacheVersion = 1
)

// completionCache is the content of the completion cache file.
type completionCache struct {
	Version int                 `json:"version"`
	Values  map[string][]string `json:"values"`            // by Source.Key
	Limited bool                `json:"limited,omitempty"` // roles limit what the credential can read; kept after the values expire
}

// completionCachePath returns the path of a credential's completion cache, or "" if there is no
// cache directory.
func (e *Env) completionCachePath(cred identity.Credential) string {
	dir := e.Getenv("XDG_CACHE_HOME")
	if !filepath.IsAbs(dir) {
		if e.Home == "" {
			return ""
		}
		dir = filepath.Join(e.Home, ".cache")
	}

	owner := string(cred.Fleet) + " " + cred.Key.Public().Text()
	sum := fleet.Sum([]byte(owner))
	return filepath.Join(dir, "fleet", "complete-"+sum.String()[:16])
}

// readCompletionCache reads the cache, without its values if they are too old.
func (e *Env) readCompletionCache(path string) completionCache {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return completionCache{}
	}
	b, err := bounded.ReadFile(path, maxCompleteFile)
	if err != nil {
		return completionCache{}
	}
	cache, err := parseCompletionCache(b)
	if err != nil {
		return completionCache{}
	}

	if e.Now().Sub(info.ModTime()).Abs() > completeCacheTTL {
		cache.Values = nil
	}
	return *cache
}

func parseCompletionCache(b []byte) (*completionCache, error) {
	if len(b) > maxCompleteFile {
		return nil, errors.New("completion cache is too large")
	}
	var cache completionCache
	if err := wire.StrictJSON(b, &cache); err != nil {
		return nil, err
	}
	if cache.Version != completionCacheVersion {
		return nil, errors.New("unsupported completion cache version")
	}
	return &cache, nil
}

// writeCompletionCache caches completions. Errors are ignored, because the next completion can
// query the fleet again.
func (e *Env) writeCompletionCache(path string, cache completionCache) {
	if path == "" {
		return
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return
	}

	cache.Version = completionCacheVersion
	b, err := json.Marshal(cache)
	if err != nil || len(b) > maxCompleteFile {
		return
	}
	_ = private.Replace(path, b, 0o600) // best effort
}
