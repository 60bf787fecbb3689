package private

// GiveToDirOwner does nothing on Windows, where access does not depend on a file's owner.
func GiveToDirOwner(string) error { return nil }

func keepOwner(_, _ string) {}
