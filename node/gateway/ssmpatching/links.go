package ssmpatching

import (
	"crypto/rand"
	"net/http"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
)

const (
	// LinkPath starts the path of a link, and is followed by its token.
	LinkPath = "/v1/link/"

	linkLifetime = 15 * time.Minute
	maxLinks     = 1000
	maxLinkBytes = 16 << 20
)

// A linkTable holds what SSM would offer as presigned URLs. Anyone who knows a link's token
// can read it while its key is valid. When the table is full, the key that uses the most of it
// loses its oldest link.
type linkTable struct {
	mu     sync.Mutex
	oldest []link
	bytes  int
}

type link struct {
	token   fleet.Digest // hashed, to prevent timing attacks on the comparison
	keyID   string
	expires time.Time
	body    []byte
}

// add stores a JSON document and returns its token.
func (t *linkTable) add(keyID string, body []byte, now time.Time) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	token := rand.Text()
	t.oldest = append(t.oldest, link{token: fleet.Sum([]byte(token)), keyID: keyID, expires: now.Add(linkLifetime), body: body})
	t.bytes += len(body)

	for len(t.oldest) > 0 && now.After(t.oldest[0].expires) {
		t.drop(0)
	}
	for len(t.oldest) > maxLinks {
		t.evict(func(link) int { return 1 })
	}
	for t.bytes > maxLinkBytes {
		t.evict(func(l link) int { return len(l.body) })
	}
	return token
}

// evict drops the oldest link of the key whose links cost the most. The caller holds mu.
func (t *linkTable) evict(cost func(link) int) {
	used := map[string]int{}
	most := 0
	for _, l := range t.oldest {
		used[l.keyID] += cost(l)
		most = max(most, used[l.keyID])
	}
	t.drop(slices.IndexFunc(t.oldest, func(l link) bool { return used[l.keyID] == most }))
}

func (t *linkTable) drop(i int) {
	t.bytes -= len(t.oldest[i].body)
	t.oldest = slices.Delete(t.oldest, i, i+1)
}

// get returns the document of a token, or nil, and the key that it was made for.
func (t *linkTable) get(token string, now time.Time) (body []byte, keyID string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := fleet.Sum([]byte(token))
	if i := slices.IndexFunc(t.oldest, func(l link) bool { return l.token == sum && !now.After(l.expires) }); i >= 0 {
		return t.oldest[i].body, t.oldest[i].keyID
	}
	return nil, ""
}

// ServeLink serves the document of the path value "token". The request is not signed.
func (s *Service) ServeLink(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	body, keyID := s.links.get(r.PathValue("token"), time.Now())
	if body == nil || !s.Keys.IsValid(r.Context(), keyID) {
		http.Error(w, "this link is unknown or has expired", http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	_, _ = w.Write(body) // it fails only if the client has left
}
