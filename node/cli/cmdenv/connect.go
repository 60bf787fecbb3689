package cmdenv

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/credentials"
	"fleet/node/trust/ops"
)

// ContextFlags returns the flags that select a credential.
func ContextFlags() []cli.Flag {
	return []cli.Flag{
		Opt.Credential.Define("read the operator credential from `FILE` (FLEET_CREDENTIAL)"),
		Opt.Context.Define("use the credential for the fleet `NAME` in ~/.config/fleet (FLEET_CONTEXT)"),
	}
}

// ClientFlags returns the flags shared by all commands that connect to the voters.
func ClientFlags() []cli.Flag {
	return append(ContextFlags(), Opt.Connect.Define("voter `ADDRESS` to use instead of those in the credential: DNS name or IP, optional :PORT; repeatable (FLEET_ADDRESS)"))
}

// TimeoutFlag returns the --timeout flag for API requests. "fleet run" defines its own
// --timeout, with a different meaning.
func TimeoutFlag() []cli.Flag {
	return []cli.Flag{Opt.Timeout.Define("wait at most `DURATION` for a response, such as 30s (default 20s)")}
}

// TrustFloorOption is --trust-floor.
var TrustFloorOption = flagdef.Bind[struct{ TrustFloor flagdef.String }]().TrustFloor

// TrustFloorFlag returns the --trust-floor flag.
func TrustFloorFlag() cli.Flag {
	return TrustFloorOption.Define("reject voters from before `FLOOR`, as shown by an operator's \"fleet context show\"")
}

// TrustFloor reads --trust-floor. The floor is zero if the flag is absent.
func TrustFloor(c *cli.Context) (identity.TrustFloor, error) {
	if !TrustFloorOption.IsSet(c) {
		return identity.TrustFloor{}, nil
	}

	floor, err := identity.ParseTrustFloor(TrustFloorOption.Get(c))
	if err != nil {
		return floor, Usagef("--trust-floor: %s", err).WithHint("%s", fleet.HintOf(err))
	}
	return floor, nil
}

// StaleFlag returns the --stale flag, which also marks a command as read-only; see withOmissions.
func StaleFlag() []cli.Flag {
	return []cli.Flag{Opt.Stale.Define("read the contacted host's copy, which may be outdated; works without a quorum")}
}

// ReadFlags are those of a command that reads from the quorum and prints the result.
func ReadFlags() []cli.Flag { return Flags(OutputFlag(), StaleFlag(), ClientFlags(), TimeoutFlag()) }

// SocketFlag returns the --socket flag.
func SocketFlag() []cli.Flag {
	return []cli.Flag{Opt.Socket.Define("`PATH` of the local agent's socket (FLEET_SOCKET)")}
}

// Connected wraps an action so that it runs with a connected client.
func Connected(action func(*Env, *cli.Context, *client.Client) error) Action {
	return func(e *Env, c *cli.Context) error {
		return e.WithClient(c, func(api *client.Client) error { return action(e, c, api) })
	}
}

// WithClient connects, calls use, and closes the connection.
func (e *Env) WithClient(c *cli.Context, use func(*client.Client) error) error {
	api, err := e.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	err = e.withOmissions(c, func() error { return use(api) })
	ranToEnd := err == nil || errors.As(err, new(ExitError))
	if e.afterAction != nil && ranToEnd {
		e.afterAction(api)
	}
	return err
}

// Connect loads the operator's credential and connects to a quorum member.
func (e *Env) Connect(c *cli.Context) (*client.Client, error) {
	return e.ConnectWith(c, func(identity.Credential, *client.Options) {})
}

// ConnectWith is like Connect, but calls prepare just before it dials.
func (e *Env) ConnectWith(c *cli.Context, prepare func(identity.Credential, *client.Options)) (*client.Client, error) {
	if err := CheckForm(c); err != nil && Opt.Output.IsSet(c) {
		return nil, err
	}

	cred, path, opts, err := e.ClientOptions(c)
	if err != nil {
		return nil, err
	}
	prepare(cred, &opts)
	api, err := credentials.Open(c.Context, cred, path, opts, e.Say)
	if err != nil {
		return nil, err
	}

	e.askFrom = api.AskFrom()
	e.explainWaits(c, api)
	if err := e.checkLabels(c, api); err != nil {
		api.Close()
		return nil, err
	}

	// Servers such as the console select hosts too, but not for their own result.
	if c.Command != nil && FlagOf(c.Command, Opt.Node.Name) != nil {
		e.watchForSkippedHosts(c)
	}
	return api, nil
}

