package testcheck

import "sync"

// Memo returns a function that calls compute once for each argument, such as to derive a test's
// keys from their seeds. The callers share each result, so they must not change it.
func Memo[K comparable, V any](compute func(K) V) func(K) V {
	var results sync.Map
	return func(argument K) V {
		result, ok := results.Load(argument)
		if !ok {
			result, _ = results.LoadOrStore(argument, compute(argument))
		}
		return result.(V)
	}
}
