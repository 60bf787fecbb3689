package cli

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/credentials"
	"fleet/node/trust/ops"
)

// contextFlags say whose key counts.
func contextFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "credential", Usage: "read the operator credential from `FILE` (FLEET_CREDENTIAL)"},
		&cli.StringFlag{Name: "context", Usage: "use the credential for the fleet `NAME` in ~/.config/fleet (FLEET_CONTEXT)"},
	}
}

// clientFlags are shared by all commands that speak to the quorum.
func clientFlags() []cli.Flag {
	return append(contextFlags(), &cli.StringSliceFlag{Name: "connect",
		Usage: "voter `ADDRESS` to use instead of those in the credential: DNS name or IP, optional :PORT; repeatable (FLEET_ADDRESS)"})
}

// timeoutFlag bounds the request; run has another --timeout.
func timeoutFlag() []cli.Flag {
	return []cli.Flag{&cli.StringFlag{Name: "timeout", Usage: "wait at most `DURATION` for a response, such as 30s (default 20s)"}}
}

func staleFlag() []cli.Flag {
	return []cli.Flag{&cli.BoolFlag{Name: "stale",
		Usage: "read the contacted host's copy, which may be outdated; works without a quorum"}}
}

// readFlags are those of a command that reads from the quorum and prints the result.
func readFlags() []cli.Flag { return flags(outputFlag(), staleFlag(), clientFlags(), timeoutFlag()) }

func socketFlag() []cli.Flag {
	return []cli.Flag{&cli.StringFlag{Name: "socket", Usage: "`PATH` of the local agent's socket (FLEET_SOCKET)"}}
}

// connected is an action that needs the quorum from its first step.
func (e *env) connected(action func(*cli.Context, *client.Client) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		api, err := e.connect(c)
		if err != nil {
			return err
		}
		defer api.Close()
		return action(c, api)
	}
}

// connect finds the operator's credential and a quorum host.
func (e *env) connect(c *cli.Context) (*client.Client, error) {
	if err := checkForm(c); err != nil && c.IsSet("output") {
		return nil, err
	}
	cred, path, opts, err := e.clientOptions(c)
	if err != nil {
		return nil, err
	}
	api, err := credentials.Open(c.Context, cred, path, opts, e.say)
	if err != nil {
		return nil, err
	}
	e.askFrom = api.AskFrom()
	if err := e.checkLabels(c, api); err != nil {
		api.Close()
		return nil, err
	}
	return api, nil
}

// clientOptions returns the operator's credential, its file, and the options that the flags set.
func (e *env) clientOptions(c *cli.Context) (cred identity.Credential, path string, opts client.Options, err error) {
	if cred, path, err = e.credential(c); err != nil {
		return cred, path, opts, e.nameFleet(c, err)
	}
	opts = client.Options{Dial: e.dial, Now: e.now, Stale: c.Bool("stale"), Command: runningCommand(c), Agent: e.local(c)}
	if opts.Addresses, err = e.addresses(c); err == nil && c.Command.Name != "run" && c.Command.Name != "cp" {
		opts.Timeout, err = durationFlag(c, "timeout")
	}
	e.sent = e.sent || err == nil
	return cred, path, opts, err
}

// runningCommand returns the name of the running command, such as "param get".
func runningCommand(c *cli.Context) (words string) {
	for _, level := range c.Lineage() {
		if level.Command != nil && level.Command.Name != "fleet" {
			words = level.Command.Name + " " + words
		}
	}
	return strings.TrimSpace(words)
}

// connectWithin connects and makes --timeout, if given, the limit for all that
// follows, including waiting and reading. end closes the connection.
func (e *env) connectWithin(c *cli.Context) (_ *client.Client, end func(), err error) {
	d, err := durationFlag(c, "timeout")
	if err != nil {
		return nil, nil, err
	}
	cancel := func() {}
	if d > 0 {
		c.Context, cancel = context.WithTimeoutCause(c.Context, d,
			fleet.Errorf(fleet.Unknown, "timed out after %s", d).WithHint("allow more time with --timeout DURATION"))
	}
	api, err := e.connect(c)
	if err != nil {
		cancel()
		return nil, nil, err
	}
	return api, func() { api.Close(); cancel() }, nil
}

// addresses are those that the operator named, if any.
func (e *env) addresses(c *cli.Context) ([]string, error) {
	name, all := "--connect", c.StringSlice("connect")
	if len(all) == 0 && e.getenv("FLEET_ADDRESS") != "" {
		name, all = "FLEET_ADDRESS", []string{e.getenv("FLEET_ADDRESS")}
	}
	return credentials.ParseAddresses(name, operator.SplitCommas(all))
}

func isNoCredential(err error) bool { return errors.Is(err, credentials.ErrNone) }

// local is the agent of this host, by its socket.
func (e *env) local(c *cli.Context) *client.Local {
	return client.OpenLocal(e.socket(c))
}

func firstOf(values ...string) string { return cmp.Or(values...) }

// durationFlag reads a flag like 90s, 10m, 24h or 7d; 0 when it was not given. A
// number without a unit is refused: half of those who write it mean seconds.
func durationFlag(c *cli.Context, name string) (time.Duration, error) {
	return operator.ParseDurationFlag(name, c.String(name))
}

// store is the operator's credential directory.
func (e *env) store() credentials.Dir {
	return credentials.DefaultDir(e.getenv("XDG_CONFIG_HOME"), e.home)
}

func (e *env) credentialDir() string { return string(e.store()) }

func (e *env) nameFleet(c *cli.Context, err error) error {
	return e.store().Explain(c.Context, e.local(c), err)
}

// removeEach parses all arguments, connects and removes each. One that does not exist is not an error.
func removeEach[Name, Req, Resp any](e *env, parse func(string) (Name, error), op ops.Op[Req, Resp], request func(Name) Req) cli.ActionFunc {
	return func(c *cli.Context) error {
		var names []Name
		for _, arg := range c.Args().Slice() {
			name, err := parse(arg)
			if err != nil {
				return err
			}
			names = append(names, name)
		}
		api, err := e.connect(c)
		if err != nil {
			return err
		}
		defer api.Close()
		for _, name := range names {
			if err := e.removedBefore(op.Call(c.Context, api, request(name), nil)); err != nil {
				return err
			}
		}
		return nil
	}
}

// formChecked rejects an unknown output format before the action starts.
func formChecked(action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := checkForm(c); err != nil {
			return err
		}
		return action(c)
	}
}

// callOnce connects for a single operation.
func callOnce[Req, Resp any](e *env, c *cli.Context, op ops.Op[Req, Resp], req Req, resp *Resp) error {
	return e.connected(func(c *cli.Context, api *client.Client) error { return op.Call(c.Context, api, req, resp) })(c)
}
