package fleet

// This file creates UUIDs. Some are derived from their inputs, so that every voter computes the same
// ID for the same execution.

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
)

// DerivedID returns a deterministic UUID (version 8) derived from parts.
func DerivedID(parts ...string) string {
	b := Sum([]byte(strings.Join(parts, "\x00")))
	b[6] = b[6]&0x0f | 0x80 // UUID version 8
	b[8] = b[8]&0x3f | 0x80 // standard variant
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[0:4], b[4:6], b[6:8], b[8:10], b[10:16])
}

// RandomID returns a UUID of version 4.
func RandomID() string {
	var b [16]byte
	rand.Read(b[:])
	b[6] = b[6]&0x0f | 0x40 // UUID version 4
	b[8] = b[8]&0x3f | 0x80 // standard variant
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[0:4], b[4:6], b[6:8], b[8:10], b[10:16])
}

// IsDerivedID reports whether id is a version 8 UUID, as DerivedID returns. Random IDs are version 4.
func IsDerivedID(id string) bool {
	const versionAt = len("xxxxxxxx-xxxx-")
	return len(id) > versionAt && id[versionAt] == '8'
}

// ScheduledID returns the ID of the run of a window that is due at a time.
func ScheduledID(fleet ID, window string, due int64) string {
	return DerivedID(string(fleet), window, strconv.FormatInt(due, 10))
}

// RolloutID returns the ID of the rollout of an association's revision. previous is the ID of
// the association's last rollout, if any.
func RolloutID(fleet ID, association, revision, previous string) string {
	return DerivedID(string(fleet), AssociationType, association, revision, previous)
}
