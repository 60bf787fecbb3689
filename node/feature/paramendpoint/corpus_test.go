package paramendpoint

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
)

// corpusHost has the same key and time in every run.
type corpusHost struct {
	Host
	dir string
}

func (corpusHost) Key() identity.PrivateKey  { return identity.KeyFromSeed([32]byte{1}) }
func (corpusHost) Now() time.Time            { return time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC) }
func (h corpusHost) File(name string) string { return filepath.Join(h.dir, name) }

// The parameter cache of every release is served while the voters are offline.
func TestCorpus(t *testing.T) {
	at := corpusHost{}.Now().Add(-time.Hour).UnixNano()
	want := rpc.GrantedResponse{
		Digest: fleet.Digest{1},
		Grants: []rpc.GrantedPath{{Path: "/shop", Users: []string{"www-data"}}},
		Parameters: []rpc.GrantedParameter{{Name: "/shop/db", Default: 2, Versions: []rpc.GrantedVersion{
			{N: 1, Value: []byte("old"), Operator: "kim", Stamp: at - 2, Content: fleet.Digest{2}},
			{
				N: 2, Value: []byte("new"), Attributes: map[string]string{"Type": "SecureString"}, Labels: []string{"prod"},
				Operator: "lee", Stamp: at - 1, Content: fleet.Digest{3},
			},
		}}},
	}
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		c := &paramCache{host: corpusHost{dir: dir}, current: &cacheEntry{Version: 1, At: at, Granted: want}}
		testcheck.NoError(t, c.saveLocked())
	}
	dirs, _ := filepath.Glob("testdata/corpus/*")
	if len(dirs) == 0 {
		t.Fatal("no corpus")
	}
	for _, dir := range dirs {
		h := corpusHost{dir: t.TempDir()} // load deletes a file that it cannot read
		testcheck.NoError(t, os.CopyFS(h.dir, os.DirFS(dir)))
		c := &paramCache{host: h}
		if err := c.load(); err != nil {
			t.Fatalf("%s: %v", dir, err)
		}
		if got, age, err := c.staleLocked(); err != nil || age != time.Hour || !reflect.DeepEqual(got.Granted, want) {
			t.Errorf("%s: %+v, age %s, %v; want %+v, age 1h", dir, got, age, err, want)
		}
	}
}
