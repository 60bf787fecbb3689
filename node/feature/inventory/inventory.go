// Package inventory is what a host says about itself: which packages,
// services, addresses, disks and users it has. Collectors read it from files
// and from the kernel; the host signs a list of what they found, and whoever
// wants to know asks the host for the contents that he does not have yet.
//
// Types is the whole vocabulary, for people too: an index makes its tables from
// it. A type is a struct, so that its collector, the table and the help agree.
package inventory

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// When a host looks.
const (
	// Every is how often all of it is collected, give or take a fifth.
	Every = 10 * time.Minute

	// lookEvery is how often the package database and the inventory folder are looked
	// at: one call a file, which costs less than to be told of changes by every system
	// in its own way.
	lookEvery = 4 * time.Second

	// renewAfter is the age at which a list is signed anew though nothing changed,
	// so that a reader can tell "still so" from "silent".
	renewAfter = time.Hour

	// collectTime bounds one collector.
	collectTime = time.Minute
)

// largeHeap is the live heap, in bytes, of a busy voter or of many hosts in one process.
const largeHeap = 32 << 20

// Host is what the inventory needs of its host.
type Host interface {
	ID() fleet.NodeID
	Fleet() fleet.ID
	Address() string
	Version() string
	Key() identity.PrivateKey
	Now() time.Time
	FleetTime() (time.Time, bool)
	Log(component string) *slog.Logger
	Beat() // sends a heartbeat now
}

// Inventory is the part of a host that says what it is and has.
type Inventory struct {
	host   Host
	folder string
	own    []*collector
	kick   chan struct{}

	storing sync.Mutex // held while a command changes the files in folder

	mu     sync.Mutex // guards what follows
	wanted map[string]bool
	waits  []chan struct{} // closed when all of it has been collected anew
	parts  map[string]kept
	signed []byte
	digest *fleet.Digest // of signed
	made   time.Time
}

// kept is a part with its content.
type kept struct {
	Part
	packed []byte
}

// everything is what wanted holds when all is to be collected.
const everything = ""

// New makes the part. The folder is where users leave patterns of files and types
// of their own; "" makes a host that says nothing.
func New(h Host, folder string) *Inventory {
	i := &Inventory{host: h, folder: folder, kick: make(chan struct{}, 1), wanted: map[string]bool{}, parts: map[string]kept{}}
	i.own = i.collectors(host{"/"})
	return i
}

// Add makes another package's collector one of this host's. It is called before Run.
func (i *Inventory) Add(c Collector) {
	i.own = append(i.own, &collector{typ: c.Type(), collect: c.Collect, packages: true})
}

// Refresh asks for types to be collected soon; for all of them if none is named.
func (i *Inventory) Refresh(types ...string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.want(types...)
}

func (i *Inventory) want(types ...string) {
	if len(types) == 0 {
		types = []string{everything}
	}
	for _, t := range types {
		i.wanted[t] = true
	}
	select {
	case i.kick <- struct{}{}:
	default: // somebody asked already
	}
}

// Collect collects everything and returns when that is signed.
func (i *Inventory) Collect(ctx context.Context) error {
	if i.folder == "" {
		return fleet.Errorf(fleet.Unavailable, "this host keeps no inventory")
	}
	done := make(chan struct{})
	i.mu.Lock()
	i.waits = append(i.waits, done)
	i.want()
	i.mu.Unlock()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Digest names the newest list; nil while there is none.
func (i *Inventory) Digest() *fleet.Digest {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.digest
}

// Answer gives the list and contents to hosts of the quorum.
func (i *Inventory) Answer(s *rpc.Server) {
	rpc.MethodInventory.Handle(s, func(ctx context.Context, _ identity.Peer, req *rpc.InventoryRequest) (*rpc.InventoryResponse, error) {
		if req.Collect {
			if err := i.Collect(ctx); err != nil {
				return nil, err
			}
		}
		return i.answer(req.Contents), nil
	})
}

// answer holds the newest list, and of the contents that were asked for as many as
// fit: who misses some asks again.
func (i *Inventory) answer(wanted []fleet.Digest) *rpc.InventoryResponse {
	i.mu.Lock()
	defer i.mu.Unlock()
	resp := &rpc.InventoryResponse{Signed: i.signed}
	room := rpc.MaxInventory - len(i.signed)
	for _, d := range wanted {
		for _, p := range i.parts {
			if p.Digest == d && len(p.packed) > 0 && len(p.packed) <= room {
				resp.Contents = append(resp.Contents, p.packed)
				room -= len(p.packed)
				break
			}
		}
	}
	return resp
}

// Run collects until ctx ends.
func (i *Inventory) Run(ctx context.Context) error {
	if i.folder == "" {
		<-ctx.Done()
		return nil
	}
	i.Refresh()
	packages, said := host{"/"}.packagesStamp(), folderStamp(i.folder)
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	full := time.NewTimer(soon(Every))
	defer full.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-i.kick:
			i.collect(ctx)
		case <-full.C:
			full.Reset(soon(Every))
			i.Refresh()
		case <-look.C:
			if stamp := folderStamp(i.folder); stamp != said {
				said = stamp
				i.Refresh()
			}
			if stamp := (host{"/"}).packagesStamp(); stamp != packages {
				packages = stamp
				for _, c := range i.own {
					if c.packages {
						i.Refresh(c.typ)
					}
				}
			}
		}
	}
}

