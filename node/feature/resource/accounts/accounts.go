// Package accounts implements the actions fleet:user and fleet:group, which manage the local accounts
// of a Linux host and their SSH keys. It also looks up the owners of files, on macOS too.
package accounts

// Database is a host's local accounts.
type Database struct {
	Dir string // has passwd, shadow, group and the configuration of sshd
}

// SystemDatabase returns the Database of this host.
func SystemDatabase() Database { return Database{Dir: "/etc"} }
