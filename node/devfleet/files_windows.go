package devfleet

// allowFiles returns want, because Windows has no open file limit.
func allowFiles(want uint64) (uint64, error) { return want, nil }