// ClientOptions returns the operator's unlocked credential, its file, and the options that the
// flags set.
func (e *Env) ClientOptions(c *cli.Context) (cred identity.Credential, path string, opts client.Options, err error) {
	if cred, path, err = e.Credential(c); err != nil {
		return cred, path, opts, e.NameFleet(c, err)
	}

	opts = client.Options{
		Dial:    e.Dial,
		Now:     e.Now,
		Stale:   Opt.Stale.Get(c),
		Command: RunningCommand(c),
		Agent:   e.Local(c),
	}
	opts.Addresses, err = e.Addresses(c)
	if err != nil {
		return cred, path, opts, err
	}

	// The --timeout of "fleet run" and "fleet cp" applies to the hosts, not to each request.
	if c.Command.Name != "run" && c.Command.Name != "cp" {
		opts.Timeout, err = Opt.Timeout.Duration(c)
		if err != nil {
			return cred, path, opts, err
		}
	}

	// Unlock last, so that a mistake in a flag is reported before the prompt for a passphrase.
	if err := e.Unlock(c.Context, &cred); err != nil {
		return cred, path, opts, err
	}
	e.Sent = true
	return cred, path, opts, nil
}

// RunningCommand returns the name of the running command, such as "param get".
func RunningCommand(c *cli.Context) (words string) {
	for _, level := range c.Lineage() {
		if level.Command != nil && level.Command.Name != "fleet" {
			words = level.Command.Name + " " + words
		}
	}
	return strings.TrimSpace(words)
}

// ConnectWithin connects to the fleet. If --timeout is set, it becomes the deadline for the
// rest of the command, including waiting and reading. Call end to close the connection.
func (e *Env) ConnectWithin(c *cli.Context) (_ *client.Client, end func(), err error) {
	d, err := Opt.Timeout.Duration(c)
	if err != nil {
		return nil, nil, err
	}

	cancel := func() {}
	if d > 0 {
		timedOut := fleet.Errorf(fleet.Unknown, "timed out after %s", d).WithHint("allow more time with --timeout DURATION")
		c.Context, cancel = context.WithTimeoutCause(c.Context, d, timedOut)
	}

	api, err := e.Connect(c)
	if err != nil {
		cancel()
		return nil, nil, err
	}
	end = func() {
		api.Close()
		cancel()
	}
	return api, end, nil
}

// Addresses returns the addresses from --connect or FLEET_ADDRESS, if any.
func (e *Env) Addresses(c *cli.Context) ([]string, error) {
	name, all := "--connect", Opt.Connect.Get(c)
	if len(all) == 0 && e.Getenv("FLEET_ADDRESS") != "" {
		name, all = "FLEET_ADDRESS", []string{e.Getenv("FLEET_ADDRESS")}
	}
	return credentials.ParseAddresses(name, operator.SplitCommas(all))
}

// IsNoCredential reports whether err means that no credential was found.
func IsNoCredential(err error) bool { return errors.Is(err, credentials.ErrNone) }

// Local returns a client for the local agent's socket.
func (e *Env) Local(c *cli.Context) *client.Local {
	return client.OpenLocal(e.socket(c))
}

// FirstOf returns the first value that is not empty, or "".
func FirstOf(values ...string) string { return cmp.Or(values...) }

// Store is the operator's credential directory.
func (e *Env) Store() credentials.Dir {
	return credentials.DefaultDir(e.Getenv("XDG_CONFIG_HOME"), e.Home)
}

// CredentialDir returns the path of Store, or "" if it is unknown.
func (e *Env) CredentialDir() string { return string(e.Store()) }

// NameFleet uses the local agent to explain a missing credential; see credentials.Dir.Explain.
func (e *Env) NameFleet(c *cli.Context, err error) error {
	return e.Store().Explain(c.Context, e.Local(c), err)
}

// RemoveEach parses all arguments, connects and removes each. One that does not exist is not an error.
func RemoveEach[Name, Req, Resp any](parse func(string) (Name, error), op ops.Op[Req, Resp], request func(Name) Req) Action {
	return func(e *Env, c *cli.Context) error {
		var names []Name
		for _, arg := range c.Args().Slice() {
			name, err := parse(arg)
			if err != nil {
				return err
			}
			names = append(names, name)
		}

		api, err := e.Connect(c)
		if err != nil {
			return err
		}
		defer api.Close()

		for _, name := range names {
			err := op.Call(c.Context, api, request(name), nil)
			if err := e.IgnoreNotFound(err); err != nil {
				return err
			}
		}
		return nil
	}
}

// WithFormatCheck rejects an unknown output format before the action starts.
func WithFormatCheck(action Action) Action {
	return func(e *Env, c *cli.Context) error {
		if err := CheckForm(c); err != nil {
			return err
		}
		return action(e, c)
	}
}

// CallOnce connects for a single operation.
func CallOnce[Req, Resp any](e *Env, c *cli.Context, op ops.Op[Req, Resp], req Req, resp *Resp) error {
	return e.WithClient(c, func(api *client.Client) error {
		return op.Call(c.Context, api, req, resp)
	})
}
