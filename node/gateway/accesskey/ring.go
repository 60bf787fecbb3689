package accesskey

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/identity"
	"fleet/node/inbound"
	"fleet/node/operator/credentials"
)

// A Ring finds the access keys of a folder for a running gateway. It reads a key's
// secret for each request, so changes apply at once.
type Ring struct {
	Dir     Dir
	Options client.Options
	Log     *log.Logger

	failures inbound.RareLog
	mu       sync.Mutex // guards loaded
	loaded   map[string]*Key

	probing  sync.Mutex // guards the result of the last probe
	probed   time.Time
	probeKey string
	unready  error
}

// probeEvery limits the requests that anonymous callers of Ready cause, and how long each takes.
const probeEvery = 2 * time.Second

// Ready reports whether any access key can reach a quorum. It implements gateway.Config.Ready.
func (r *Ring) Ready(ctx context.Context) error {
	r.probing.Lock()
	defer r.probing.Unlock()
	if time.Since(r.probed) >= probeEvery {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeEvery)
		defer cancel()
		r.unready = r.probe(ctx)
		r.probed = time.Now()
	}
	return r.unready
}

// probe tries the key that worked last, and then the others.
func (r *Ring) probe(ctx context.Context) error {
	files, listErr := os.ReadDir(string(r.Dir)) // if this fails, the last key may still work
	ids := []string{r.probeKey}
	for _, f := range files {
		ids = append(ids, strings.TrimSuffix(f.Name(), secretFileSuffix))
	}

	lastErr := cmp.Or(listErr, errors.New("the gateway has no access key"))
	for _, id := range ids {
		key, _ := r.Find(id) // Find logs a key that cannot be read
		if key == nil {
			continue
		}

		lastErr = key.Check(ctx)
		if lastErr == nil {
			r.probeKey = id
			return nil
		}
		if ctx.Err() != nil {
			r.probeKey = id // time is up, so the next probe starts with this key
			return lastErr
		}
	}
	return lastErr
}

// Find looks up an access key by ID. It is a Finder.
func (r *Ring) Find(id string) (*Key, error) {
	if !isAccessKeyID(id) {
		return nil, nil
	}
	key, err := r.load(id)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.failures.Print(r.Log, "cannot read an access key: "+err.Error())
		return nil, errors.New("the gateway cannot read this access key: see its log") // hide the details from an unauthenticated caller
	}
	return key, nil
}

func (r *Ring) load(id string) (*Key, error) {
	file, err := r.Dir.readSecret(id)
	if err != nil {
		return nil, err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if key := r.loaded[id]; key != nil && key.Secret == file.Secret && key.Owner == file.Owner {
		return key, nil
	}

	path := r.Dir.leasePath(file.Name)
	lease, err := identity.LoadCredential(path)
	if err != nil {
		return nil, err
	}
	if accessKeyID(lease) != id {
		return nil, nil // the secret is left over from an earlier lease with the same name
	}

	// Forget the keys that have been removed.
	for other := range r.loaded {
		if _, err := os.Stat(r.Dir.secretPath(other)); err != nil {
			delete(r.loaded, other) // no need to close the key: its idle connections time out
		}
	}
	if r.loaded == nil {
		r.loaded = map[string]*Key{}
	}
	connect := func(ctx context.Context) (*client.Client, error) {
		return credentials.Open(ctx, lease, path, r.Options, func(note string) { r.failures.Print(r.Log, note) })
	}
	r.loaded[id] = &Key{ID: id, Secret: file.Secret, Owner: file.Owner, Connect: connect}
	return r.loaded[id], nil
}
