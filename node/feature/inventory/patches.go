package inventory

// PackagesStamp changes whenever a package database under root does.
func PackagesStamp(root string) string { return host{root}.packagesStamp() }
