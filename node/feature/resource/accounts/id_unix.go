//go:build unix

package accounts

import "strconv"

// parseID parses a user or group ID.
func parseID(text string) (int, bool) {
	id, err := strconv.ParseUint(text, 10, 32)
	return int(id), err == nil && id < 1<<32-1
}

// unknownID is a placeholder for a missing account in check mode. That is not an error,
// because an earlier step might create the account in a real run.
const unknownID = -2
