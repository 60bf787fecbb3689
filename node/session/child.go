package session

import (
	"fmt"
	"os"
)

// ChildCommand is the word on the command line by which this program is a child of
// a session, as its account; Child says of what kinds there are.
const ChildCommand = "__session"

const (
	childFiles = "files" // serves SFTP on its input and output
	childDials = "dial"  // opens connections and hands them over; see forward.go
)

// Child is the work of such a child.
func Child(what string) error {
	switch what {
	case childFiles:
		return serveFiles()
	case childDials:
		return dialForParent()
	}
	return fmt.Errorf("%s %s: this is a part of a session's work and nothing to type", ChildCommand, what)
}

// program is where this program lies.
var program = os.Executable

// childArgs are what starts a child of this program where a login begins.
func childArgs(what string) ([]string, error) {
	own, err := program()
	if err != nil {
		return nil, err
	}
	return atHome(own, ChildCommand, what), nil
}
