// Package inventorydb stores the signed inventory reports of all hosts on a quorum member, and
// answers SQL queries about them.
//
// Its directory has two SQLite files. reports.db is the source of truth: each host's newest
// signed report, with its contents. index.db is derived from it, with a table for each type in
// inventoryspec. The index is rebuilt if it is missing, corrupt or from another release;
// its history then comes from a daily copy. An index that may lack a report is closed, and opening
// it adds what it lacks.
//
// Rows that hosts share, such as most packages, are stored once. Each host references its rows
// with a first and a last day, which allows historical queries.
package inventorydb

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/lib/quota"
	"fleet/node/peer/rpc"
	"fleet/node/spec/inventoryspec"
	"fleet/node/system/disk"
	"fleet/raftfsm/state"
)

// Host is the interface to the node that this package runs on.
type Host interface {
	File(name string) string
	Log(component string) *slog.Logger
	Store() *state.Store
	Stamp() time.Time
	ID() fleet.NodeID
	Fleet() fleet.ID
	Leader() fleet.NodeID
	QuorumRPC() *rpc.Client
	Disk() *disk.Budget
}

// DB is the inventory store of a quorum member. It is safe for concurrent use. The files
// are opened on first use.
type DB struct {
	// AwaitFetches waits for the reports that this voter is fetching from hosts. Set it before the DB is used.
	AwaitFetches func(context.Context)

	host Host
	dir  string

	boot      string        // random ID of this process
	queryTime time.Duration // tests shorten it

	held       sync.Map          // fleet.NodeID -> held; read on each heartbeat
	querySlots *quota.Queue[any] // by Question.Caller
	oldScans   atomic.Pointer[fleet.Warning]
	copier     copier
	fetchWait  limitedWait

	mu        sync.Mutex // guards what follows
	ended     bool
	changed   chan struct{} // closed when the next report is stored
	reports   *reports
	index     *index
	tidied    day       // when runDailyMaintenance last completed
	truncated day       // when history was last truncated
	openErr   error     // why the files could not be opened
	retryAt   time.Time // when to retry opening them
}

const openPause = time.Minute

// New returns the inventory store for h.
func New(h Host) *DB {
	return &DB{
		AwaitFetches: func(context.Context) {},

		host:       h,
		boot:       rand.Text(),
		queryTime:  queryTime,
		querySlots: quota.NewQueue[any](maxConcurrent, maxConcurrent),
		copier:     copier{wake: make(chan struct{}, 1)},
		changed:    make(chan struct{}),
	}
}

// held identifies the report that is stored for a host.
type held struct {
	digest   fleet.Digest
	made     int64
	platform string
}

// Used returns the total size of the files in bytes.
func (d *DB) Used() (bytes int64) {
	entries, _ := os.ReadDir(d.host.File("facts")) // the directory does not exist before the first report
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// exists reports whether the reports database has been created.
func (d *DB) exists() bool {
	_, err := os.Stat(filepath.Join(d.host.File("facts"), reportsFile))
	return err == nil
}

// watch returns a channel that is closed when the next report is stored.
func (d *DB) watch() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changed
}

// Run replicates reports from the leader until ctx is done, and then closes the files.
func (d *DB) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { d.watchScans(ctx) })
	d.replicate(ctx)
	wg.Wait()

	d.mu.Lock()
	defer d.mu.Unlock()
	d.ended = true
	d.close()
	return nil
}

func (d *DB) close() {
	log := d.host.Log("facts")
	if d.index != nil {
		if err := d.index.close(); err != nil {
			log.Warn("failed to close the inventory index", "err", err)
		}
	}
	if d.reports != nil {
		if err := d.reports.close(); err != nil {
			log.Warn("failed to close the inventory reports database", "err", err)
		}
	}
	d.index, d.reports = nil, nil
}

