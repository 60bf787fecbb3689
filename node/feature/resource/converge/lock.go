package converge

import (
	"context"
	"hash/crc32"
	"sync"
)

var resourceLocks = sync.OnceValue(func() (locks [64]chan struct{}) {
	for i := range locks {
		locks[i] = make(chan struct{}, 1)
	}
	return locks
})

// Lock prevents two steps from changing a resource concurrently. Different names can
// map to the same lock, so to avoid deadlock a step must hold only one at a time.
func Lock(ctx context.Context, name string) (release func(), err error) {
	locks := resourceLocks()
	lock := locks[crc32.ChecksumIEEE([]byte(name))%uint32(len(locks))]
	select {
	case lock <- struct{}{}:
		return func() { <-lock }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
