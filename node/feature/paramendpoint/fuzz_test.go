package paramendpoint

import (
	"os"
	"testing"

	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/secrets"
)

// A cache file is either loaded or deleted, whatever it decrypts to.
func FuzzCache(f *testing.F) {
	granted := rpc.GrantedResponse{Grants: []rpc.GrantedPath{{Path: "/shop"}}, Parameters: []rpc.GrantedParameter{{Name: "/shop/db"}}}
	f.Add(wire.MustMarshal(&cacheEntry{Version: 1, Granted: granted}))
	f.Add(wire.MustMarshal(&cacheEntry{Version: 2}))
	host := corpusHost{dir: f.TempDir()}
	f.Fuzz(func(t *testing.T, b []byte) {
		c := cacheOf(t, host, b)
		if c.load() != nil {
			if _, err := os.Stat(c.file()); err == nil || c.current != nil {
				t.Error("an unreadable cache was kept")
			}
			return
		}
		if c.current.Version != 1 {
			t.Errorf("loaded version %d", c.current.Version)
		}
		if p := c.current.find("/shop/db"); p != nil && p.Name != "/shop/db" {
			t.Errorf("found %q for /shop/db", p.Name)
		}
	})
}

// cacheOf returns a cache whose file decrypts to plain.
func cacheOf(t *testing.T, host Host, plain []byte) *paramCache {
	t.Helper()
	c := &paramCache{host: host}
	sealed, err := secrets.SealFile(plain, host.Key().Public())
	if err == nil {
		err = os.WriteFile(c.file(), sealed, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestCacheOfUnknownVersion(t *testing.T) {
	c := cacheOf(t, corpusHost{dir: t.TempDir()}, wire.MustMarshal(&cacheEntry{Version: 2}))
	want := "parameter cache " + c.file() + ": unsupported version 2"
	if err := c.load(); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