// open opens both databases. The caller holds mu.
func (d *DB) open(ctx context.Context) error {
	d.close() // the reports database is still open after a failed rebuild
	d.dir = d.host.File("facts")
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return err
	}

	if err := d.loadOrReplaceReports(ctx); err != nil {
		return err
	}
	return d.openOrRebuildIndex(ctx)
}

// loadOrReplaceReports opens the reports database, or starts an empty one if it is damaged.
func (d *DB) loadOrReplaceReports(ctx context.Context) error {
	name := filepath.Join(d.dir, reportsFile)
	err := d.loadReports(ctx, name)

	// Only a damaged file is replaced: after a failure such as a full disk, the reports are still
	// intact. SQLite returns its generic error for a file whose format or schema it cannot use.
	invalidFormat := d.reports == nil && errors.Is(err, sqlite3.ERROR)
	if !invalidFormat && !isCorrupt(err) {
		return err
	}

	// Hosts will resend their reports.
	d.close()
	d.held.Clear()
	d.host.Log("facts").Warn("inventory reports database is corrupt; requesting the reports again", "err", err)
	if err := remove(name); err != nil {
		return err
	}
	return d.loadReports(ctx, name)
}

// openOrRebuildIndex opens the index, or rebuilds it from the reports if it is missing or unusable.
func (d *DB) openOrRebuildIndex(ctx context.Context) (err error) {
	d.index, err = openIndex(d.indexFile())
	if err == nil {
		return d.catchUp(ctx)
	}
	if _, statErr := os.Stat(d.indexFile()); statErr == nil && isTemporary(err) {
		return err // a rebuild would lose the history since its last copy
	}
	if errors.Is(err, errOtherColumns) { // after an upgrade; history is preserved
		if err := d.importHistory(ctx, d.indexFile()); err != nil {
			return err
		}
		// The import rebuilds the index, unless it cannot read the old one.
		if d.index != nil {
			return nil
		}
	}
	return d.rebuild(ctx, err)
}

// catchUp indexes the stored reports that a crash or a full disk has kept out of the index.
func (d *DB) catchUp(ctx context.Context) error {
	err := d.reports.each(ctx, func(list *inventory.Signed) error {
		indexed, err := d.index.hasReport(list)
		if indexed || err != nil {
			return err
		}

		err = d.index.ingest(list, d.reports.content, d.host.Store(), d.host.Stamp())
		if isCorrupt(err) {
			return err
		}
		return d.skipUnusable(list, err)
	})
	if isCorrupt(err) {
		return d.rebuild(ctx, err)
	}
	return err
}

// skipUnusable takes the result of indexing a report, and returns only a failure that is not the
// report's fault. One host's report must not keep the others out of the index. Queries list that
// host as unknown.
func (d *DB) skipUnusable(list *inventory.Signed, err error) error {
	if err == nil || isSystemFailure(err) {
		return err
	}
	d.host.Log("facts").Warn("cannot index an inventory report", "node", list.Node, "err", err)
	return nil
}

// loadReports opens the reports database, and notes which reports it holds. Opening the index
// adds any that it lacks, so they need not be sent again.
func (d *DB) loadReports(ctx context.Context, name string) (err error) {
	d.reports, err = openReports(name)
	if err != nil {
		return err
	}
	return d.reports.each(ctx, func(list *inventory.Signed) error {
		d.markHeld(list)
		return nil
	})
}

// markHeld notes that a stored report need not be sent again.
func (d *DB) markHeld(list *inventory.Signed) {
	d.held.Store(list.Node, held{list.Digest, list.Made, d.reports.platform(list)})
}

const reportsFile = "reports.db"

func (d *DB) indexFile() string { return filepath.Join(d.dir, "index.db") }

