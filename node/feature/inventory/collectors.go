package inventory

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/spec/inventoryspec"
)

// collector gathers the rows of one type.
type collector struct {
	typ      string
	collect  func(ctx context.Context) (inventoryspec.Content, error)
	packages bool // run again whenever packages change

	busy atomic.Bool // a call of collect is still running
}

// errUnchanged is returned by a collector whose previous result is still valid.
var errUnchanged = errors.New("unchanged since the last collection")

// nativeCollectors maps types to the collectors of Windows or macOS.
type nativeCollectors map[string]func(context.Context) (inventoryspec.Content, error)

// collectors returns the built-in collectors. Most work only on Linux; other systems replace
// them with native ones. It also creates i.replaced, which is the state of one of them.
//
// Each collector wraps a source, which is a function that returns a struct for each row.
func (i *Inventory) collectors(h host) []*collector {
	i.replaced = &replacedWatch{host: h, previous: i.previousPackages}
	files := func(ctx context.Context) ([]inventoryspec.File, error) { return h.files(ctx, i.folder) }
	patterns := func() ([]inventoryspec.FilePattern, error) { return filePatterns(i.folder) }

	portable := []*collector{
		{typ: "AWS:InstanceInformation", collect: collectRows(i.instanceSource(h))},
		{typ: "AWS:Network", collect: collectRows(withContext(h.network))},
		{typ: "AWS:File", collect: collectRows(files)},
		{typ: inventoryspec.FilePatternType, collect: collectSortedRows(withContext(patterns))},
	}
	linuxOnly := []*collector{
		{typ: "AWS:Application", packages: true, collect: collectRows(h.applicationSource())},
		// This one must run with every collection of packages, to see the versions that an update replaced.
		{typ: inventoryspec.ReplacedType, packages: true, collect: collectSortedRows(i.replaced.collect)},
		{typ: inventoryspec.RepositoryType, collect: collectSortedRows(withContext(h.repositories))},
		{typ: "AWS:InstanceDetailedInformation", collect: collectRows(withContext(h.system))},
		{typ: "AWS:Service", collect: collectRows(h.services)},
		{typ: "Fleet:Kernel", packages: true, collect: collectRows(withContext(h.kernels))},
		{typ: "Fleet:Disk", collect: collectRows(withContext(h.disks))},
		{typ: "Fleet:Mount", collect: collectRows(withContext(h.mounts))},
		{typ: "Fleet:Port", collect: collectRows(h.ports)},
		{typ: "Fleet:User", collect: collectRows(withContext(h.users))},
		{typ: "Fleet:Certificate", collect: collectRows(h.certificates)},
		{typ: "Fleet:Timer", collect: collectRows(withContext(h.timers))},
	}

	// Other systems report these types as unsupported. A missing type would suggest an outdated agent.
	if runtime.GOOS != "linux" {
		for _, c := range linuxOnly {
			c.collect = collectUnsupported
		}
	}

	all := slices.Concat(portable, linuxOnly)
	for typ, collect := range h.native() {
		all = slices.DeleteFunc(all, func(c *collector) bool { return c.typ == typ })
		all = append(all, &collector{typ: typ, collect: collect})
	}
	return all
}

func collectUnsupported(context.Context) (inventoryspec.Content, error) {
	return inventoryspec.Content{}, inventoryspec.ErrUnsupported
}

// instanceSource returns a function that describes the host and its agent.
func (i *Inventory) instanceSource(h host) func(context.Context) ([]inventoryspec.Instance, error) {
	var started time.Time // the boot time that was last reported
	return func(ctx context.Context) ([]inventoryspec.Instance, error) {
		row := h.instance()
		if err := describePlatform(ctx, &row); err != nil {
			return nil, err
		}
		row.AgentVersion = i.host.Version()
		row.InstanceId = string(i.host.ID())
		if address, _, err := net.SplitHostPort(i.host.Address()); err == nil {
			row.IpAddress = address
		}

		// Ignore jitter: the kernel derives the boot time from a clock that is continually adjusted.
		if row.StartTime.Sub(started).Abs() <= 2*time.Minute {
			row.StartTime = started
		}
		started = row.StartTime
		return []inventoryspec.Instance{row}, nil
	}
}

// applicationSource returns a function that lists the packages, or returns errUnchanged if no
// package database has changed since its last call.
func (h host) applicationSource() func(context.Context) ([]inventoryspec.Application, error) {
	lastStamp := ""
	return func(ctx context.Context) ([]inventoryspec.Application, error) {
		stamp := h.packagesStamp()
		if stamp == lastStamp && stamp != "" {
			return nil, errUnchanged
		}

		list, err := h.applications(ctx)
		if err != nil {
			stamp = "" // retry even if nothing changes
		}
		lastStamp = stamp
		return list, err
	}
}

// withContext adapts a source that cannot be canceled.
func withContext[T any](f func() ([]T, error)) func(context.Context) ([]T, error) {
	return func(context.Context) ([]T, error) { return f() }
}

// collectRows adapts a function that returns structs to a collect function.
func collectRows[T any](f func(context.Context) ([]T, error)) func(context.Context) (inventoryspec.Content, error) {
	return func(ctx context.Context) (inventoryspec.Content, error) {
		list, err := f(ctx)
		if err != nil {
			return inventoryspec.Content{}, err
		}
		return inventoryspec.Rows(list), nil
	}
}

// collectSortedRows is like collectRows, for sources that have no stable order or repeat rows. Equal
// inventories must have equal digests, or the host would send them again.
func collectSortedRows[T any](f func(context.Context) ([]T, error)) func(context.Context) (inventoryspec.Content, error) {
	return func(ctx context.Context) (inventoryspec.Content, error) {
		c, err := collectRows(f)(ctx)
		if err != nil {
			return inventoryspec.Content{}, err
		}
		slices.SortFunc(c.Rows, slices.Compare)
		c.Rows = slices.CompactFunc(c.Rows, slices.Equal)
		return c, nil
	}
}

// run runs the collector with a timeout. A collector that hangs on a disk or server is
// abandoned, and is not started again until it returns.
func (c *collector) run(ctx context.Context, log *slog.Logger) found {
	if !c.busy.CompareAndSwap(false, true) {
		return found{typ: c.typ, err: errors.New("the previous collection is still running")}
	}

	ctx, cancel := context.WithTimeout(ctx, collectTime)
	defer cancel()
	result := make(chan found, 1)
	go func() { // exits when the collector returns
		f := found{typ: c.typ}
		defer func() {
			if recovered := recover(); recovered != nil { // a malformed file must not stop the other collectors
				f.err = fmt.Errorf("the collector panicked: %v", recovered)
				log.Error("inventory collector panicked", "type", c.typ, "err", f.err, "stack", string(debug.Stack()))
			}
			c.busy.Store(false) // first, because the caller may collect again at once
			result <- f
		}()
		f.content, f.err = c.collect(ctx)
	}()

	select {
	case f := <-result:
		return f
	case <-ctx.Done():
		return found{typ: c.typ, err: fmt.Errorf("collection timed out after %s", collectTime)}
	}
}
