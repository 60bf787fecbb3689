// Package inventory collects a host's packages, services, addresses, disks, users and more.
// Collectors read files and query the kernel. The host signs a report that lists the digest of
// each result, and quorum members fetch the contents that they do not have yet.
//
// inventoryspec.Types defines the schema, from which the index creates its tables. Each type is a
// struct, which keeps its collector, table and help text consistent.
package inventory

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/heap"
	"fleet/node/spec/inventoryspec"
)

// Collection intervals.
const (
	// Every is the interval between full collections, with 20% jitter.
	Every = 10 * time.Minute

	// pollEvery is how often the package database and the inventory directory are checked for
	// changes. One stat per file is cheaper than supporting each system's change notifications.
	pollEvery = 4 * time.Second

	// renewAfter is the age at which an unchanged report is signed again, so that readers can
	// distinguish an unchanged host from an offline one.
	renewAfter = time.Hour

	// collectTime is the timeout for one collector.
	collectTime = time.Minute
)

// Host is the interface to the node whose inventory is collected.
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

// Inventory collects and serves the inventory of its host.
//
// Only Run starts collections. Other goroutines add the types that they need to wanted and signal
// kick, so all requests that arrive during one collection are served together by the next.
type Inventory struct {
	host   Host
	folder string       // the inventory directory; see New
	own    []*collector // for all types except the custom ones, which are files in folder
	kick   chan struct{}

	replaced *replacedWatch // finds old package versions that still run after an update

	storing sync.Mutex // held while a command changes the files in folder

	mu     sync.Mutex            // guards what follows
	wanted map[string]bool       // the types to collect next
	waits  []chan struct{}       // closed after the next full collection
	parts  map[string]storedPart // the newest result of each type
	signed []byte                // the newest report
	digest *fleet.Digest         // digest of signed
	made   time.Time             // when that report was signed
}

// thisMachine is the real file system, as opposed to a test fixture.
var thisMachine = host{root: "/"}

// everything is the key in wanted that requests a full collection.
const everything = ""

// New returns the inventory of h. folder holds the user's file patterns and custom types; ""
// disables the inventory.
func New(h Host, folder string) *Inventory {
	i := &Inventory{host: h, folder: folder, kick: make(chan struct{}, 1), wanted: map[string]bool{}, parts: map[string]storedPart{}}
	i.own = i.collectors(thisMachine)
	return i
}

// KeepStateIn names the file for what collectors remember. Call it before Run.
func (i *Inventory) KeepStateIn(file string) { i.replaced.file = file }

// Add registers a collector from another package. Call it before Run.
func (i *Inventory) Add(c Collector) {
	i.own = append(i.own, &collector{typ: c.Type(), collect: c.Collect, packages: true})
}

// Keep removes all collectors but those of some types, so that a simulated host does not report
// the machine that it runs on. Call it before Run.
func (i *Inventory) Keep(types ...string) {
	i.own = slices.DeleteFunc(i.own, func(c *collector) bool { return !slices.Contains(types, c.typ) })
}

// Refresh schedules a collection of the given types, or of all types if none is given.
func (i *Inventory) Refresh(types ...string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.requestCollection(types...)
}

// requestCollection is Refresh for a caller that holds i.mu.
func (i *Inventory) requestCollection(types ...string) {
	if len(types) == 0 {
		types = []string{everything}
	}
	for _, t := range types {
		i.wanted[t] = true
	}
	select {
	case i.kick <- struct{}{}:
	default: // already signaled
	}
}

// Collect runs a full collection, and waits until the report is signed.
func (i *Inventory) Collect(ctx context.Context) error {
	if i.folder == "" {
		return fleet.Errorf(fleet.Unavailable, "this host keeps no inventory")
	}

	done := make(chan struct{})
	i.mu.Lock()
	i.waits = append(i.waits, done)
	i.requestCollection()
	i.mu.Unlock()

	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Run collects until ctx ends.
func (i *Inventory) Run(ctx context.Context) error {
	if i.folder == "" {
		<-ctx.Done()
		return nil
	}

	i.Refresh()

	// A stamp is a string that changes whenever the files that it describes do.
	packages := thisMachine.packagesStamp()
	custom := folderStamp(i.folder)

	poll := time.NewTicker(pollEvery)
	defer poll.Stop()
	full := time.NewTimer(jitter(Every))
	defer full.Stop()

	for {
		select {
		case <-ctx.Done():
			return nil
		case <-i.kick:
			i.collect(ctx)
		case <-full.C:
			full.Reset(jitter(Every))
			i.Refresh()
		case <-poll.C:
			if stamp := folderStamp(i.folder); stamp != custom {
				custom = stamp
				i.Refresh()
			}
			if stamp := thisMachine.packagesStamp(); stamp != packages {
				packages = stamp
				i.refreshPackageTypes()
			}
		}
	}
}

// refreshPackageTypes schedules the collectors that must run again when the packages change.
func (i *Inventory) refreshPackageTypes() {
	for _, c := range i.own {
		if c.packages {
			i.Refresh(c.typ)
		}
	}
}

// jitter returns d plus or minus up to 20%, to spread out hosts that started together.
func jitter(d time.Duration) time.Duration { return d - d/5 + rand.N(2*d/5+1) }

// collect runs the requested collectors in sequence, and signs the result.
func (i *Inventory) collect(ctx context.Context) {
	i.mu.Lock()
	wanted, waits := i.wanted, i.waits
	i.wanted, i.waits = map[string]bool{}, nil
	i.mu.Unlock()

	// The collector of replaced files looks up their old versions in the last published package list.
	// It must therefore run before a new list is published.
	if wanted["AWS:Application"] {
		wanted[inventoryspec.ReplacedType] = true
	}

	all := wanted[everything]
	var results []found
	for _, c := range i.own {
		if all || wanted[c.typ] {
			results = append(results, c.run(ctx, i.host.Log("inventory")))
		}
	}
	if all {
		results = append(results, thisMachine.readCustomTypes(i.folder)...)
	}
	if ctx.Err() != nil {
		return
	}

	now, ok := i.host.FleetTime()
	if !ok {
		now = i.host.Now()
	}

	callerIsWaiting := len(waits) > 0 // Collect promises a new report, even if nothing has changed
	if i.publish(results, all, now, callerIsWaiting) {
		i.host.Beat() // a heartbeat carries the report's digest, which makes the voters fetch it
	}
	for _, done := range waits {
		close(done)
	}
	heap.Trim() // collecting allocates several times the memory of an idle agent
}