// rebuild recreates the index from the reports. The caller holds mu, or has not shared f yet.
func (d *DB) rebuild(ctx context.Context, why error) error {
	began := time.Now()
	if d.index != nil {
		_ = d.index.close() // the index is being discarded
		d.index = nil
	}
	if err := remove(d.indexFile()); err != nil {
		return err
	}

	index, err := d.restore()
	if err != nil {
		return err
	}

	hosts := 0
	err = d.reports.each(ctx, func(list *inventory.Signed) error {
		hosts++
		err := index.ingest(list, d.reports.content, d.host.Store(), d.host.Stamp())
		return d.skipUnusable(list, err)
	})
	if err != nil {
		_ = index.close() // the first error is more useful
		return errors.Join(err, remove(d.indexFile()))
	}
	d.index = index

	if hosts == 0 {
		return nil // initial creation, not worth logging
	}
	d.host.Log("facts").Info("rebuilt the inventory index", "why", why, "hosts", hosts, "dur", time.Since(began))
	return nil
}

// remove deletes a database and SQLite's auxiliary files.
func remove(name string) error {
	for _, end := range []string{"", "-wal", "-shm", "-journal"} {
		if err := os.Remove(name + end); err != nil && !os.IsNotExist(err) {
			return err
		}
	}
	return nil
}

// withOpenIndex opens the files if necessary, and runs fn with mu held.
func (d *DB) withOpenIndex(ctx context.Context, fn func() error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ended {
		return fleet.Errorf(fleet.Unavailable, "this host is stopping")
	}

	if d.index == nil {
		if time.Now().Before(d.retryAt) {
			return d.openErr
		}
		if err := d.open(ctx); err != nil {
			d.close()
			d.retryAt = time.Now().Add(openPause)
			d.openErr = fleet.Errorf(fleet.Unavailable, "the inventory store is unavailable: %w", err)
			d.host.Log("facts").Error("failed to open the inventory store", "err", err)
			return d.openErr
		}
	}
	return fn()
}

// Holds returns the digest of a host's stored report, or zero.
func (d *DB) Holds(node fleet.NodeID) fleet.Digest {
	has, _ := d.held.Load(node)
	h, _ := has.(held)
	return h.digest
}

// Has reports whether the content with this digest is stored.
func (d *DB) Has(content fleet.Digest) bool {
	stored := false
	err := d.withOpenIndex(context.Background(), func() error {
		stored = d.reports.has(content)
		return nil
	})
	return err == nil && stored
}

// Take stores a verified report. contents supplies the parts that are not stored yet.
func (d *DB) Take(ctx context.Context, list *inventory.Signed, contents map[fleet.Digest][]byte) error {
	for _, packed := range contents { // unreadable content would make every index rebuild fail
		if _, err := inventoryspec.Unpack(packed); err != nil {
			return err
		}
	}

	return d.withOpenIndex(ctx, func() error {
		if err := d.reports.put(list, contents); err != nil {
			return err
		}

		err := d.indexReport(ctx, list)
		if isCorrupt(err) {
			err = d.rebuild(context.WithoutCancel(ctx), err)
		}
		if isSystemFailure(err) || d.index == nil {
			d.close() // the next use opens the files again, which indexes the report
			return err
		}

		// Any other error is the report's fault, and would recur if it were sent again.
		d.markHeld(list)
		close(d.changed)
		d.changed = make(chan struct{})
		return err
	})
}

// indexReport adds a stored report to the index, after the daily copy. The caller holds mu.
func (d *DB) indexReport(ctx context.Context, list *inventory.Signed) error {
	if err := d.runDailyMaintenance(ctx); err != nil {
		// There is no index if the maintenance failed while rebuilding it.
		if isCorrupt(err) || d.index == nil {
			return err
		}
		d.host.Log("facts").Warn("daily copy of the inventory index failed; retrying with the next report", "err", err)
	}
	return d.index.ingest(list, d.reports.content, d.host.Store(), d.host.Stamp())
}

// day is a UTC date, in days since the Unix epoch.
type day int64

func dayOf(t time.Time) day { return day(t.Unix() / 86400) }
