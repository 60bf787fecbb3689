package session

import (
	"context"
	"errors"
	"os"

	"fleet/node/system/login"
	"fleet/node/system/process"
)

// device is a pseudoconsole.
type device struct {
	console *process.Console
	unwatch func() bool
}

func (s *session) openDevice(z size, _ string) (device, error) {
	console, err := process.OpenConsole(z.Columns, z.Rows)
	if err != nil {
		return device{}, err
	}
	// A console whose output is not read can block a resize, and with it the hangup.
	return device{console, context.AfterFunc(s.ctx, func() { closeFiles(console.Output) })}, nil
}

func (d device) name() string         { return "windows-pty" }
func (d device) setSize(s size) error { return d.console.Resize(s.Columns, s.Rows) }

func (d device) close() {
	d.unwatch()
	d.console.Close()
}

func (d device) attach(c *login.Command) (keyboard, screen *os.File) {
	c.Console = d.console
	return d.console.Input, d.console.Output
}

// drain reads to the end of file, because a console renders output some time after a
// process has written it.
func (d device) drain(o *outputs, drained <-chan struct{}) {
	d.console.Finish()
	o.limit(drained, execSilence, execDrain)
}

func chownTerminal(*os.File, process.Account) error { return errors.ErrUnsupported }

func readBuffered(*os.File, []byte) (int, error) { return 0, errors.ErrUnsupported }
