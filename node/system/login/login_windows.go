package login

import (
	"context"
	"errors"
	"net"
)

var errUnsupported = errors.New("sessions on Windows hosts support only local port forwarding; use fleet run")

// Login has no process on Windows, where everything runs as the agent's account.
type Login struct{ Warning string }

// Process does not exist on Windows.
type Process struct{}

func Open(context.Context, Config) (*Login, error) { return &Login{}, nil }
func Serve() error                                 { return errUnsupported }

func (*Login) Done() <-chan struct{} { return nil }
func (*Login) Close()                {}
func (*Login) Kill()                 {}

func (*Login) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, address)
}

func (*Login) Listen(context.Context, string, string) (net.Listener, error) {
	return nil, errUnsupported
}

func (*Login) Start(context.Context, Command) (*Process, error) { return nil, errUnsupported }

func (*Process) Wait() (Exit, error) { return Exit{}, errUnsupported }
func (*Process) Signal(string) error { return errUnsupported }
func (*Process) Release()            {}