// soon is d give or take a fifth, so that hosts that started together do not stay
// together.
func soon(d time.Duration) time.Duration { return d - d/5 + rand.N(2*d/5+1) }

// collect runs the collectors that are wanted, one after the other, and signs what
// came of it.
func (i *Inventory) collect(ctx context.Context) {
	i.mu.Lock()
	wanted, waits := i.wanted, i.waits
	i.wanted, i.waits = map[string]bool{}, nil
	i.mu.Unlock()
	all := wanted[everything]
	var results []found
	for _, c := range i.own {
		if all || wanted[c.typ] {
			results = append(results, c.run(ctx, i.host.Log("inventory")))
		}
	}
	if all {
		results = append(results, host{"/"}.custom(i.folder)...)
	}
	if ctx.Err() != nil {
		return
	}
	now, ok := i.host.FleetTime()
	if !ok {
		now = i.host.Now()
	}
	if i.take(results, all, now, len(waits) > 0) {
		i.host.Beat()
	}
	for _, done := range waits {
		close(done)
	}
	// What was read is a multiple of what an idle host uses, and not needed for a
	// while. In a large heap it does not justify a full collection.
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	if metrics.Read(live); live[0].Value.Uint64() < largeHeap {
		debug.FreeOSMemory()
	}
}

// take keeps what was found, and signs a list if there is something to say. It
// reports whether it did.
func (i *Inventory) take(results []found, all bool, now time.Time, must bool) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	parts := maps.Clone(i.parts)
	if all { // a custom type may have gone
		maps.DeleteFunc(parts, func(typ string, _ kept) bool {
			return !slices.ContainsFunc(results, func(f found) bool { return f.typ == typ })
		})
	}
	changed := len(parts) != len(i.parts)
	for _, f := range results {
		old := parts[f.typ]
		part := old
		packed, err := []byte(nil), f.err
		if err == nil {
			packed, err = f.content.Pack()
		}
		switch {
		case err == errUnchanged: //nolint:errorlint // it is ours, and not wrapped
			part.Captured = now.UnixNano()
		case errors.Is(err, ErrUnsupported):
			part = kept{Part: Part{Type: f.typ, Problem: problem(err)}}
		case err != nil:
			part.Type, part.Problem = f.typ, problem(err)
			if part.Problem != old.Problem {
				i.host.Log("inventory").Warn("not collected", "type", f.typ, "err", err)
			}
		default:
			part = kept{Part{Type: f.typ, Digest: fleet.Sum(packed), Size: uint32(len(packed)), Captured: now.UnixNano()}, packed}
			if at := f.content.captured; at.Unix() > 0 && at.Before(now) {
				part.Captured = at.UnixNano()
			}
		}
		changed = changed || part.Digest != old.Digest || part.Problem != old.Problem
		parts[f.typ] = part
	}
	i.parts = parts
	if !changed && !must && now.Sub(i.made).Abs() < renewAfter {
		return false
	}
	r := Report{Fleet: i.host.Fleet(), Node: i.host.ID(), Made: now.UnixNano()}
	for _, typ := range slices.Sorted(maps.Keys(parts)) {
		r.Parts = append(r.Parts, parts[typ].Part)
	}
	i.signed, i.made = r.Sign(i.host.Key()), now
	digest := fleet.Sum(i.signed)
	i.digest = &digest
	return true
}

func problem(err error) string {
	said := text(err.Error())
	if len(said) > maxProblem {
		said = strings.ToValidUTF8(said[:maxProblem], "")
	}
	return said
}
