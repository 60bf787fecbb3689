package inventorydb

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
)

// SQLite checks for interrupts only between the steps of a statement, and one step (LIKE,
// replace, a decimal function) or the planner can run for hours. Each connection is a
// separate instance of SQLite, compiled to Go, that works in one memory mapping of its own.
// To stop it anywhere, runAndClose makes that mapping inaccessible. The next access then panics,
// and the instance is discarded without being called again.

// interruptGrace is how long SQLite has to stop by itself.
const interruptGrace = 200 * time.Millisecond

// noExtension is an extension without content. Loading one is how the driver exposes an instance.
type noExtension struct{}

func (noExtension) Xsqlite3_extension_init(_, _, _ int32) int32 { return 0 } //nolint:staticcheck // the driver's name

// sqliteInstance returns the instance of SQLite behind the connection, by loading noExtension.
func (d *database) sqliteInstance() (instance *sqlite3.ExtEnv, err error) {
	capture := func(env *sqlite3.ExtEnv) noExtension {
		instance = env
		return noExtension{}
	}
	needsNoMemory := func() (memorySize, memoryAlign, tableSize, tableAlign int64) { return 0, 0, 0, 0 }

	err = d.ExtensionInit(capture, needsNoMemory)
	return instance, err
}

// runAndClose calls use and then closes the connection. It returns soon after ctx ends, whatever
// SQLite is doing, and turns the driver's panics into errors. use must not defer calls to SQLite.
func (d *database) runAndClose(ctx context.Context, use func() error) (err error) {
	instance, err := d.sqliteInstance()
	if err != nil {
		return errors.Join(err, d.close())
	}

	d.SetInterrupt(ctx)
	disarm := revokeAfter(ctx, instance.Buf[:cap(instance.Buf)])

	// An access to the revoked memory must panic instead of crashing the process.
	previous := debug.SetPanicOnFault(true)
	defer debug.SetPanicOnFault(previous)

	defer func() {
		p := recover()
		revoked := disarm()
		if p != nil {
			err = explainPanic(p, *instance.X__stack_pointer())
		}
		if ctx.Err() != nil && err != nil {
			err = context.Cause(ctx)
		}

		// An instance that was stopped in the middle of a call cannot run d.close.
		if p == nil && !revoked {
			if closeErr := d.close(); closeErr == nil {
				return
			}
		}
		_ = instance.Close() // releases the files, locks and memory; nothing was written
	}()
	return use()
}

// revokeAfter makes memory inaccessible shortly after ctx ends. disarm undoes or prevents
// that, and reports whether it happened.
func revokeAfter(ctx context.Context, memory []byte) (disarm func() bool) {
	var (
		watcher sync.WaitGroup
		restore func()                // set by the watcher if it revokes the memory; read only after Wait
		done    = make(chan struct{}) // closed by disarm
	)
	watcher.Go(func() {
		select {
		case <-done:
			return
		case <-ctx.Done():
		}
		select {
		case <-done:
		case <-time.After(interruptGrace):
			restore = revoke(memory)
		}
	})

	return func() bool {
		close(done)
		watcher.Wait()
		if restore != nil {
			restore()
		}
		return restore != nil
	}
}

// explainPanic describes why SQLite stopped. stack is the room left on its own stack.
func explainPanic(p any, stack int32) error {
	switch {
	case fmt.Sprint(p) == sqlite3.NOMEM.Error():
		return explain(sqlite3.NOMEM)
	case stack <= 0:
		return fleet.Errorf(fleet.Invalid, "the query or one of its values is nested too deeply").WithHint("simplify the query")
	}
	return fleet.Errorf(fleet.Invalid, "SQLite could not run the query: %.200v", p).WithHint("simplify the query")
}
