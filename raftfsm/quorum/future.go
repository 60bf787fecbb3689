package quorum

import (
	"reflect"

	"github.com/hashicorp/raft"
)

// await returns the result of a Raft call, or raft.ErrRaftShutdown if Raft stopped without
// answering it. That happens after a store failure, which shuts Raft down while calls are queued.
func (q *Quorum) await(future raft.Future) error {
	cancelOnClose(future, q.stopped)
	return future.Error()
}

// cancelOnClose makes a future's Error method return when stopped is closed.
//
// Every pending future has the field ShutdownCh for this purpose, but Raft sets it only for a few
// calls. The futures' types are not exported, so setting the field needs reflection.
func cancelOnClose(future raft.Future, stopped chan struct{}) {
	pointer := reflect.ValueOf(future)
	if pointer.Kind() != reflect.Pointer {
		return // the call has already failed
	}

	field := pointer.Elem().FieldByName("ShutdownCh")
	if field.IsValid() && field.IsNil() {
		field.Set(reflect.ValueOf(stopped))
	}
}
