package association

import (
	"fmt"
	"slices"
)

// Recording is a recording policy that covers a host.
type Recording struct {
	Name     string   `msgpack:"n"`
	Version  uint32   `msgpack:"v"`
	Auditors []string `msgpack:"a"`
	Syslog   bool     `msgpack:"s,omitempty"`
}

// Equal reports whether all fields are equal.
func (r Recording) Equal(other Recording) bool {
	return r.Name == other.Name && r.Version == other.Version && r.Syslog == other.Syslog && slices.Equal(r.Auditors, other.Auditors)
}

// String returns NAME:VERSION, as hosts report it.
func (r Recording) String() string { return fmt.Sprintf("%s:%d", r.Name, r.Version) }
